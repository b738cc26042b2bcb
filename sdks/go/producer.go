package codeq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"time"
)

const (
	batchTasks = 100
	// batchBytes is a quarter of the server's default limit for a request body.
	batchBytes = 4 << 20
	// longestWait is the longest time that a server waits for a result.
	longestWait = 60 * time.Second
	tasksPath   = "/v1/codeq/tasks"
)

// Task returns a task. The error is [TaskNotFound] if it does not exist.
func (c *Client) Task(ctx context.Context, id string) (*Task, error) {
	return fetch[Task](ctx, c, get(taskPath(id, "")))
}

// Wait waits until a task has ended, and returns it with its result. If ctx ends first, the error wraps that of ctx.
func (c *Client) Wait(ctx context.Context, id string) (*Task, error) {
	for {
		wait := longestWait
		if deadline, ok := ctx.Deadline(); ok {
			wait = max(min(wait, time.Until(deadline)), 0)
		}
		var found struct {
			Task   *Task `json:"task"`
			Result struct {
				Result    json.RawMessage `json:"result"`
				Error     string          `json:"error"`
				Artifacts []Artifact      `json:"artifacts"`
				cause
			} `json:"result"`
		}
		call := get(fmt.Sprintf("%s?waitSeconds=%.3f", taskPath(id, "/result"), wait.Seconds()))
		call.wait = wait
		_, err := c.do(ctx, call, &found)
		switch {
		case err == nil && found.Task != nil:
			found.Task.Result, found.Task.Artifacts = found.Result.Result, found.Result.Artifacts
			if found.Task.Error == "" {
				found.Task.Error = found.Result.Error
			}
			if found.Result.cause != (cause{}) {
				found.Task.ErrorType, found.Task.ErrorStack = found.Result.Type, found.Result.Stack
			}
			return found.Task, nil
		case ctx.Err() != nil:
			return nil, fmt.Errorf("codeq: task %s has not ended yet: %w", id, context.Cause(ctx))
		case errors.Is(err, tooManyWaiters):
			sleep(ctx, longestPause)
		case err != nil && !errors.Is(err, resultNotFound):
			return nil, err
		}
	}
}

// Await waits until a task has ended, and returns its result as an R. The error is a [*TaskError] if the task failed or was cancelled.
func Await[R any](ctx context.Context, client *Client, id string) (R, error) {
	var result R
	task, err := client.Wait(ctx, id)
	if err != nil {
		return result, err
	}
	if task.State != Completed {
		return result, &TaskError{Task: task}
	}
	err = task.DecodeResult(&result)
	return result, err
}

// A cancellation is the body of a request to cancel a task.
type cancellation struct {
	Reason string `json:"reason,omitempty"`
	Force  bool   `json:"force,omitempty"`
}

// A CancelOption sets an option of [Client.Cancel].
type CancelOption func(*cancellation)

// Reason sets the text that the cancelled task shows as its error.
func Reason(text string) CancelOption { return func(c *cancellation) { c.Reason = text } }

// Force ends the lease of a running task at once, instead of asking its worker to stop.
func Force() CancelOption { return func(c *cancellation) { c.Force = true } }

// Cancel cancels a task. If a worker processes the task, the task stays [Leased], and the context of its handler ends with [ErrCancelled].
// The error is [AlreadyFinished] if the task has ended.
func (c *Client) Cancel(ctx context.Context, id string, options ...CancelOption) (*Task, error) {
	var body cancellation
	for _, option := range options {
		option(&body)
	}
	return fetch[Task](ctx, c, post(taskPath(id, "/cancel"), body))
}

// Changes are the changes of [Client.Edit]. Fields that are not set stay as they are.
type Changes struct {
	Payload     any            `json:"payload,omitempty"`
	Priority    *int           `json:"priority,omitempty"`
	MaxAttempts int            `json:"maxAttempts,omitempty"`
	RunAt       *time.Time     `json:"runAt,omitempty"`
	Webhook     string         `json:"webhook,omitempty"`
	SavedState  SavedStateRule `json:"savedState,omitempty"`
}

// A SavedStateRule is what an edit or a redrive does with the steps of a task. By default, only a changed payload
// clears them.
type SavedStateRule string

// The rules for the saved state.
const (
	KeepSavedState  SavedStateRule = "keep"  // the next attempt receives it
	ClearSavedState SavedStateRule = "clear" // all steps run again
)

// Edit changes a task that waits or is a dead letter.
func (c *Client) Edit(ctx context.Context, id string, changes Changes) (*Task, error) {
	return fetch[Task](ctx, c, write(http.MethodPatch, taskPath(id, ""), changes))
}

// Request calls any route of the server, for example one of the cluster:
//
//	err := client.Request(ctx, "GET", "/cluster/health", nil, &health)
//
// It writes body as JSON and parses the answer into result; both can be nil. After a lost answer, the client repeats only GET requests.
func (c *Client) Request(ctx context.Context, method, path string, body, result any) error {
	_, err := c.do(ctx, call{method: method, path: path, body: body, repeatable: method == http.MethodGet}, result)
	return err
}

func taskPath(id, action string) string { return tasksPath + "/" + url.PathEscape(id) + action }

// seconds converts to the unit of the API, with a precision of 1 ms.
func seconds(length time.Duration) float64 { return float64(length.Milliseconds()) / 1000 }

// duration converts from the unit of the API.
func duration(seconds float64) time.Duration {
	return time.Duration(math.Round(seconds*1000)) * time.Millisecond
}
