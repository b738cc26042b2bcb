package codeqtest

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"codeq"
)

const (
	idleWait = 10 * time.Second
	idlePoll = 10 * time.Millisecond
	// heldBackAfter is the time after which ready tasks beside a waiting claim count as held back, as by a rate limit.
	heldBackAfter = 500 * time.Millisecond
)

// waitIdle waits until the workers in this process hold no task of the server and can claim none. It returns an error
// if that takes more than longest, or if it cannot list the queues.
func (s *RealServer) waitIdle(longest time.Duration) error {
	begun := time.Now()
	for lastActive := begun; ; time.Sleep(idlePoll) {
		busy, isActive, err := s.busyQueues()
		if err != nil {
			return err
		} else if isActive {
			lastActive = time.Now()
		}
		if len(busy) == 0 || time.Since(lastActive) >= heldBackAfter {
			return nil
		} else if time.Since(begun) >= longest {
			return fmt.Errorf("the queues %q still have tasks after %v", busy, longest)
		}
	}
}

// busyQueues returns the queues of the workers in this process that have leased or ready tasks. isActive is false if
// the workers hold no task and wait in a claim for each of these queues.
func (s *RealServer) busyQueues() (busy []string, isActive bool, err error) {
	names := s.client.WorkerQueues()
	// Single queues could each look idle while a handler of one creates a task in another. A list is one snapshot.
	for cursor := ""; len(names) > 0; {
		var page struct {
			Queues []struct {
				codeq.Queue
				Waiters int
			}
			NextCursor string
		}
		if err := s.client.Request(context.Background(), http.MethodGet, "/v1/codeq/queues?limit=500"+cursor, nil, &page); err != nil {
			return nil, false, err
		}
		for _, queue := range page.Queues {
			if slices.Contains(names, queue.Name) && (queue.Leased > 0 || queue.Ready > 0 && !queue.Paused) {
				busy, isActive = append(busy, queue.Name), isActive || queue.Leased > 0 || queue.Waiters == 0
			}
		}
		if page.NextCursor == "" {
			break
		}
		cursor = "&cursor=" + url.QueryEscape(page.NextCursor)
	}
	return busy, isActive, nil
}
