package codeq

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// extensions is the largest number of leases that the worker extends in one request.
	extensions = 100
	// looks is the number of checks within a third of a lease.
	looks = 4
	// The time between two checks lies within these limits.
	shortestCheck, longestCheck = 20 * time.Millisecond, 5 * time.Second
	// ignoredTime is the time after the end of its context from which the worker logs a handler that still runs.
	ignoredTime = 5 * time.Second
)

// leases contains the leases of all tasks in progress. The worker extends each lease after a third of its length.
//
// A lease counts as lost if the server says so, or if the worker could not extend it within nine tenths of its length. The length counts
// from the arrival of the claim's answer, or from the sending of the last granted extension.
type leases struct {
	mutex sync.Mutex
	held  map[*lease]struct{}
	// interruption is the cause with which new handlers are cancelled, because the worker is stopping.
	interruption error
	// interval is the time between two checks. shortened receives a value when a lease needs a shorter one.
	interval  time.Duration
	shortened chan struct{}
	// overdue is the number of handlers that still run after their time limit.
	overdue atomic.Int64
}

type lease struct {
	task     *Task
	log      *attemptLog
	received time.Time
	length   time.Duration
	since    time.Time
	isAsking bool
	// isFinished says that the worker waits for no handler of the task.
	isFinished bool
	isOverdue  bool
	ctx        context.Context
	cancel     context.CancelCauseFunc
	// endedAt is the time at which a check found ctx ended, and isIgnored says that the handler runs long after that.
	endedAt   time.Time
	isIgnored bool
}

func (l *leases) hold(ctx context.Context, current *running, received time.Time, cancel context.CancelCauseFunc, isRunning bool) *lease {
	task := current.task
	held := &lease{
		task: task, log: &current.log, length: time.Duration(task.LeaseMs) * time.Millisecond, received: received, since: received,
		ctx: ctx, cancel: cancel, isFinished: !isRunning,
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.watch(held)
	l.held[held] = struct{}{}
	if l.interruption != nil {
		cancel(l.interruption)
	}
	return held
}

// checkInterval returns the time between two checks of a lease.
func checkInterval(length time.Duration) time.Duration {
	return min(max(length/(3*looks), shortestCheck), longestCheck)
}

// watch makes the checks frequent enough for the length that the server has granted. The caller holds the mutex.
func (l *leases) watch(held *lease) {
	if needed := checkInterval(held.length); needed < l.interval {
		l.interval = needed
		select {
		case l.shortened <- struct{}{}:
		default:
		}
	}
}

// finish records that the handler has returned. It returns false if the worker has ended the attempt before.
func (l *leases) finish(held *lease) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if held.isOverdue {
		l.overdue.Add(-1)
		return false
	}
	held.isFinished = true
	_, isHeld := l.held[held]
	return isHeld
}

// markOverdue records that the time for the handler is over. It returns false if the attempt has ended before.
func (l *leases) markOverdue(held *lease) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if _, isHeld := l.held[held]; !isHeld || held.isFinished {
		return false
	}
	held.isFinished, held.isOverdue = true, true
	l.overdue.Add(1)
	return true
}

func (l *leases) forget(held *lease) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	delete(l.held, held)
}

// interrupt cancels the contexts of all handlers.
func (l *leases) interrupt(cause error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.interruption = cause
	for held := range l.held {
		held.cancel(cause)
	}
}

// abandon forgets the leases of all running handlers, and returns them.
func (l *leases) abandon() []*lease {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	var left []*lease
	for held := range l.held {
		if !held.isFinished {
			left = append(left, held)
			delete(l.held, held)
		}
	}
	return left
}

