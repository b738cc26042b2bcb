package codeq

import (
	"os"
	"regexp"
	"strconv"
)

// Version is the version of this module.
const Version = "0.4.0"

const (
	userAgent = "codeq-go/" + Version
	// instanceBytes is the longest name of an instance that a server accepts.
	instanceBytes = 64
)

var notInInstance = regexp.MustCompile(`[^A-Za-z0-9._:-]`)

// defaultInstance returns "host:process".
func defaultInstance() string {
	// Without a host name, the process id still separates the processes of one machine.
	host, _ := os.Hostname()
	host, process := notInInstance.ReplaceAllString(host, "-"), ":"+strconv.Itoa(os.Getpid())
	return host[:min(len(host), instanceBytes-len(process))] + process
}
