package codeq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	defaultSlots = 8
	// stopTime is the time for handlers to return after their contexts were cancelled, and hurriedStopTime the same
	// after the context of Shutdown has ended. With the default grace, a stop ends before Kubernetes's limit of 30 s.
	stopTime, hurriedStopTime = 3 * time.Second, time.Second
	// lastReports is the time for the last reports and releases.
	lastReports = 5 * time.Second
)

// A Worker claims tasks and runs a handler for each. Create it with [Client.Worker] and start it with [Worker.Run].
type Worker struct {
	client     *Client
	handlers   map[string]Handler
	middleware []Middleware
	hooks      []func(context.Context, Attempt)
	// schedules contains the schedules to declare, by owner.
	schedules map[string][]NewSchedule
	// fault is an invalid option. Run returns it.
	fault *Error
	slots int
	// hasSlots says that the program has set slots. largestGroup is the most tasks that a handler takes at once.
	hasSlots     bool
	largestGroup int
	maxOverdue   int
	lease        time.Duration
	grace        time.Duration
	instance     string
	log          *slog.Logger
	// countsInterrupted says that an attempt fails if the stop interrupts it.
	countsInterrupted bool

	// free has an element for each free slot, and spare one for each further result that may wait for the server
	// without a slot.
	free, spare chan struct{}

	claims  claims
	leases  leases
	reports chan *report
	// gathering belongs to the sender that waits for the next outcome.
	gathering sync.Mutex
	// releases is the number of tasks that were released one after the other.
	releases  atomic.Int32
	isStarted atomic.Bool
	// hasWarnedOfLogs says that the worker has logged a failure to send the log of a task.
	hasWarnedOfLogs atomic.Bool
	// stopping ends when the worker claims no more tasks, closing when the program stops the worker, and hurrying when
	// running handlers should stop.
	stopping, closing, hurrying context.Context
	stop, close, hurry          context.CancelFunc
	// done is closed when Run returns.
	done chan struct{}

	mutex   sync.Mutex
	summary Summary
	// keptSlots is the number of slots that overdue handlers occupy.
	keptSlots int
}

// A Summary is the number of tasks that a worker processed, by outcome.
type Summary struct {
	Completed int
	// Failed tasks ended without a result: failed, dead after the last attempt, or cancelled.
	Failed int
	// Retried is the number of failed attempts that are repeated.
	Retried int
	// Released tasks returned to their queues. Their attempts do not count.
	Released int
	// Lost is the number of tasks whose outcome the server did not accept. Another worker repeats them.
	Lost int
}

func (s *Summary) add(outcome Outcome) {
	switch outcome {
	case OutcomeCompleted:
		s.Completed++
	case OutcomeRetried:
		s.Retried++
	case OutcomeReleased:
		s.Released++
	case OutcomeLost:
		s.Lost++
	default:
		s.Failed++
	}
}

// A WorkerOption configures a [Worker]: a handler, see [Handle] and [Consume], or a setting.
type WorkerOption func(*Worker)

// Slots sets the number of tasks that the worker processes at the same time. Default: 8.
func Slots(slots int) WorkerOption { return func(w *Worker) { w.slots, w.hasSlots = slots, true } }

// Lease sets the time after which another worker gets a task if this one crashes. The worker extends the leases of running tasks. Default:
// 30 s.
func Lease(length time.Duration) WorkerOption { return func(w *Worker) { w.lease = length } }

// Grace sets how long running handlers may continue after the context of [Worker.Run] has ended. Then the worker cancels their contexts
// and waits 3 s more. Default: 25 s.
func Grace(longest time.Duration) WorkerOption { return func(w *Worker) { w.grace = longest } }

// CountInterrupted makes an attempt fail if the stop of the worker interrupts it, as after a crash. So a task with one
// attempt becomes a dead letter and does not run again. A handler can still return [ErrRelease]. By default, the task
// returns to its queue and the attempt does not count.
func CountInterrupted() WorkerOption { return func(w *Worker) { w.countsInterrupted = true } }

// Instance sets the name by which the server tells this process from others with the same token: up to 64 letters,
// digits and ".", "_", ":" or "-". The policy maxConsumers counts these names. Default: the host and the process id.
func Instance(name string) WorkerOption { return func(w *Worker) { w.instance = name } }

// Logger sets the logger for failed attempts, lost leases and outages. Default: [slog.Default].
func Logger(logger *slog.Logger) WorkerOption { return func(w *Worker) { w.log = logger } }

// Worker creates a worker with at least one handler:
//
//	worker := client.Worker(codeq.Handle("mail", send), codeq.Slots(32))
//
// It starts with [Worker.Run].
func (c *Client) Worker(options ...WorkerOption) *Worker {
	worker := &Worker{
		client: c, handlers: map[string]Handler{}, lease: 30 * time.Second, grace: 25 * time.Second,
		maxOverdue: defaultMaxOverdue, instance: defaultInstance(), log: slog.Default(), done: make(chan struct{}),
		schedules: map[string][]NewSchedule{},
		leases:    leases{held: map[*lease]struct{}{}, shortened: make(chan struct{}, 1)},
	}
	worker.closing, worker.close = context.WithCancel(context.Background())
	worker.stopping, worker.stop = context.WithCancel(worker.closing)
	worker.hurrying, worker.hurry = context.WithCancel(context.Background())
	for _, option := range options {
		option(worker)
	}
	if !worker.hasSlots {
		worker.slots = max(defaultSlots, worker.largestGroup)
	}
	for queue, handle := range worker.handlers {
		worker.handlers[queue] = wrap(handle, worker.middleware)
	}
	c.cluster.workers.add(worker.queues(), 1)
	return worker
}