// check cancels the handlers of expired leases. It returns the leases to extend now, the tasks whose handlers ignore
// the end of their contexts, and the time until the next check, which is at most longest.
func (l *leases) check(now time.Time, longest time.Duration) (due []*lease, ignoring []*Task, next time.Duration) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.interval = longest
	for held := range l.held {
		age := now.Sub(held.since)
		isExpired := age >= held.length*9/10
		if isExpired {
			held.cancel(ErrLeaseLost)
		} else {
			l.interval = min(l.interval, checkInterval(held.length))
		}
		// The worker gives up a handler that ignores an expired lease only if the server confirms the loss.
		if age >= held.length/3 && !held.isAsking && (!isExpired || held.isIgnored && !held.isFinished) {
			held.isAsking = true
			due = append(due, held)
		}
		switch {
		case held.isFinished || held.isIgnored || held.ctx.Err() == nil:
		case held.endedAt.IsZero():
			held.endedAt = now
		case now.Sub(held.endedAt) >= ignoredTime:
			held.isIgnored = true
			ignoring = append(ignoring, held.task)
		}
	}
	return due, ignoring, l.interval
}

// keepLeases extends leases until ctx ends.
func (w *Worker) keepLeases(ctx context.Context) {
	for ctx.Err() == nil {
		due, ignoring, next := w.leases.check(time.Now(), checkInterval(w.lease))
		for len(due) > 0 {
			batch := due[:min(len(due), extensions)]
			due = due[len(batch):]
			go w.extend(ctx, batch)
		}
		for _, task := range ignoring {
			w.log.Error("a handler ignores the end of its context",
				"task", task.ID, "queue", task.Queue, "slots", w.slots)
		}
		timer := time.NewTimer(next)
		select {
		case <-timer.C:
		case <-w.leases.shortened:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// A heartbeat asks for the extension of a lease.
type heartbeat struct {
	TaskID     string  `json:"taskId"`
	LeaseToken string  `json:"leaseToken"`
	Extend     float64 `json:"extendSeconds"`
}

// An extension is the answer to a heartbeat.
type extension struct {
	problem
	OK              bool  `json:"ok"`
	LeaseMs         int64 `json:"leaseMs"`
	CancelRequested bool  `json:"cancelRequested"`
}

// extend extends the leases of a batch. It repeats those with an unknown outcome once. If that fails, the next check
// repeats it.
func (w *Worker) extend(ctx context.Context, batch []*lease) {
	if unknown := w.extendOnce(ctx, batch); len(unknown) > 0 {
		w.extendOnce(ctx, unknown)
	}
	w.leases.mutex.Lock()
	defer w.leases.mutex.Unlock()
	for _, held := range batch {
		held.isAsking = false
	}
}

// extendOnce sends one request. It returns the leases whose extension has an unknown outcome.
func (w *Worker) extendOnce(ctx context.Context, batch []*lease) (unknown []*lease) {
	beats, shortest := make([]heartbeat, len(batch)), batch[0].length
	for place, held := range batch {
		beats[place] = heartbeat{held.task.ID, held.task.LeaseToken, seconds(w.lease)}
		shortest = min(shortest, held.length)
	}
	sent := time.Now()
	var answers struct {
		Results []extension `json:"results"`
	}
	call := post(tasksPath+"/batch/heartbeat", map[string]any{"heartbeats": beats})
	_, _ = w.client.do(ctx, call.within(shortest/6), &answers)
	w.leases.mutex.Lock()
	defer w.leases.mutex.Unlock()
	for place, held := range batch {
		if place >= len(answers.Results) {
			continue
		}
		switch item := &answers.Results[place]; {
		case item.OK:
			held.since, held.length = sent, time.Duration(item.LeaseMs)*time.Millisecond
			w.leases.watch(held)
			if item.CancelRequested {
				held.cancel(ErrCancelled)
			}
		case isLost(item.Code):
			held.cancel(ErrLeaseLost)
			if held.isIgnored {
				go w.giveUp(held, ErrLeaseLost)
			}
		case item.err().isUnknown():
			unknown = append(unknown, held)
		}
	}
	return unknown
}

// isLost reports whether the server refused a request because the lease has ended.
func isLost(err error) bool {
	for _, code := range []Code{leaseLost, notInProgress, notOwner, TaskNotFound} {
		if errors.Is(err, code) {
			return true
		}
	}
	return false
}
