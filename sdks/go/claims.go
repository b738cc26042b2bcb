package codeq

import (
	"context"
	"errors"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// claimTasks is the limit of tasks in a claim without a backlog. Workers therefore share a small burst of tasks.
	claimTasks = 10
	// largeClaimTasks and claimQueues are the server's default limits of tasks and queues in a claim.
	largeClaimTasks = 100
	claimQueues     = 100
	claimCalls      = 4
	// claimWait is short because a stopping worker waits for the answers to its claims. If it closed their connections,
	// it would lose the tasks in an answer that is under way, and they would stay leased.
	claimWait = 2 * time.Second
	// lastClaims is the time for which a stopping worker waits for these answers.
	lastClaims = claimWait + 3*time.Second
	// claimRetry limits the time for a claim at all servers before the worker logs an outage.
	claimRetry = 2 * time.Second
)

// A reliableTransport delivers every answer that the server has sent, also to a request that was cancelled. The server
// in memory has one, so its workers stop at once.
type reliableTransport interface{ DeliversEveryAnswer() }

// claims contains what the concurrent claims of a worker share.
type claims struct {
	// groups contains the names of the queues, as many in a group as one claim can name. Claims use them in turn.
	groups [][]string
	turn   atomic.Uint64
	header map[string]string
	// hasWorked says that a server has accepted a claim.
	hasWorked atomic.Bool
	// isCut says that the worker has logged an outage that has not ended yet.
	isCut atomic.Bool
	// warned contains the fields about which the worker has logged a warning of the server.
	warned sync.Map
}

type claimRequest struct {
	Queues   []string `json:"commands"`
	Lease    float64  `json:"leaseSeconds"`
	Wait     float64  `json:"waitSeconds"`
	Order    string   `json:"order,omitempty"`
	Count    int      `json:"count"`
	Instance string   `json:"instance,omitempty"`
}

// startClaims claims tasks until ctx ends. refused receives the error if the server refuses the claims, and ended is
// closed when no claim is under way any more. Handlers get the values of base.
func (w *Worker) startClaims(ctx, base context.Context) (refused <-chan error, ended <-chan struct{}) {
	for names := w.queues(); len(names) > 0; {
		length := min(len(names), claimQueues)
		w.claims.groups, names = append(w.claims.groups, names[:length]), names[length:]
	}
	w.claims.header = claimHeader(w.slots)
	patience := lastClaims
	if _, isReliable := w.client.transport.(reliableTransport); isReliable {
		patience = 0
	}
	answers, abort := context.WithCancel(base)
	context.AfterFunc(ctx, func() { time.AfterFunc(patience, abort) })
	errs, done := make(chan error, claimCalls), make(chan struct{})
	var calls sync.WaitGroup
	for range min((w.slots+claimTasks-1)/claimTasks, claimCalls) {
		calls.Go(func() {
			if err := w.claim(ctx, answers, base); err != nil {
				errs <- err
			}
		})
	}
	go func() {
		calls.Wait()
		close(done)
	}()
	return errs, done
}

// claim claims as many tasks as there are free slots, until ctx ends or the server refuses the claim. It waits for an
// answer until answers ends.
func (w *Worker) claim(ctx, answers, base context.Context) error {
	groups := len(w.claims.groups)
	// empty is the number of claims in a row that found no task.
	failures, empty, size := 0, 0, claimTasks
	for {
		count := w.takeSlots(ctx, size)
		if count == 0 {
			return nil
		}
		// Without a wait, the answer shows at once that an outage is over, or that another group may have tasks.
		var wait time.Duration
		if failures == 0 && empty >= groups-1 && w.claims.hasWorked.Load() {
			wait = max(claimWait/time.Duration(groups), 10*time.Millisecond)
		}
		tasks, err := w.claimOnce(ctx, answers, count, wait)
		size = nextSize(count, len(tasks))
		w.giveBack(count - len(tasks))
		for _, task := range tasks {
			go w.process(base, task, time.Now())
		}
		if empty++; len(tasks) > 0 {
			empty = 0
		}
		switch {
		case err == nil:
			failures = 0
			w.claims.hasWorked.Store(true)
			if w.claims.isCut.CompareAndSwap(true, false) {
				w.log.Info("a server accepts claims again")
			}
		case ctx.Err() != nil:
			return nil
		case w.isRefusal(err):
			return err
		default:
			failures++
			// A single lost answer is no outage. The next attempt shows whether a server is available.
			if (failures > 1 || !errors.Is(err, OutcomeUnknown)) && w.claims.isCut.CompareAndSwap(false, true) {
				w.log.Error("no server accepts claims", "error", err)
			}
			sleep(ctx, w.claimPause(err, failures))
		}
	}
}

// nextSize returns the number of slots that the next claim may take. Claims grow while they return full.
func nextSize(count, received int) int {
	if received == count {
		received *= 2
	}
	return max(claimTasks, min(received, largeClaimTasks))
}

// claimPause returns the pause after a number of failed claims. The call has already repeated a claim that was not sent.
func (w *Worker) claimPause(err error, failures int) time.Duration {
	var failure *Error
	if errors.As(err, &failure) && failure.isUnknown() {
		return pauseAfterLoss(failures, len(w.client.endpoints), failure.retryAfter)
	}
	return pause(failures)
}

// isRefusal reports whether an error of a claim ends the worker. A token that was never good is a mistake in the
// settings, even if it can be renewed.
func (w *Worker) isRefusal(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && (failure.isFinal() || failure.Status == http.StatusUnauthorized && !w.claims.hasWorked.Load())
}

// takeSlots waits for a free slot, and takes up to size. It returns 0 if ctx ends.
func (w *Worker) takeSlots(ctx context.Context, size int) int {
	select {
	case <-w.free:
	case <-ctx.Done():
		return 0
	}
	// Handlers that are about to return free their slots for this claim.
	runtime.Gosched()
	for count := 1; count < size; count++ {
		select {
		case <-w.free:
		default:
			return count
		}
	}
	return size
}

func (w *Worker) claimOnce(ctx, answers context.Context, count int, wait time.Duration) ([]*Task, error) {
	queues := w.claims.groups[w.claims.turn.Add(1)%uint64(len(w.claims.groups))]
	request := claimRequest{Queues: queues, Lease: seconds(w.lease), Wait: seconds(wait), Count: count, Instance: w.instance}
	if len(queues) > 1 {
		// No queue starves another one of the same priority.
		request.Order = "priority"
	}
	call := post(tasksPath+"/claim/batch", &request)
	call.repeatable, call.ofWorker, call.retryFor, call.wait, call.answerUntil = false, true, claimRetry, wait, answers
	call.header = w.claims.header
	var claimed struct {
		Tasks    []*Task   `json:"tasks"`
		Warnings []Warning `json:"warnings"`
	}
	if _, err := w.client.do(ctx, call, &claimed); err != nil {
		return nil, err
	}
	for _, warning := range claimed.Warnings {
		if _, isKnown := w.claims.warned.LoadOrStore(warning.Field, true); !isKnown {
			w.log.Warn("the server has changed a claim", "field", warning.Field, "detail", warning.Detail)
		}
	}
	return claimed.Tasks, nil
}
