package codeq

import (
	"context"
	"errors"
	"time"
)

const (
	// capacityWait limits the time for which a handler waits for capacity. It is short because the slot could run tasks
	// that free capacity.
	capacityWait = 10 * time.Second
	// capacityDelay is the time until workers can claim a task that was released for a lack of capacity.
	capacityDelay = 5 * time.Second
	// releaseTime is the end of a lease, at most a quarter of it, in which the worker no longer waits for capacity.
	releaseTime = 3 * time.Second
)

// errNoCapacity matches the errors with which [running.send] gives up.
var errNoCapacity = errors.New("the server has no capacity for a leased task")

// lacksCapacity reports whether the server refuses the request until other tasks have ended or were deleted.
func (e *Error) lacksCapacity() bool {
	return e.Code == NoSpace || e.Code == QuotaExceeded || e.Code == queueFull
}

// send sends a request for the saved state or the children of the task. It waits for capacity for a short time.
func (r *running) send(ctx context.Context, call call, result any) error {
	call.endsWithoutCapacity = true
	end := time.Now().Add(min(r.client.retryFor, capacityWait))
	var maybeDone bool
	for tries := 1; ; tries++ {
		answer, err := r.client.do(ctx, call, result)
		maybeDone = maybeDone || answer.maybeDone
		var refusal *Error
		if !errors.As(err, &refusal) {
			return err
		}
		wait := max(refusal.retryAfter, pause(tries))
		if refusal.lacksCapacity() && time.Now().Add(wait).Before(end) && r.log.worker.leases.wait(r.held, wait, ctx.Done()) {
			continue
		}
		refusal.releasesTask = refusal.lacksCapacity()
		if maybeDone {
			return refusal.indefinite()
		}
		return refusal
	}
}

// wait sleeps for length. It returns false earlier if done is closed or the lease is about to end. The worker extends a
// lease long before that, unless the attempt reaches the time limit of its task or its queue.
func (l *leases) wait(held *lease, length time.Duration, done <-chan struct{}) bool {
	margin := min(time.Duration(held.task.LeaseMs)*time.Millisecond/4, releaseTime)
	for end := time.Now().Add(length); time.Now().Before(end); {
		l.mutex.Lock()
		left := time.Until(held.since.Add(held.length - margin))
		l.mutex.Unlock()
		if left <= 0 {
			return false
		}
		select {
		case <-time.After(min(left, time.Until(end))):
		case <-done:
			return false
		}
	}
	return true
}

// releaseForCapacity returns a task for whose request the server has no capacity.
func (w *Worker) releaseForCapacity(ctx context.Context, task *Task, refusal error) Attempt {
	w.log.WarnContext(ctx, "a task is released, because the server has no capacity; the attempt does not count",
		"task", task.ID, "queue", task.Queue, "error", refusal)
	return w.release(ctx, task, capacityDelay)
}
