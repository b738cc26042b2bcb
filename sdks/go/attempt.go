package codeq

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"
)

// delayDays is the default of the server's queue.maxDelay. The worker sends no longer delay, because the refusal would
// replace the handler's error.
const delayDays = 3650

// A running attempt is what the context of a handler knows about it.
type running struct {
	task      *Task
	client    *Client
	held      *lease
	artifacts artifacts
	saved     savedState
	log       attemptLog
	children  occurrences
	// countsInterrupted is the option [CountInterrupted] of the worker.
	countsInterrupted bool
}

type runningKey struct{}

// runningOf returns the attempt to which ctx belongs. caller is the name of the function that needs it.
func runningOf(ctx context.Context, caller string) (*running, error) {
	if current, isHandler := ctx.Value(runningKey{}).(*running); isHandler {
		return current, nil
	}
	return nil, invalid("%s needs the context of a handler", caller)
}

// A verdict is what a handler has decided about its task.
type verdict struct {
	// outcome is nil if the task returns to its queue, where workers can claim it after delay.
	outcome *outcome
	delay   time.Duration
	// err is the reason for a failure. Without an outcome, it is the lack of capacity for which the task returns.
	err error
}

func failedVerdict(task *Task, err error, isRetryable bool) verdict {
	return verdict{outcome: failedOutcome(task, err.Error(), isRetryable), err: err}
}

// unfinishedVerdict fails the attempt of a handler that has not returned after its context ended for reason.
func unfinishedVerdict(task *Task, reason error) verdict {
	found := failedVerdict(task, fmt.Errorf("%w; the handler has not returned", reason), true)
	found.outcome.cause = causeOf(reason)
	return found
}

// process runs the handler of a task, reports the outcome and frees the slot.
func (w *Worker) process(base context.Context, task *Task, received time.Time) {
	current := &running{
		task: task, client: w.client, log: attemptLog{worker: w, task: task, base: base, received: received},
		countsInterrupted: w.countsInterrupted,
	}
	values := context.WithValue(base, runningKey{}, current)
	if task.TraceParent != "" {
		values = WithTrace(values, Trace{task.TraceParent, task.TraceState})
	}
	ctx, cancel := context.WithCancelCause(values)
	defer cancel(nil)
	deadline, overdue := timeLimits(duration(task.AttemptTimeoutSeconds))
	if deadline > 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithDeadlineCause(ctx, received.Add(deadline), ErrTimeout)
		defer stop()
	}
	handle := w.handlers[task.Queue]
	// A claim can be answered while the worker stops.
	isWanted := handle != nil && w.stopping.Err() == nil
	held := w.leases.hold(ctx, current, received, cancel, isWanted)
	current.held = held
	if overdue > 0 && isWanted {
		defer time.AfterFunc(time.Until(received.Add(overdue)), func() { w.giveUp(held, ErrTimeout) }).Stop()
	}
	var found verdict
	guard(func() {
		if isWanted {
			value, err := handle(ctx, task)
			found = verdictOf(current, value, err, context.Cause(ctx))
		}
	}, func(crash *PanicError) {
		if crash != nil {
			found = failedVerdict(task, crash, true)
			found.outcome.cause = crash.cause()
		}
		if !w.leases.finish(held) {
			// The worker has ended the attempt without its handler.
			w.freeKeptSlots()
			return
		}
		defer fill(w.leaveSlot(found), 1)
		w.conclude(values, held, found)
	})
}

// leaveSlot exchanges the slot of a completed task for a spare place if there is one, so that the next claim does not
// wait for the report. It returns the channel of the place that the task occupies then. Other outcomes keep the slot,
// because they can change which task is next.
func (w *Worker) leaveSlot(found verdict) chan struct{} {
	if found.outcome == nil || found.err != nil {
		return w.free
	}
	select {
	case <-w.spare:
		w.giveBack(1)
		return w.spare
	default:
		return w.free
	}
}

// verdictOf interprets the return values of a handler. ended is the reason for which its context has ended. It calls
// methods of the values, which can panic.
func verdictOf(current *running, value any, err, ended error) verdict {
	task := current.task
	if err == nil {
		return completion(current, value)
	}
	if pointer := reflect.ValueOf(err); pointer.Kind() == reflect.Pointer && pointer.IsNil() {
		err = fmt.Errorf("the handler returned a nil %T as its error", err)
	}
	var failure *failure
	isExplicit := errors.As(err, &failure)
	if later, ok := errors.AsType[*release](err); ok {
		if invalid := checkDelay(later.delay, err); invalid != nil {
			return failedVerdict(task, invalid, true)
		}
		return verdict{delay: later.delay}
	} else if errors.Is(err, ErrRelease) || !isExplicit && ended == ErrStopping && !current.countsInterrupted {
		return verdict{}
	} else if errors.Is(err, errNoCapacity) && !(isExplicit && failure.isPermanent) {
		return verdict{delay: capacityDelay, err: err}
	}
	cause := causeOf(err)
	if (ended == ErrTimeout || ended == ErrStopping && !isExplicit) && !errors.Is(err, ended) {
		err = fmt.Errorf("%w: %w", ended, err)
	}
	var delay *float64
	if isExplicit && !failure.isPermanent {
		if invalid := checkDelay(failure.delay, err); invalid != nil {
			err = invalid
		} else {
			length := seconds(failure.delay)
			delay = &length
		}
	}
	found := failedVerdict(task, err, !isExplicit || !failure.isPermanent)
	found.outcome.cause, found.outcome.Delay = cause, delay
	return found
}

