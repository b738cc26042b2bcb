//go:build unix

package codeq

import (
	"net"
	"syscall"
)

// canPeek says that isQuiet works on this system.
const canPeek = true

// isQuiet reports whether a socket is open and has nothing to read. It does not wait.
func isQuiet(socket net.Conn) bool {
	raw, err := socket.(syscall.Conn).SyscallConn()
	if err != nil {
		return false
	}
	var found error
	err = raw.Control(func(descriptor uintptr) {
		_, _, found = syscall.Recvfrom(int(descriptor), make([]byte, 1), syscall.MSG_PEEK)
	})
	return err == nil && found == syscall.EAGAIN
}