// Run processes tasks until ctx ends or [Worker.Shutdown] is called. Then it claims no more tasks, waits for running handlers, reports
// their outcomes and returns nil. A worker runs once.
//
// If an operator drains the worker, it claims no more tasks, waits for running handlers without a time limit, and returns nil.
//
// Run returns an error if the worker cannot start, if the server refuses its claims, or if handlers did not return in time. The tasks of
// such handlers are released, or with [CountInterrupted] their attempts fail.
func (w *Worker) Run(ctx context.Context) error {
	if !w.begin() {
		return invalid("the worker was already started; create another one")
	}
	return w.run(ctx)
}

// begin returns whether this is the first start of the worker.
func (w *Worker) begin() bool { return !w.isStarted.Swap(true) }

func (w *Worker) check() error {
	switch {
	case w.fault != nil:
		return w.fault
	case len(w.handlers) == 0:
		return invalid("the worker has no handler; add one with codeq.Handle")
	case w.slots < max(w.largestGroup, 1):
		return invalid("invalid number of slots %d: expected at least %d", w.slots, max(w.largestGroup, 1))
	case w.maxOverdue < 0:
		return invalid("invalid limit of overdue handlers %d: expected 0 or more", w.maxOverdue)
	case w.lease <= 0:
		return invalid("invalid lease %v: expected a positive length", w.lease)
	}
	return nil
}

func (w *Worker) run(ctx context.Context) error {
	defer close(w.done)
	defer w.client.cluster.workers.add(w.queues(), -1)
	if err := w.check(); err != nil {
		return err
	}
	w.free, w.spare = make(chan struct{}, w.slots), make(chan struct{}, w.slots)
	fill(w.free, w.slots)
	fill(w.spare, w.slots)
	// Handlers and reports continue after ctx has ended, but keep its values.
	base, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	w.reports = make(chan *report, 2*w.slots)
	for range reportCalls {
		go w.sendReports(base)
	}
	go w.keepLeases(base)
	for owner, schedules := range w.schedules {
		go w.keepDeclared(base, owner, schedules)
	}

	if ctx.Err() != nil {
		w.close()
	}
	defer context.AfterFunc(ctx, w.close)()
	refused, claimsEnded := w.startClaims(w.stopping, base)
	var err error
	select {
	case <-w.closing.Done():
	case err = <-refused:
	}
	w.stop()
	w.freeKeptSlots()
	if errors.Is(err, workerDraining) {
		w.log.Info("an operator drains the worker; it stops when its running tasks have finished")
		if err = nil; w.waitIdle(w.closing, math.MaxInt64) {
			return nil
		}
	}
	if unfinished := w.finish(base, claimsEnded); unfinished != nil {
		return errors.Join(err, unfinished)
	}
	return err
}

// finish waits for the handlers, claims and reports of a stopping worker.
func (w *Worker) finish(base context.Context, claimsEnded <-chan struct{}) error {
	if w.waitIdle(w.hurrying, w.grace) {
		return nil
	}
	w.leases.interrupt(ErrStopping)
	patience := stopTime
	if w.hurrying.Err() != nil {
		patience = hurriedStopTime
	}
	if w.waitIdle(base, patience) {
		return nil
	}
	<-claimsEnded
	left := w.leases.abandon()
	for _, held := range left {
		var found verdict
		if w.countsInterrupted {
			found = unfinishedVerdict(held.task, ErrStopping)
		}
		go func() {
			defer w.giveBack(1)
			w.conclude(base, held, found)
		}()
	}
	w.waitIdle(base, lastReports)
	switch {
	case len(left) == 0:
		return nil
	case w.countsInterrupted:
		return fmt.Errorf("codeq: %d handlers did not stop in time; their attempts have failed", len(left))
	}
	return fmt.Errorf("codeq: %d handlers did not stop in time; their tasks are released", len(left))
}

// Shutdown stops the worker and waits until [Worker.Run] has returned. Running handlers may continue until ctx ends or
// the time of [Grace] is over. Then the worker cancels their contexts. If ctx has ended, they have 1 s more.
//
// An idle worker needs up to 2 s, because it waits for the answer to its last claim.
func (w *Worker) Shutdown(ctx context.Context) {
	isStarted := !w.begin()
	w.close()
	if isStarted {
		defer context.AfterFunc(ctx, w.hurry)()
		<-w.done
	} else {
		w.client.cluster.workers.add(w.queues(), -1)
	}
}

// queues returns the names of the queues, in alphabetical order.
func (w *Worker) queues() []string {
	var names []string
	for name := range w.handlers {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Summary returns the number of tasks that the worker has processed so far.
func (w *Worker) Summary() Summary {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return w.summary
}

// waitIdle waits until all slots are free and all results are reported. It returns false after longest, or when ctx
// ends.
func (w *Worker) waitIdle(ctx context.Context, longest time.Duration) bool {
	limited, cancel := context.WithTimeout(ctx, longest)
	defer cancel()
	if !takeAll(limited, w.free) {
		return false
	}
	if !takeAll(limited, w.spare) {
		w.giveBack(w.slots)
		return false
	}
	return true
}

func (w *Worker) giveBack(slots int) { fill(w.free, slots) }

// takeAll takes as many elements as the channel can hold, or none if it has to wait beyond the end of ctx.
func takeAll(ctx context.Context, places chan struct{}) bool {
	for taken := range cap(places) {
		select {
		case <-places:
			continue
		default:
		}
		select {
		case <-places:
		case <-ctx.Done():
			fill(places, taken)
			return false
		}
	}
	return true
}

func fill(places chan struct{}, count int) {
	for range count {
		places <- struct{}{}
	}
}
