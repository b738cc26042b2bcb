package codeq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// The causes for which the worker cancels the context of a handler. [context.Cause] returns them.
var (
	// ErrLeaseLost: another worker may have the task already. Cause no further effects; the server will most likely refuse the result.
	ErrLeaseLost = errors.New("codeq: the lease of the task is lost")
	// ErrCancelled: a client cancelled the task. If the handler returns an error, the task ends as cancelled.
	ErrCancelled = errors.New("codeq: the task is cancelled")
	// ErrStopping: the worker is stopping. If the handler returns an error, another worker repeats the task. The attempt
	// counts only with [CountInterrupted].
	ErrStopping = errors.New("codeq: the worker is stopping")
	// ErrTimeout: the time of [AttemptTimeout] is almost over. It wraps [context.DeadlineExceeded].
	ErrTimeout = fmt.Errorf("codeq: the time for the attempt is over: %w", context.DeadlineExceeded)
)

// ErrRelease is the error with which a handler returns its task to the queue. The attempt does not count.
var ErrRelease = errors.New("codeq: the handler released the task")

// A release is an [ErrRelease] with a delay.
type release struct{ delay time.Duration }

func (r *release) Error() string {
	return fmt.Sprintf("codeq: the handler released the task for %v", r.delay)
}

func (r *release) Unwrap() error { return ErrRelease }

// ReleaseFor returns an error with which a handler returns its task to the queue for later: workers can claim it after delay. The attempt
// does not count.
func ReleaseFor(delay time.Duration) error { return &release{max(delay, 0)} }

// A failure is an error with an instruction for the server.
type failure struct {
	cause       error
	isPermanent bool
	delay       time.Duration
}

func (f *failure) Error() string {
	if f.cause == nil {
		return "no reason given"
	}
	return fmt.Sprint(f.cause)
}

func (f *failure) Unwrap() error { return f.cause }

// Fail wraps an error that a handler returns if repeating the task is useless. The task fails at once.
func Fail(err error) error { return &failure{cause: err, isPermanent: true} }

// RetryAfter wraps an error that a handler returns to set the delay before the next attempt. For other errors, the server uses the backoff
// of its settings.
func RetryAfter(delay time.Duration, err error) error {
	return &failure{cause: err, delay: max(delay, 0)}
}

// CurrentTask returns the task of the handler to which ctx belongs, for example to read the attempt. It returns nil outside of handlers.
func CurrentTask(ctx context.Context) *Task {
	if current, isHandler := ctx.Value(runningKey{}).(*running); isHandler {
		return current.task
	}
	return nil
}

// ReportProgress records the progress of the task of the handler to which ctx belongs: 0 to 100 percent, and a remark. Clients see both in
// the task. The handler can ignore an error. If the task was cancelled or its lease is lost, the context of the handler has ended when
// the call returns.
func ReportProgress(ctx context.Context, percent int, text string) error {
	current, err := runningOf(ctx, "ReportProgress")
	if err != nil {
		return err
	}
	task := current.task
	// The lease keeps its length.
	beat := struct {
		LeaseToken string  `json:"leaseToken"`
		Extend     float64 `json:"extendSeconds"`
		Progress   int     `json:"progress"`
		Text       string  `json:"progressText"`
	}{task.LeaseToken, float64(task.LeaseMs) / 1000, percent, text}
	var answer extension
	_, err = current.client.do(ctx, post(taskPath(task.ID, "/heartbeat"), beat), &answer)
	if isLost(err) {
		current.held.cancel(ErrLeaseLost)
	} else if answer.CancelRequested {
		current.held.cancel(ErrCancelled)
	}
	return err
}

// Context is [context.Context]. The alias saves small programs an import.
type Context = context.Context

// Handle sets the handler for the tasks of a queue. The value that it returns becomes the result of the task. For handlers without a result,
// see [Consume].
//
// The payload of each task is parsed into a P. If that is not possible, the task fails without a retry. If the handler returns an error or
// panics, the server repeats the task after a pause while attempts are left; see [Fail], [RetryAfter], [ErrRelease]
// and [ReleaseFor] for other outcomes.
//
// The worker cancels ctx if the handler should stop. [context.Cause] returns the reason: [ErrLeaseLost],
// [ErrCancelled], [ErrStopping] or [ErrTimeout].
func Handle[P, R any](queue string, handle func(ctx context.Context, payload P) (R, error)) WorkerOption {
	return func(worker *Worker) {
		if worker.handlers[queue] != nil {
			worker.fault = invalid("the worker has two handlers for queue %q", queue)
		}
		worker.handlers[queue] = func(ctx context.Context, task *Task) (any, error) {
			var payload P
			if err := json.Unmarshal(task.Payload, &payload); err != nil {
				return nil, Fail(fmt.Errorf("invalid payload: %w", err))
			}
			return handle(ctx, payload)
		}
	}
}

// Consume sets a handler without a result for the tasks of a queue. It is otherwise the same as [Handle].
func Consume[P any](queue string, consume func(ctx context.Context, payload P) error) WorkerOption {
	return Handle(queue, func(ctx context.Context, payload P) (any, error) { return nil, consume(ctx, payload) })
}
