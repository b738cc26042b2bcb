package codeq

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"time"
)

const batchesPath = "/v1/codeq/batches"

// A BatchState is the state of a batch.
type BatchState string

// The states of a batch.
const (
	BatchOpen      BatchState = "OPEN"      // not sealed
	BatchRunning   BatchState = "RUNNING"   // sealed, and a task runs or is in its queue
	BatchSucceeded BatchState = "SUCCEEDED" // all tasks have completed
	BatchFailed    BatchState = "FAILED"    // no task runs, and not all have completed
	BatchCancelled BatchState = "CANCELLED" // cancelled
)

// A Batch is a batch as a server returned it.
type Batch struct {
	ID     string            `json:"batchId"`
	Name   string            `json:"name"`
	Labels map[string]string `json:"labels"`
	// ParentID is the batch in which this one counts as a task, or empty.
	ParentID  string      `json:"parentId"`
	State     BatchState  `json:"state"`
	Sealed    bool        `json:"sealed"`
	Cancelled bool        `json:"cancelled"`
	Counts    BatchCounts `json:"counts"`
	// Called contains the callback tasks that the batch has started.
	Called    []BatchCallback `json:"called"`
	CreatedAt time.Time       `json:"createdAt"`
	Warnings  []Warning       `json:"warnings"`
	// Callbacks contains all callback tasks.
	Callbacks []BatchCallbackState `json:"callbacks"`
	// HeldBy contains the queues in which its tasks wait for room.
	HeldBy []BatchHold `json:"heldBy"`
	// ChildrenRefused says why its tasks cannot add children now, such as "memory". Lists omit it.
	ChildrenRefused string `json:"childrenRefused"`
	// FinalTask is the number of the task whose result is that of the batch, or nil.
	FinalTask  *int      `json:"finalTask"`
	FinishedAt time.Time `json:"finishedAt"`
}

// A BatchHold counts the tasks of a batch that wait for room in a queue.
type BatchHold struct {
	Queue string `json:"command"`
	// Limit is "maxPending", "maxTasks" or "maxBytes".
	Limit string `json:"limit"`
	Tasks int    `json:"tasks"`
}

// A BatchCallbackState is a callback task, whether it has started or not.
type BatchCallbackState struct {
	When  string `json:"when"`
	Queue string `json:"command"`
	// State is that of a [BatchMember].
	State  State  `json:"state"`
	TaskID string `json:"taskId"`
}

// BatchCounts are the numbers of tasks in a batch.
type BatchCounts struct {
	// Waiting tasks wait for others or for room. Active ones are in their queues or with workers.
	Waiting, Active                    int
	Completed, Failed, Dead, Cancelled int
	Skipped                            int
}

// A BatchCallback is a callback task that a batch has started.
type BatchCallback struct {
	// When is "ended", "succeeded" or "died".
	When   string `json:"when"`
	TaskID string `json:"taskId"`
}

func batchPath(id, action string) string { return batchesPath + "/" + url.PathEscape(id) + action }

// changeBatch sends a request that has no further effect if the client repeats it.
func (c *Client) changeBatch(ctx context.Context, path, key string, body any) (*Batch, error) {
	call := post(path, body)
	call.header = map[string]string{"Idempotency-Key": cmp.Or(key, randomHex(16))}
	return fetch[Batch](ctx, c, call)
}

// CreateBatch creates a batch with all its tasks, or with none.
func (c *Client) CreateBatch(ctx context.Context, batch NewBatch) (*Batch, error) {
	wire, fault := batch.wire()
	if fault != nil {
		return nil, fault
	}
	return c.changeBatch(ctx, batchesPath, batch.Key, wire)
}

// AddToBatch adds tasks to an open batch, as [Client.AddToBatchFrom] does without a key.
func (c *Client) AddToBatch(ctx context.Context, id string, tasks []BatchTask) (*Batch, error) {
	return c.AddToBatchFrom(ctx, id, "", slices.Values(tasks))
}

// AddToBatchFrom adds the tasks of an iterator to an open batch. It sends them in parts of up to 10,000 tasks or 4 MiB,
// and keeps only one part in memory. After an error, the earlier parts remain in the batch.
//
// key can be empty, and has at most 120 bytes. A later call with the same key and the same tasks in the same order adds
// only the missing parts.
func (c *Client) AddToBatchFrom(ctx context.Context, id, key string, tasks func(yield func(BatchTask) bool)) (*Batch, error) {
	return c.AddToBatchWith(ctx, id, tasks, AddOptions{Key: key})
}

