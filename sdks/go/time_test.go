package codeq_test

import (
	"os"
	"testing"
	"time"
)

// isTimed says whether this is a timed run: one on an idle machine. Only such a run may fail because something was slow.
var isTimed = os.Getenv("CODEQ_TEST_TIMED") != ""

// expectTimely checks a condition that holds only on a fast machine. It fails only a timed run.
func expectTimely(t *testing.T, what string, holds bool) {
	t.Helper()
	expect(t, what, holds || !isTimed, true)
}

// until repeats look with pauses until it returns true. The time limit of `go test` ends a wait that does not succeed.
func until(look func() bool) {
	for !look() {
		time.Sleep(50 * time.Millisecond)
	}
}

// limit returns a lease or a time limit that a test outlasts: short in a timed run, otherwise longer than a stall.
func limit(short time.Duration) time.Duration {
	if isTimed {
		return short
	}
	return short + 10*time.Second
}
