package codeq

import (
	"context"
	"time"
)

// HoldTurns makes the calls of Create with ctx wait in their lane. waiting returns their number, and send ends the wait.
func HoldTurns(ctx context.Context, client *Client) (waiting func() int, send func()) {
	// The timer of an earlier turn may still be passing it on.
	for busyLanes(client) > 0 {
		time.Sleep(time.Millisecond)
	}
	key, _ := client.laneKeyOf(ctx)
	var held *lane
	for range laneTurns {
		held, _ = client.lanes.enter(key, nil)
	}
	waiting = func() int {
		client.lanes.mutex.Lock()
		defer client.lanes.mutex.Unlock()
		return len(held.waiting)
	}
	return waiting, func() {
		for range laneTurns {
			client.passTurn(held)
		}
	}
}

func busyLanes(client *Client) int {
	client.lanes.mutex.Lock()
	defer client.lanes.mutex.Unlock()
	return len(client.lanes.busy)
}