// AddToBatchWith is [Client.AddToBatchFrom] with options.
func (c *Client) AddToBatchWith(ctx context.Context, id string, tasks func(yield func(BatchTask) bool), options AddOptions) (*Batch, error) {
	var batch *Batch
	parts := partWriter{key: cmp.Or(options.Key, randomHex(16)), send: func(key string, part []json.RawMessage) (err error) {
		batch, err = c.changeBatch(ctx, batchPath(id, "/tasks"), key, wireBatch{Tasks: part, WhenFull: options.WhenFull})
		return err
	}}
	var err error
	tasks(func(task BatchTask) bool {
		if text, fault := task.encode(); fault != nil {
			err = fault
		} else {
			err = parts.add(text)
		}
		return err == nil
	})
	if err := parts.finish(err); err != nil {
		return nil, err
	} else if batch == nil {
		return c.Batch(ctx, id)
	}
	return batch, nil
}

// SealBatch closes an open batch, so that it can end.
func (c *Client) SealBatch(ctx context.Context, id string) (*Batch, error) {
	return c.changeBatch(ctx, batchPath(id, "/tasks"), "", map[string]any{"seal": true})
}

// CancelBatch cancels a batch with its tasks.
func (c *Client) CancelBatch(ctx context.Context, id string) (*Batch, error) {
	return fetch[Batch](ctx, c, post(batchPath(id, "/cancel"), nil))
}

// A TaskInBatch selects a task by its name or, if that is empty, by its number.
type TaskInBatch struct {
	Name   string
	Number int
}

func (t TaskInBatch) wire() map[string]any {
	if t.Name != "" {
		return map[string]any{"task": t.Name}
	}
	return map[string]any{"task": t.Number}
}

// RerunInBatch runs an ended task again, and then its dependents.
func (c *Client) RerunInBatch(ctx context.Context, id string, task TaskInBatch) (*Batch, error) {
	return fetch[Batch](ctx, c, post(batchPath(id, "/rerun"), task.wire()).once())
}

// SkipInBatch continues a batch without a task that waits or has not completed.
func (c *Client) SkipInBatch(ctx context.Context, id string, task TaskInBatch) (*Batch, error) {
	return fetch[Batch](ctx, c, post(batchPath(id, "/skip"), task.wire()))
}

// Batch returns a batch.
func (c *Client) Batch(ctx context.Context, id string) (*Batch, error) {
	return fetch[Batch](ctx, c, get(batchPath(id, "")))
}

// A BatchRedrive contains the options of [Client.RedriveBatch]. For a field that is not set, the default of the server
// applies.
type BatchRedrive struct {
	// KeepAttempts continues to count the attempts of each task, instead of starting again with 1.
	KeepAttempts bool
	// Delay postpones the tasks.
	Delay time.Duration
	// Priority replaces the priority of the tasks.
	Priority *int
	// RatePerSecond is the maximum number of tasks per second.
	RatePerSecond int
	// DryRun only counts the tasks.
	DryRun bool
	// SavedState can clear the steps of the tasks.
	SavedState SavedStateRule
	// Force is that of [TaskRedrive].
	Force *bool
	// WhenFull can skip the tasks whose queue is full.
	WhenFull FullRule
}

// RedriveBatch starts an operation that returns the dead and failed tasks of a batch and its descendants to their
// queues.
func (c *Client) RedriveBatch(ctx context.Context, id string, options BatchRedrive) (*Operation, error) {
	body := struct {
		Attempts string         `json:"attempts,omitempty"`
		Delay    float64        `json:"delaySeconds,omitempty"`
		Priority *int           `json:"priority,omitempty"`
		Rate     int            `json:"ratePerSecond,omitempty"`
		DryRun   bool           `json:"dryRun,omitempty"`
		Saved    SavedStateRule `json:"savedState,omitempty"`
		Force    *bool          `json:"force,omitempty"`
		WhenFull FullRule       `json:"whenFull,omitempty"`
	}{"", seconds(options.Delay), options.Priority, options.RatePerSecond, options.DryRun, options.SavedState, options.Force, options.WhenFull}
	if options.KeepAttempts {
		body.Attempts = "keep"
	}
	return fetch[Operation](ctx, c, post(batchPath(id, "/redrive"), body).once())
}
