package codeq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

// A wireTask is a new task in the format of the API.
type wireTask struct {
	Queue       string          `json:"command"`
	Payload     json.RawMessage `json:"payload"`
	Priority    int             `json:"priority,omitempty"`
	Delay       float64         `json:"delaySeconds,omitempty"`
	RunAt       *time.Time      `json:"runAt,omitempty"`
	MaxAttempts int             `json:"maxAttempts,omitempty"`
	Key         string          `json:"idempotencyKey"`

	KeyMode        KeyBinding        `json:"idempotencyMode,omitempty"`
	OrderingKey    string            `json:"orderingKey,omitempty"`
	FairnessKey    string            `json:"fairnessKey,omitempty"`
	Retry          *wireBackoff      `json:"retry,omitempty"`
	ExpiresIn      float64           `json:"expiresInSeconds,omitempty"`
	ExpiresAt      *time.Time        `json:"expiresAt,omitempty"`
	AttemptTimeout float64           `json:"attemptTimeoutSeconds,omitempty"`
	Labels         map[string]string `json:"labels,omitempty"`
}

type wireBackoff struct {
	Policy string  `json:"policy,omitempty"`
	Base   float64 `json:"baseSeconds,omitempty"`
	Max    float64 `json:"maxSeconds,omitempty"`
}

func (t *NewTask) wire() (*wireTask, *Error) {
	payload, err := marshal(t.Payload)
	switch {
	case err != nil:
		return nil, invalid("cannot write the payload for queue %q as JSON: %w", t.Queue, err)
	case t.Priority < 0 || t.Priority > 9:
		return nil, invalid("invalid priority %d: expected 0 to 9", t.Priority)
	case t.Delay < 0:
		return nil, invalid("invalid delay %v: it is negative", t.Delay)
	case t.MaxAttempts < 0:
		return nil, invalid("invalid maximum of attempts %d: it is negative", t.MaxAttempts)
	}
	wire := &wireTask{
		Queue: t.Queue, Payload: payload, Priority: t.Priority, MaxAttempts: t.MaxAttempts, Key: t.Key, KeyMode: t.KeyMode,
		OrderingKey: t.OrderingKey, FairnessKey: t.FairnessKey, ExpiresIn: seconds(t.ExpiresIn), AttemptTimeout: seconds(t.AttemptTimeout),
		Labels: t.Labels,
	}
	if t.Retry != (Backoff{}) {
		wire.Retry = &wireBackoff{t.Retry.Policy, seconds(t.Retry.Base), seconds(t.Retry.Max)}
	}
	if !t.ExpiresAt.IsZero() {
		wire.ExpiresAt = &t.ExpiresAt
	}
	if t.RunAt.IsZero() {
		wire.Delay = seconds(t.Delay)
	} else {
		wire.RunAt = &t.RunAt
	}
	return wire, nil
}

func newTask(queue string, payload any, options []TaskOption) NewTask {
	task := NewTask{Queue: queue, Payload: payload}
	for _, option := range options {
		option(&task)
	}
	return task
}

// Task returns a task. The error is [TaskNotFound] if it does not exist.
func (c *Client) Task(ctx context.Context, id string) (*Task, error) {
	task := new(Task)
	if _, err := c.do(ctx, get(taskPath(id, "")), task); err != nil {
		return nil, err
	}
	return task, nil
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
				Result json.RawMessage `json:"result"`
				Error  string          `json:"error"`
			} `json:"result"`
		}
		call := get(fmt.Sprintf("%s?waitSeconds=%.3f", taskPath(id, "/result"), wait.Seconds()))
		call.wait = wait
		_, err := c.do(ctx, call, &found)
		switch {
		case err == nil && found.Task != nil:
			found.Task.Result = found.Result.Result
			if found.Task.Error == "" {
				found.Task.Error = found.Result.Error
			}
			return found.Task, nil
		case ctx.Err() != nil:
			return nil, fmt.Errorf("codeq: task %s has not ended yet: %w", id, context.Cause(ctx))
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
	task := new(Task)
	if _, err := c.do(ctx, post(taskPath(id, "/cancel"), body), task); err != nil {
		return nil, err
	}
	return task, nil
}

// Request calls any route of the server, for example to redrive a dead letter:
//
//	err := client.Request(ctx, "POST", "/v1/codeq/tasks/"+id+"/redrive", nil, nil)
//
// It writes body as JSON and parses the answer into result; both can be nil. After a lost answer, the client repeats only GET requests.
func (c *Client) Request(ctx context.Context, method, path string, body, result any) error {
	_, err := c.do(ctx, call{method: method, path: path, body: body, repeatable: method == http.MethodGet}, result)
	return err
}

func get(path string) call { return call{method: http.MethodGet, path: path, repeatable: true} }

func post(path string, body any) call {
	// With redirect=false, a node forwards the request instead of redirecting the client.
	return call{method: http.MethodPost, path: path + "?redirect=false", body: body, repeatable: true}
}

func taskPath(id, action string) string { return tasksPath + "/" + url.PathEscape(id) + action }

// seconds converts to the unit of the API, with a precision of 1 ms.
func seconds(length time.Duration) float64 { return float64(length.Milliseconds()) / 1000 }
