package codeq

import (
	"context"
	"maps"
	"time"
)

// A DeliveryState is the state of a [Delivery].
type DeliveryState string

// The states of a delivery.
const (
	DeliveryPending DeliveryState = "PENDING" // the server tries to call the webhook
	DeliveryFailed  DeliveryState = "FAILED"  // the server has given up
)

// A Delivery is the result of a task that its webhook has not accepted.
type Delivery struct {
	TaskID  string        `json:"taskId"`
	Queue   string        `json:"command"`
	Webhook string        `json:"webhook"`
	State   DeliveryState `json:"state"`
	// Tries is the number of calls so far, and Error the reason why the last one failed.
	Tries int    `json:"tries"`
	Error string `json:"error"`
	// EndedAt is the time at which the task ended.
	EndedAt time.Time `json:"endedAt"`
}

// Deliveries lists the results that wait for their webhook, or have failed. An empty queue or state selects all.
func (c *Client) Deliveries(ctx context.Context, queue string, state DeliveryState, paging Paging) (*Page[Delivery], error) {
	return list[Delivery](ctx, c, "/v1/codeq/webhooks", "webhooks", query{"command": {queue}, "state": {string(state)}}, paging)
}

// Redeliver sends the result of an ended task to its webhook again.
func (c *Client) Redeliver(ctx context.Context, id string) (*Delivery, error) {
	return fetch[Delivery](ctx, c, post(taskPath(id, "/redeliver"), nil).once())
}

// A DeliveryFilter selects results for [Client.RedeliverMany]. A zero field selects all, except that an empty State
// selects the failed ones.
type DeliveryFilter struct {
	Queue                         string
	State                         DeliveryState
	URLPrefix                     string
	FinishedAfter, FinishedBefore time.Time
}

// RedeliverMany sends the results that meet all conditions again, and returns their number.
func (c *Client) RedeliverMany(ctx context.Context, filter DeliveryFilter) (int, error) {
	body := map[string]string{"command": filter.Queue, "state": string(filter.State), "urlPrefix": filter.URLPrefix}
	maps.DeleteFunc(body, func(_, value string) bool { return value == "" })
	for name, at := range map[string]time.Time{"finishedAfter": filter.FinishedAfter, "finishedBefore": filter.FinishedBefore} {
		if !at.IsZero() {
			body[name] = at.UTC().Format(time.RFC3339Nano)
		}
	}
	counts, err := fetch[struct{ Redelivered int }](ctx, c, post("/v1/codeq/webhooks/redeliver", body).once())
	if err != nil {
		return 0, err
	}
	return counts.Redelivered, nil
}
