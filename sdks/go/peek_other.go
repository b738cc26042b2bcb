//go:build !unix

package codeq

import "net"

// canPeek says that isQuiet works on this system.
const canPeek = false

func isQuiet(net.Conn) bool { return false }