// checkDelay returns the handler's error with the reason why its delay is invalid, or nil for a valid delay.
func checkDelay(delay time.Duration, err error) error {
	if delay <= delayDays*24*time.Hour {
		return nil
	}
	return fmt.Errorf("invalid delay %v, the maximum is %d days: %w", delay, delayDays, err)
}

func completion(current *running, value any) verdict {
	task := current.task
	result, err := wrapResult(value)
	var cause cause
	switch {
	case err != nil:
		cause = causeOf(err)
		err = fmt.Errorf("cannot write the result as JSON: %w", err)
	case len(result) > resultBytes:
		// Servers refuse a request of this size before they read it.
		err = fmt.Errorf("%w: the result has %d bytes, the limit is %d", resultTooLarge, len(result), resultBytes)
	default:
		return verdict{outcome: &outcome{
			TaskID: task.ID, LeaseToken: task.LeaseToken, Status: "COMPLETED", Result: result, Artifacts: current.artifacts.all(),
		}}
	}
	found := failedVerdict(task, err, false)
	found.outcome.cause = cause
	return found
}

// conclude sends the last lines of the log and reports a verdict.
func (w *Worker) conclude(ctx context.Context, held *lease, found verdict) {
	length := time.Since(held.received)
	held.log.close()
	var attempt Attempt
	if found.outcome != nil {
		w.releases.Store(0)
		attempt = w.settle(ctx, held, found)
	} else if found.err != nil {
		attempt = w.releaseForCapacity(ctx, held.task, found.err)
	} else {
		attempt = w.release(ctx, held.task, found.delay)
	}
	w.leases.forget(held)
	attempt.Duration = length
	w.record(ctx, attempt)
	if found.outcome == nil && found.delay == 0 {
		// The next claim may return the same task, so the slot rests for a pause that grows with each release.
		sleep(w.stopping, pause(int(w.releases.Add(1))))
	}
}

// release returns a task to its queue. Workers can claim it after delay.
func (w *Worker) release(ctx context.Context, task *Task, delay time.Duration) Attempt {
	call := post(taskPath(task.ID, "/abandon"), map[string]any{"leaseToken": task.LeaseToken, "delaySeconds": seconds(delay)})
	call.retryFor, call.ofWorker = reportRetry, true
	var answer struct {
		Status string `json:"status"`
	}
	switch _, err := w.client.do(ctx, call, &answer); {
	case err != nil:
		return Attempt{Task: task, Outcome: OutcomeLost, Err: fmt.Errorf("cannot release the task: %w", err)}
	case answer.Status == "cancelled":
		return Attempt{Task: task, Outcome: OutcomeCancelled}
	}
	return Attempt{Task: task, Outcome: OutcomeReleased}
}

// record counts an attempt, logs its failure and calls the hooks.
func (w *Worker) record(ctx context.Context, attempt Attempt) {
	w.mutex.Lock()
	w.summary.add(attempt.Outcome)
	w.mutex.Unlock()
	if task := attempt.Task; attempt.Err != nil {
		facts := []any{"task", task.ID, "queue", task.Queue, "attempt", task.Attempt, "of", task.MaxAttempts,
			"outcome", attempt.Outcome, "error", attempt.Err}
		if crash, ok := errors.AsType[*PanicError](attempt.Err); ok {
			facts = append(facts, "stack", crash.Stack)
		}
		switch attempt.Outcome {
		case OutcomeCancelled:
			w.log.InfoContext(ctx, "a task is cancelled", facts...)
		case OutcomeLost:
			w.log.ErrorContext(ctx, "the outcome of an attempt is lost", facts...)
		default:
			w.log.ErrorContext(ctx, "an attempt failed", facts...)
		}
	}
	for _, hook := range w.hooks {
		guard(func() { hook(ctx, attempt) }, func(crash *PanicError) {
			if crash != nil {
				w.log.ErrorContext(ctx, "a hook panicked", "task", attempt.Task.ID, "panic", crash.Value, "stack", crash.Stack)
			}
		})
	}
}
