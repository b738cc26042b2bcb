package codeq

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// Concurrent calls of Create share requests. A call sends its own request at once while its lane has a free turn.
// Otherwise it waits, and the next free turn sends all waiting tasks in one request.
//
// The client sends a shared request only once. Each call that gets no task from it continues alone, with the same key
// and its own time limits.
//
// Create returns only when its task exists, so the tasks of an ordering key that one goroutine creates keep their order.

const (
	// laneTurns is the number of requests of a lane that run side by side.
	laneTurns = 4
	// longestTurn limits the time for which a slow or repeated request makes other calls wait.
	longestTurn = 10 * time.Millisecond
	// sharedBytes is the largest task that shares a request. A full request stays below nginx's default limit of 1 MiB.
	sharedBytes = 10_000
)

// A laneKey contains what the calls in one request must have in common.
type laneKey struct {
	trace Trace
	// ctx is nil unless code of the program sees the context of a request. That code may choose a token by its values.
	ctx context.Context
}

// lanes contains the lanes of a client that have a request under way.
type lanes struct {
	// mutex also guards each lane, and the fields request and callers of its calls and requests.
	mutex sync.Mutex
	busy  map[laneKey]*lane
}

// A lane contains the calls that can share a request.
type lane struct {
	key laneKey
	// turns is the number of turns in use. Calls wait only if it is laneTurns.
	turns   int
	waiting []*sharingCall
}

// A sharingCall is a call of Create that waits for a shared request, or for its answer.
type sharingCall struct {
	body encoded
	// request is nil while the call waits in its lane.
	request *sharedRequest
	// done is closed when task or the failure in attempt is set.
	done    chan struct{}
	task    *Task
	attempt earlierAttempt
}

type sharedRequest struct {
	// callers is the number of calls that still want the answer. The last one cancels the request.
	callers int
	cancel  context.CancelFunc
}

// laneKeyOf returns the lane for the calls with ctx, or false if they cannot share a request.
func (c *Client) laneKeyOf(ctx context.Context) (laneKey, bool) {
	_, isStandard := c.transport.(*http.Transport)
	if (c.transport == nil || isStandard) && !c.credentials.seesContext && httptrace.ContextClientTrace(ctx) == nil {
		return laneKey{trace: CurrentTrace(ctx)}, true
	}
	return laneKey{CurrentTrace(ctx), ctx}, reflect.ValueOf(ctx).Comparable()
}

// createConcurrently creates a task, in a shared request if its lane is busy.
func (c *Client) createConcurrently(ctx context.Context, item *creation) {
	key, canShare := c.laneKeyOf(ctx)
	if !canShare || len(item.body) > sharedBytes || ctx.Err() != nil {
		c.createAlone(ctx, item, earlierAttempt{})
		return
	}
	lane, call := c.lanes.enter(key, item.body)
	if call == nil {
		defer c.beginTurn(lane)()
		c.createAlone(ctx, item, earlierAttempt{})
		return
	}
	select {
	case <-call.done:
	case <-ctx.Done():
	}
	select {
	case <-call.done:
	default:
		item.err = c.lanes.leave(lane, call, ctx.Err())
		return
	}
	if call.task != nil {
		item.succeed(call.task)
	} else {
		c.createAlone(ctx, item, call.attempt)
	}
}

// enter takes a turn of a lane and returns no call, or adds a call to those that wait.
func (l *lanes) enter(key laneKey, body encoded) (*lane, *sharingCall) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	found := l.busy[key]
	if found == nil {
		found = &lane{key: key}
		l.busy[key] = found
	}
	if found.turns < laneTurns {
		found.turns++
		return found, nil
	}
	call := &sharingCall{body: body, done: make(chan struct{}), attempt: earlierAttempt{begun: time.Now()}}
	found.waiting = append(found.waiting, call)
	return found, call
}

// leave removes a call whose context has ended for reason, and returns the call's error.
func (l *lanes) leave(lane *lane, call *sharingCall, reason error) *Error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if call.request == nil {
		lane.waiting = slices.DeleteFunc(lane.waiting, func(other *sharingCall) bool { return other == call })
		return endedCall(reason, false)
	}
	if call.request.callers--; call.request.callers == 0 {
		call.request.cancel()
	}
	return endedCall(reason, true)
}

// beginTurn returns the function that ends a turn. The turn also ends after longestTurn.
func (c *Client) beginTurn(lane *lane) (end func()) {
	timer := time.AfterFunc(longestTurn, func() { c.passTurn(lane) })
	return func() {
		if timer.Stop() {
			c.passTurn(lane)
		}
	}
}

// passTurn gives a turn that has ended to the waiting calls, or frees it.
func (c *Client) passTurn(lane *lane) {
	c.lanes.mutex.Lock()
	defer c.lanes.mutex.Unlock()
	if len(lane.waiting) == 0 {
		if lane.turns--; lane.turns == 0 {
			delete(c.lanes.busy, lane.key)
		}
		return
	}
	count := min(len(lane.waiting), batchTasks)
	calls := slices.Clone(lane.waiting[:count])
	lane.waiting = slices.Delete(lane.waiting, 0, count)
	values := lane.key.ctx
	if values == nil {
		values = WithTrace(context.Background(), lane.key.trace)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(values))
	request := &sharedRequest{callers: count, cancel: cancel}
	for _, call := range calls {
		call.request = request
	}
	go func() {
		defer cancel()
		endTurn := c.beginTurn(lane)
		c.sendShared(ctx, calls)
		endTurn()
		for _, call := range calls {
			close(call.done)
		}
	}()
}

// sendShared sends the tasks of calls in one request, and sets the task or the attempt of each.
func (c *Client) sendShared(ctx context.Context, calls []*sharingCall) {
	bodies := make([]encoded, len(calls))
	for place, call := range calls {
		bodies[place] = call.body
	}
	request := creationOfMany(bodies)
	request.endsAtFailure = true
	var answers createdTasks
	answer, err := c.do(ctx, request, &answers)
	var whole *Error
	if !errors.As(err, &whole) {
		whole = answers.checkCount(len(calls))
	}
	for place, call := range calls {
		var failure Error
		if whole != nil {
			failure = *whole
		} else if call.task = answers.task(place, answer.maybeDone); call.task != nil {
			continue
		} else {
			failure = *answers.Results[place].err()
			_, failure.Field, _ = strings.Cut(failure.Field, "].")
		}
		call.attempt.maybeDone = answer.maybeDone || !failure.Definite
		// A final refusal may be about another task, and that of an item lacks details. A proxy may lack only the route
		// for several tasks. In these cases, the call's own request decides.
		if !failure.isFinal() && !failure.isLocal && failure.Status != http.StatusNotFound {
			call.attempt.failure = &failure
		}
	}
}
