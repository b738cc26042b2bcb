package codeq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sort"
	"sync"
	"time"
)

const (
	// claimTasks is the server's default limit of tasks in a claim.
	claimTasks    = 10
	longestClaims = 4
	claimWait     = 20 * time.Second
	// claimRetry limits the time for a claim at all servers before the worker logs an outage.
	claimRetry = 2 * time.Second
	// stopTime is the time for handlers to return after their contexts were cancelled.
	stopTime = 5 * time.Second
	// lastReports is the minimum time for reporting the last outcomes.
	lastReports = 2 * time.Second
)

// A Worker claims tasks and runs a handler for each. Create it with [Client.Worker] and start it with [Worker.Run].
type Worker struct {
	client   *Client
	handlers map[string]handler
	// fault is an invalid option. Run returns it.
	fault *Error
	slots int
	lease time.Duration
	grace time.Duration
	log   *slog.Logger

	free    chan struct{}
	leases  leases
	reports chan *report
	// draining is closed when the worker claims no more tasks, hurry when running handlers should stop, and done when Run returns.
	draining, hurry, done chan struct{}
	drainOnce, hurryOnce  sync.Once
	start                 sync.Mutex
	isStarted             bool

	mutex   sync.Mutex
	summary Summary
	// releases is the number of tasks that were released one after the other.
	releases int
	isCut    bool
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

// A WorkerOption configures a [Worker]: a handler, see [Handle] and [Consume], or a setting.
type WorkerOption func(*Worker)

// Slots sets the number of tasks that the worker processes at the same time. Default: 8.
func Slots(slots int) WorkerOption { return func(w *Worker) { w.slots = slots } }

// Lease sets the time after which another worker gets a task if this one crashes. The worker extends the leases of running tasks. Default:
// 30 s.
func Lease(length time.Duration) WorkerOption { return func(w *Worker) { w.lease = length } }

// Grace sets how long running handlers may continue after the context of [Worker.Run] has ended. Then the worker cancels their contexts
// and waits 5 s more. Default: 25 s.
func Grace(longest time.Duration) WorkerOption { return func(w *Worker) { w.grace = longest } }

// Logger sets the logger for failed attempts, lost leases and outages. Default: [slog.Default].
func Logger(logger *slog.Logger) WorkerOption { return func(w *Worker) { w.log = logger } }

// Worker creates a worker with at least one handler:
//
//	worker := client.Worker(codeq.Handle("mail", send), codeq.Slots(32))
//
// It starts with [Worker.Run].
func (c *Client) Worker(options ...WorkerOption) *Worker {
	worker := &Worker{
		client: c, handlers: map[string]handler{}, slots: 8, lease: 30 * time.Second, grace: 25 * time.Second, log: slog.Default(),
		draining: make(chan struct{}), hurry: make(chan struct{}), done: make(chan struct{}),
	}
	for _, option := range options {
		option(worker)
	}
	return worker
}

// Run processes tasks until ctx ends or [Worker.Shutdown] is called. Then it claims no more tasks, waits for running handlers, reports
// their outcomes and returns nil. A worker runs once.
//
// Run returns an error if the worker cannot start, if the server refuses its claims, or if handlers did not return in time. The tasks of
// such handlers are released.
func (w *Worker) Run(ctx context.Context) error {
	if !w.begin() {
		return invalid("the worker was already started; create another one")
	}
	return w.run(ctx)
}

// begin returns whether this is the first start of the worker.
func (w *Worker) begin() bool {
	w.start.Lock()
	defer w.start.Unlock()
	isFirst := !w.isStarted
	w.isStarted = true
	return isFirst
}

func (w *Worker) run(ctx context.Context) error {
	defer close(w.done)
	switch {
	case w.fault != nil:
		return w.fault
	case len(w.handlers) == 0:
		return invalid("the worker has no handler; add one with codeq.Handle")
	case w.slots < 1:
		return invalid("invalid number of slots %d: expected at least 1", w.slots)
	case w.lease <= 0:
		return invalid("invalid lease %v: expected a positive length", w.lease)
	}
	w.free = make(chan struct{}, w.slots)
	for range w.slots {
		w.free <- struct{}{}
	}
	// Handlers and reports continue after ctx has ended, but keep its values.
	base, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	w.reports = make(chan *report, w.slots)
	for range reportCalls {
		go w.sendReports(base)
	}
	go w.keepLeases(base)

	claiming, stopClaims := context.WithCancel(ctx)
	defer stopClaims()
	refused := make(chan error, longestClaims)
	for range min((w.slots+claimTasks-1)/claimTasks, longestClaims) {
		go func() { refused <- w.claim(claiming, base) }()
	}
	var err error
	select {
	case <-ctx.Done():
	case <-w.draining:
	case err = <-refused:
	}
	w.drainOnce.Do(func() { close(w.draining) })
	stopClaims()
	if w.waitIdle(w.grace, w.hurry) {
		return err
	}
	w.leases.interrupt(ErrStopping)
	if w.waitIdle(stopTime, nil) {
		return err
	}
	left := w.leases.abandon()
	var releases sync.WaitGroup
	for _, task := range left {
		releases.Add(1)
		go func() {
			defer releases.Done()
			w.release(base, task, 0, lastReports)
		}()
	}
	releases.Wait()
	w.waitIdle(lastReports, nil)
	if len(left) > 0 {
		err = errors.Join(err, fmt.Errorf("codeq: %d handlers did not stop in time; their tasks are released", len(left)))
	}
	return err
}

// Shutdown stops the worker and waits until [Worker.Run] has returned. Running handlers may continue until ctx ends or the time of [Grace]
// is over. Then the worker cancels their contexts.
func (w *Worker) Shutdown(ctx context.Context) {
	isStarted := !w.begin()
	w.drainOnce.Do(func() { close(w.draining) })
	if !isStarted {
		return
	}
	select {
	case <-w.done:
		return
	case <-ctx.Done():
		w.hurryOnce.Do(func() { close(w.hurry) })
	}
	<-w.done
}

// queues returns the names of the queues, in alphabetical order.
func (w *Worker) queues() []string {
	var names []string
	for name := range w.handlers {
		names = append(names, name)
	}
	sort.Strings(names)
	return names
}

// Summary returns the number of tasks that the worker has processed so far.
func (w *Worker) Summary() Summary {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return w.summary
}

// count changes the summary.
func (w *Worker) count(change func(summary *Summary)) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	change(&w.summary)
}

