package codeq

import (
	"context"
	"net/url"
)

// A Bulk selects the tasks of an operation, which the server runs in the background.
type Bulk struct {
	Filter Filter
	// All confirms that [Client.PurgeDeadLetters] has no condition. Only that call accepts it.
	All bool
	// DryRun only counts the tasks.
	DryRun bool
	// RatePerSecond is the maximum number of tasks per second. 0 uses the default of the server.
	RatePerSecond int
	// SavedState can clear the steps of the tasks. Only a redrive and a retry accept it, like Force and WhenFull.
	SavedState SavedStateRule
	// Force is that of [TaskRedrive].
	Force *bool
	// WhenFull can skip the tasks whose queue is full.
	WhenFull FullRule
}

// An Operation is a change of many tasks.
type Operation struct {
	ID   string `json:"operationId"`
	Kind string `json:"kind"`
	// State is "RUNNING", "STOPPED", "SUCCEEDED" or "FAILED".
	State  string `json:"state"`
	DryRun bool   `json:"dryRun"`
	// Processed is the number of examined tasks. Each one is changed or skipped.
	Processed int       `json:"processed"`
	Changed   int       `json:"changed"`
	Skipped   int       `json:"skipped"`
	Error     string    `json:"error"`
	Warnings  []Warning `json:"warnings"`
	// SkippedBy counts the skipped tasks by reason, such as "uniqueKey".
	SkippedBy map[string]int `json:"skippedBy"`
	// InBatches is the number of changed tasks that belong to a batch.
	InBatches int             `json:"inBatches"`
	HeldBy    []OperationHold `json:"heldBy"`
}

// An OperationHold is a limit at which a redrive waits for room.
type OperationHold struct {
	Queue string `json:"command"`
	// Limit is "maxPending", "maxTasks" or "maxBytes".
	Limit string `json:"limit"`
}

func (c *Client) startOperation(ctx context.Context, path string, bulk Bulk, confirm string) (*Operation, error) {
	if err := bulk.Filter.check(); err != nil {
		return nil, err
	}
	body := struct {
		Filter   url.Values     `json:"filter,omitempty"`
		All      bool           `json:"all,omitempty"`
		DryRun   bool           `json:"dryRun,omitempty"`
		Rate     int            `json:"ratePerSecond,omitempty"`
		Confirm  string         `json:"confirm,omitempty"`
		Saved    SavedStateRule `json:"savedState,omitempty"`
		Force    *bool          `json:"force,omitempty"`
		WhenFull FullRule       `json:"whenFull,omitempty"`
	}{bulk.Filter.conditions(), bulk.All, bulk.DryRun, bulk.RatePerSecond, confirm, bulk.SavedState, bulk.Force, bulk.WhenFull}
	return fetch[Operation](ctx, c, post(path, body).once())
}

func operationPath(id string) string { return "/v1/codeq/operations/" + url.PathEscape(id) }

// CancelTasks starts an operation that cancels tasks. The filter must not be empty.
func (c *Client) CancelTasks(ctx context.Context, bulk Bulk) (*Operation, error) {
	return c.startOperation(ctx, tasksPath+"/cancel", bulk, "")
}

// RetryTasks starts an operation that retries dead and failed tasks. [Filter.States] can also select cancelled tasks,
// and delayed ones, which then run now.
func (c *Client) RetryTasks(ctx context.Context, bulk Bulk) (*Operation, error) {
	return c.startOperation(ctx, tasksPath+"/retry", bulk, "")
}

// Operation returns an operation with its progress.
func (c *Client) Operation(ctx context.Context, id string) (*Operation, error) {
	return fetch[Operation](ctx, c, get(operationPath(id)))
}

// StopOperation stops an operation.
func (c *Client) StopOperation(ctx context.Context, id string) (*Operation, error) {
	return fetch[Operation](ctx, c, post(operationPath(id)+"/stop", nil))
}

// ResumeOperation continues a stopped operation.
func (c *Client) ResumeOperation(ctx context.Context, id string) (*Operation, error) {
	return fetch[Operation](ctx, c, post(operationPath(id)+"/resume", nil))
}
