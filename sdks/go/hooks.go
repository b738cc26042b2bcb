package codeq

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"time"
)

// A Handler processes a task and returns its result. [Handle] makes one of a typed function.
type Handler func(ctx context.Context, task *Task) (any, error)

// A Middleware wraps the handlers of a worker, for example in a span or a transaction.
type Middleware func(next Handler) Handler

// Use adds middleware to all handlers of a worker. The first one is the outermost.
func Use(middleware ...Middleware) WorkerOption {
	return func(w *Worker) { w.middleware = append(w.middleware, middleware...) }
}

// A Creator creates tasks. If it fails, the error is an [*Error] in [Client.Create] and a [BatchError] in
// [Client.CreateMany].
type Creator func(ctx context.Context, tasks []NewTask) ([]*Task, error)

// A CreateMiddleware wraps each call of [Client.Create] and [Client.CreateMany], with all its retries. It can change
// the tasks, or refuse them with an error.
type CreateMiddleware func(next Creator) Creator

// UseOnCreate adds middleware to a client. The first one is the outermost.
func UseOnCreate(middleware ...CreateMiddleware) ClientOption {
	return func(c *Client) { c.middleware = append(c.middleware, middleware...) }
}

// wrap applies middleware to inner, the first one outermost.
func wrap[F any, M ~func(F) F](inner F, middleware []M) F {
	for _, wrap := range slices.Backward(middleware) {
		inner = wrap(inner)
	}
	return inner
}

// An Outcome is what became of an attempt.
type Outcome string

// The outcomes of an attempt.
const (
	OutcomeCompleted Outcome = "completed" // the task has its result
	OutcomeRetried   Outcome = "retried"   // the attempt failed, and another one follows
	OutcomeFailed    Outcome = "failed"    // the task failed without a retry
	OutcomeDead      Outcome = "dead"      // the last attempt failed
	OutcomeCancelled Outcome = "cancelled" // the task is cancelled
	OutcomeReleased  Outcome = "released"  // the task is in its queue again, and the attempt does not count
	OutcomeLost      Outcome = "lost"      // no server accepted the outcome
)

// An Attempt is an attempt that has ended.
type Attempt struct {
	Task    *Task
	Outcome Outcome
	// Err is the handler's error, a [*PanicError], or the reason why the server did not accept the outcome.
	Err error
	// Duration is the time for which the handler ran.
	Duration time.Duration
}

// OnAttempt adds a hook that the worker calls after the server has answered the report of an attempt, for example for
// metrics or an error tracker. Slow hooks delay further tasks, and the worker logs their panics.
func OnAttempt(hook func(ctx context.Context, attempt Attempt)) WorkerOption {
	return func(w *Worker) { w.hooks = append(w.hooks, hook) }
}

// A PanicError is the error of a handler that panicked or called [runtime.Goexit].
type PanicError struct {
	// Value is the argument of panic, or nil after Goexit.
	Value any
	Stack string
}

// Error returns the value of the panic.
func (e *PanicError) Error() string {
	if e.Value == nil {
		return "the handler ended its goroutine without returning"
	}
	return fmt.Sprintf("the handler panicked: %v", e.Value)
}

// Unwrap returns the value of the panic if it is an error.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// guard runs code of the program, and then calls done, also after a panic or [runtime.Goexit]. Nothing can stop a
// Goexit, so the goroutine may end with done.
func guard(run func(), done func(crash *PanicError)) {
	hasReturned := false
	defer func() {
		if hasReturned {
			done(nil)
		} else {
			done(&PanicError{Value: recover(), Stack: string(debug.Stack())})
		}
	}()
	run()
	hasReturned = true
}