// waitIdle waits until all slots are free. It returns false after longest, or when hurry is closed.
func (w *Worker) waitIdle(longest time.Duration, hurry <-chan struct{}) bool {
	timer := time.NewTimer(longest)
	defer timer.Stop()
	for taken := range w.slots {
		select {
		case <-w.free:
			continue
		default:
		}
		select {
		case <-w.free:
		case <-timer.C:
			w.giveBack(taken)
			return false
		case <-hurry:
			w.giveBack(taken)
			return false
		}
	}
	return true
}

func (w *Worker) giveBack(slots int) {
	for range slots {
		w.free <- struct{}{}
	}
}

// claim claims as many tasks as there are free slots, until ctx ends or the server refuses the claim.
func (w *Worker) claim(ctx, base context.Context) error {
	question := struct {
		Queues []string `json:"commands"`
		Lease  float64  `json:"leaseSeconds"`
		Wait   float64  `json:"waitSeconds"`
		Order  string   `json:"order,omitempty"`
		Count  int      `json:"count"`
	}{Queues: w.queues(), Lease: seconds(w.lease)}
	if len(question.Queues) > 1 {
		// No queue starves another one of the same priority.
		question.Order = "priority"
	}
	failures := 0
	for {
		question.Count = 0
		select {
		case <-w.free:
			question.Count++
		case <-ctx.Done():
			return nil
		}
	more:
		for question.Count < claimTasks {
			select {
			case <-w.free:
				question.Count++
			default:
				break more
			}
		}
		call := post(tasksPath+"/claim/batch", &question)
		call.repeatable, call.keepAnswer, call.retryFor, call.wait = false, true, claimRetry, claimWait
		call.isQuiet = true
		if failures > 0 {
			// Without a wait, the answer shows at once that the outage is over.
			call.wait = 0
		}
		question.Wait = seconds(call.wait)
		var claimed struct {
			Tasks []*Task `json:"tasks"`
		}
		_, err := w.client.do(ctx, call, &claimed)
		w.giveBack(question.Count - len(claimed.Tasks))
		for _, task := range claimed.Tasks {
			go w.process(base, task, time.Now())
		}
		var refusal *Error
		switch {
		case err == nil:
			failures = 0
			w.logOutage(nil)
		case ctx.Err() != nil:
			return nil
		case errors.As(err, &refusal) && refusal.isFinal() && refusal.Code != Unavailable:
			return err
		default:
			failures++
			// A single lost answer is no outage. The next attempt shows whether a server is available.
			if failures > 1 || !errors.Is(err, OutcomeUnknown) {
				w.logOutage(err)
			}
			sleep(ctx, pause(failures))
		}
	}
}

