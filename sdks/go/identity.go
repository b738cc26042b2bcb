package codeq

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
)

// Version is the version of this module.
const Version = "0.7.0"

const (
	userAgent = "codeq-go/" + Version
	// instanceBytes and hostBytes are the longest names of an instance and a host that a server accepts.
	instanceBytes, hostBytes = 64, 253
)

var (
	notInHost = regexp.MustCompile(`[^A-Za-z0-9._-]`)
	// runID tells this start of the process from others with the same name, so that a drain does not outlast it.
	runID = rand.Uint64()
)

// hostName returns at most longest bytes of the name of this machine, or nothing if it is unknown.
func hostName(longest int) string {
	host, _ := os.Hostname()
	host = notInHost.ReplaceAllString(host, "-")
	return host[:min(len(host), longest)]
}

// claimHeader returns the headers with which a worker describes its process.
func claimHeader(slots int) map[string]string {
	return map[string]string{
		"User-Agent":   fmt.Sprintf("%s (%d slots)", userAgent, slots),
		"Codeq-Worker": fmt.Sprintf("host=%s, slots=%d, run=%016x", hostName(hostBytes), slots, runID),
	}
}

// defaultInstance returns "host:process".
func defaultInstance() string {
	// Without a host name, the process id still separates the processes of one machine.
	process := ":" + strconv.Itoa(os.Getpid())
	return hostName(instanceBytes-len(process)) + process
}
