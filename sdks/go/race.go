package codeq

import (
	"context"
	"time"
)

// headStart is the time for which a node or an address is tried alone.
const headStart = 250 * time.Millisecond

// race tries the candidates 0 to count-1, and returns the first success or the last error. Each one starts after the
// head start of the one before, or at once after a failure. discard receives the further successes.
func race[T any](
	ctx context.Context, count int, try func(context.Context, int) (T, error), discard func(T),
) (T, error) {
	type result struct {
		value T
		err   error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, decided := make(chan result), make(chan struct{})
	defer close(decided)
	run := func(candidate int) {
		value, err := try(ctx, candidate)
		select {
		case results <- result{value, err}:
		case <-decided:
			if err == nil {
				discard(value)
			}
		}
	}
	for started, ended := 0, 0; ; {
		var next <-chan time.Time
		if started < count {
			go run(started)
			started, next = started+1, time.After(headStart)
		}
		select {
		case <-next:
		case found := <-results:
			if ended++; found.err == nil || ended == count {
				return found.value, found.err
			}
		}
	}
}