// logOutage logs when servers stop accepting claims, and when they accept them again.
func (w *Worker) logOutage(err error) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.isCut == (err != nil) {
		return
	}
	w.isCut = err != nil
	if err != nil {
		w.log.Warn("no server accepts claims", "error", err)
	} else {
		w.log.Info("a server accepts claims again")
	}
}

// process runs the handler of a task, reports the outcome and frees the slot.
func (w *Worker) process(base context.Context, task *Task, received time.Time) {
	defer w.giveBack(1)
	select {
	case <-w.draining:
		// The claim was answered while the worker stopped.
		w.release(base, task, 0, lastReports)
		return
	default:
	}
	ctx := context.WithValue(context.WithValue(base, taskKey{}, task), clientKey{}, w.client)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	held := w.leases.hold(task, received, cancel)
	value, err := w.call(ctx, task)
	if !w.leases.finish(held) {
		// Run has released the task already.
		return
	}
	defer w.leases.forget(held)
	outcome := outcomeOf(task, value, err, context.Cause(ctx))
	if outcome == nil {
		if later := new(release); errors.As(err, &later) && later.delay > 0 {
			w.release(base, task, later.delay, reportRetry)
			return
		}
		w.release(base, task, 0, reportRetry)
		w.rest(base)
		return
	}
	w.mutex.Lock()
	w.releases = 0
	w.mutex.Unlock()
	w.settle(task, outcome)
}

// call calls the handler and converts a panic to an error.
func (w *Worker) call(ctx context.Context, task *Task) (value any, err error) {
	handle := w.handlers[task.Queue]
	if handle == nil {
		return nil, ErrRelease
	}
	hasReturned := false
	defer func() {
		if hasReturned {
			return
		}
		// runtime.Goexit, for example from a failed test assertion, ends the handler without a panic value.
		cause := recover()
		w.log.Error("a handler panicked", "task", task.ID, "panic", cause, "stack", string(debug.Stack()))
		value, err = nil, fmt.Errorf("the handler panicked: %v", cause)
	}()
	value, err = handle(ctx, task)
	hasReturned = true
	return value, err
}

// outcomeOf converts the return values of a handler to the report for the server. It returns nil if the task is to be released. cause is
// the reason for which the context of the handler was cancelled.
func outcomeOf(task *Task, value any, err, cause error) *outcome {
	outcome := &outcome{TaskID: task.ID, LeaseToken: task.LeaseToken, Status: "FAILED"}
	if err == nil {
		result, fault := wrapResult(value)
		switch {
		case fault != nil:
			outcome.Error = "cannot write the result as JSON: " + fault.Error()
		case len(result) > resultBytes:
			// Servers refuse a request of this size before they read it.
			outcome.Error = fmt.Sprintf("%s: the result has %d bytes, the limit is %d", resultTooLarge, len(result), resultBytes)
		default:
			outcome.Status, outcome.Result = "COMPLETED", result
		}
		return outcome
	}
	var failure *failure
	isExplicit := errors.As(err, &failure)
	if errors.Is(err, ErrRelease) || !isExplicit && errors.Is(cause, ErrStopping) {
		return nil
	}
	outcome.Error = reason(err)
	outcome.Retryable = !isExplicit || !failure.isPermanent
	if isExplicit && outcome.Retryable {
		delay := seconds(failure.delay)
		outcome.Delay = &delay
	}
	return outcome
}

// rest keeps the slot of a released task for a pause that grows with each release, because the next claim may return the same task.
func (w *Worker) rest(base context.Context) {
	w.mutex.Lock()
	w.releases++
	length := pause(w.releases)
	w.mutex.Unlock()
	timer := time.NewTimer(length)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-w.draining:
	case <-base.Done():
	}
}

// release returns a task to its queue. Workers can claim it after delay.
func (w *Worker) release(base context.Context, task *Task, delay, longest time.Duration) {
	call := post(taskPath(task.ID, "/abandon"), map[string]any{"leaseToken": task.LeaseToken, "delaySeconds": seconds(delay)})
	call.retryFor, call.isQuiet = longest, true
	ctx, cancel := context.WithTimeout(base, longest)
	defer cancel()
	var answer struct {
		Status string `json:"status"`
	}
	_, err := w.client.do(ctx, call, &answer)
	switch {
	case err != nil:
		w.log.Warn("cannot release a task; it is repeated when its lease ends", "task", task.ID, "error", err)
		w.count(func(s *Summary) { s.Lost++ })
	case answer.Status == "cancelled":
		w.count(func(s *Summary) { s.Failed++ })
	default:
		w.count(func(s *Summary) { s.Released++ })
	}
}
