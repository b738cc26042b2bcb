package codeq

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

const queuesPath = "/v1/codeq/queues"

// A Queue is the statistics of a queue.
type Queue struct {
	Name    string `json:"command"`
	Ready   int    `json:"ready"`
	Delayed int    `json:"delayed"`
	Leased  int    `json:"inProgress"`
	Dead    int    `json:"dlq"`
	// Consumers is the number of workers that hold tasks.
	Consumers        int       `json:"consumers"`
	OldestReadyAgeMs int64     `json:"oldestReadyAgeMs"`
	EnqueuedTotal    int64     `json:"enqueuedTotal"`
	CompletedTotal   int64     `json:"completedTotal"`
	FailedTotal      int64     `json:"failedTotal"`
	Paused           bool      `json:"paused"`
	PauseReason      string    `json:"pauseReason"`
	PausedUntil      time.Time `json:"pausedUntil"`
	Spread           bool      `json:"spread"`
}

func queuePath(name string) string { return queuesPath + "/" + url.PathEscape(name) }

// Queue returns the statistics of a queue. A queue that has never had a task is empty.
func (c *Client) Queue(ctx context.Context, name string) (*Queue, error) {
	return fetch[Queue](ctx, c, get(queuePath(name)))
}

// Queues lists the queues whose names begin with prefix.
func (c *Client) Queues(ctx context.Context, prefix string, paging Paging) (*Page[Queue], error) {
	return list[Queue](ctx, c, queuesPath, "queues", query{"prefix": {prefix}}, paging)
}

// PauseQueue keeps workers from claiming the tasks of a queue: for length, or until [Client.ResumeQueue] if it is 0.
func (c *Client) PauseQueue(ctx context.Context, name, reason string, length time.Duration) (*Queue, error) {
	body := struct {
		Reason   string  `json:"reason,omitempty"`
		Duration float64 `json:"durationSeconds,omitempty"`
	}{reason, length.Seconds()}
	return fetch[Queue](ctx, c, post(queuePath(name)+"/pause", body))
}

// ResumeQueue ends the pause of a queue.
func (c *Client) ResumeQueue(ctx context.Context, name string) (*Queue, error) {
	return fetch[Queue](ctx, c, post(queuePath(name)+"/resume", nil))
}

// PurgeQueue starts an operation that deletes the ready and delayed tasks of a queue.
func (c *Client) PurgeQueue(ctx context.Context, name string, bulk Bulk) (*Operation, error) {
	return c.startOperation(ctx, queuePath(name)+"/purge", bulk, name)
}

// DeleteQueue deletes a queue. The error is [QueueNotEmpty] if it has live tasks, dead letters or schedules.
func (c *Client) DeleteQueue(ctx context.Context, name string) error {
	_, err := c.do(ctx, write(http.MethodDelete, queuePath(name), nil), nil)
	return err
}
