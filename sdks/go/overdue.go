package codeq

import (
	"context"
	"time"
)

const (
	// timeToStop is the end of an attempt's time limit, at most a tenth of it. The handler has the first half to
	// return, and the worker the second half to report the failure.
	timeToStop        = time.Second
	defaultMaxOverdue = 100
)

// MaxOverdue limits the handlers that run without a slot. A handler is overdue if it still runs at the end of its
// [AttemptTimeout], or 5 s after its lease has ended. Go cannot end a goroutine, so the worker fails the attempt, frees
// the slot and discards what the handler returns later. Beyond limit, overdue handlers keep their slots until they
// return; with 0, no more handlers than [Slots] ever run. Default: 100.
func MaxOverdue(limit int) WorkerOption { return func(w *Worker) { w.maxOverdue = limit } }

// Overdue returns the number of overdue handlers, for example for a liveness probe. See [MaxOverdue].
func (w *Worker) Overdue() int { return int(w.leases.overdue.Load()) }

// timeLimits returns the times after the arrival of a task at which its context ends and its handler is overdue.
func timeLimits(limit time.Duration) (deadline, overdue time.Duration) {
	margin := min(limit/10, timeToStop)
	return limit - margin, limit - margin/2
}

// giveUp ends an attempt without its handler, unless that has returned.
func (w *Worker) giveUp(held *lease, reason error) {
	if w.leases.markOverdue(held) {
		defer w.freeOverdueSlot()
		w.conclude(context.WithoutCancel(held.ctx), held, unfinishedVerdict(held.task, reason))
	}
}

// freeOverdueSlot frees the slot of an overdue handler, unless too many of them run.
func (w *Worker) freeOverdueSlot() {
	w.mutex.Lock()
	w.keptSlots++
	w.mutex.Unlock()
	if kept := w.freeKeptSlots(); kept == w.slots {
		w.log.Error("the worker claims no tasks, because overdue handlers keep all slots", "overdue", w.Overdue(), "limit", w.maxOverdue)
	} else if kept > 0 {
		w.log.Error("an overdue handler keeps its slot", "overdue", w.Overdue(), "limit", w.maxOverdue, "slots", w.slots-kept)
	}
}

// freeKeptSlots frees the slots that overdue handlers need not keep any more, and returns the number of the others. A
// stopping worker does not wait for these handlers.
func (w *Worker) freeKeptSlots() int {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	kept := min(w.keptSlots, max(w.Overdue()-w.maxOverdue, 0))
	if w.stopping.Err() != nil {
		kept = 0
	}
	w.giveBack(w.keptSlots - kept)
	w.keptSlots = kept
	return kept
}
