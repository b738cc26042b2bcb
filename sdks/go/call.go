package codeq

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"time"
)

const (
	// answerTimeout is longer than a server takes to report an unknown outcome.
	answerTimeout = 15 * time.Second
	// shortestTimeout is the time for an answer when the time for retries is almost over.
	shortestTimeout = time.Second
	firstPause      = 50 * time.Millisecond
	longestPause    = 2 * time.Second
	// silentTime is the time for which a call is repeated before the client logs the reason.
	silentTime = time.Second
	// eachOnce is the time for retries of a call that tries each server once.
	eachOnce time.Duration = -1
)

// A call is one request with its retry policy.
type call struct {
	method, path string
	body         any
	// repeatable says that the call may be repeated after a lost answer.
	repeatable bool
	// wait is the time that the server may hold the request, in addition to the answer timeout.
	wait time.Duration
	// timeout limits the time for each answer. 0 uses answerTimeout.
	timeout time.Duration
	// retryFor limits the time for all attempts. 0 uses the client's limit; see also eachOnce.
	retryFor time.Duration
	// ofWorker says that the caller logs outages itself, and outlasts faults that would end the call of a producer.
	ofWorker bool
	// endsWithoutCapacity says that the caller repeats the call if the server lacks capacity.
	endsWithoutCapacity bool
	// endsAtFailure says that the call has only one attempt.
	endsAtFailure bool
	// earlier is the shared request that was the first attempt of the call. It is usually the zero value.
	earlier earlierAttempt
	// answerUntil replaces the context of the call while a request is under way. It can be nil.
	answerUntil context.Context
	header      map[string]string
}

// An earlierAttempt describes a shared request that has not settled one of its calls.
type earlierAttempt struct {
	// begun is the start of the call.
	begun     time.Time
	maybeDone bool
	// failure is nil if it says nothing about a request of the call alone.
	failure *Error
}

// within limits the time for a call. A server that does not answer leaves time to ask another one.
func (c call) within(longest time.Duration) call {
	c.timeout, c.retryFor = min(max(longest, 100*time.Millisecond), answerTimeout), max(longest, time.Millisecond)
	c.ofWorker = true
	return c
}

// An answer describes how the client got an answer.
type answer struct {
	replayed bool
	// maybeDone says that an earlier attempt of the call may have had an effect.
	maybeDone bool
}

// do sends a request until a server answers, the error is final or the time is over, and parses the answer into result.
func (c *Client) do(ctx context.Context, call call, result any) (answer, error) {
	ctx, endCall, fault := c.beginCall(ctx)
	if fault != nil && call.earlier.maybeDone {
		// Close has ended the shared request.
		return answer{maybeDone: true}, endedCall(context.Canceled, true)
	} else if fault != nil {
		return answer{}, fault
	}
	defer endCall()
	body, isEncoded := call.body.(encoded)
	if call.body != nil && !isEncoded {
		var err error
		if body, err = marshal(call.body); err != nil {
			return answer{}, invalid("cannot write the request as JSON: %w", err)
		}
	}
	retryFor := call.retryFor
	if retryFor == 0 {
		retryFor = c.retryFor
	}
	begun := cmp.Or(call.earlier.begun, time.Now())
	end := begun.Add(retryFor)
	deadline, isLimited := ctx.Deadline()
	timeout := func() time.Duration {
		if !call.ofWorker && c.retryFor > 0 {
			return min(max(time.Until(end), shortestTimeout), answerTimeout)
		}
		return cmp.Or(call.timeout, answerTimeout)
	}
	maybeDone := call.earlier.maybeDone
	var said *Error
	for tries := 1; ; tries++ {
		if err := ctx.Err(); err != nil && tries == 1 {
			return answer{maybeDone: maybeDone}, endedCall(err, maybeDone)
		}
		var found answer
		var place int
		var failure *Error
		sent := time.Now()
		if tries == 1 && call.earlier.failure != nil {
			failure = call.earlier.failure
		} else if place, failure = c.choose(ctx, timeout()); failure == nil {
			sent, call.timeout = time.Now(), timeout()
			exchange := c.links[place].begin()
			found, failure = c.attempt(ctx, exchange, &call, body, result)
			maybeDone = maybeDone || exchange.isResent
			c.noteResult(ctx, place, failure)
		} else {
			// The probes have tried each server.
			tries = max(tries, len(c.endpoints))
		}
		if failure == nil {
			if c.isCut.Load() {
				c.isCut.Store(false)
			}
			found.maybeDone = maybeDone
			return found, nil
		}
		if failure.isFinal() || call.endsAtFailure || call.endsWithoutCapacity && failure.lacksCapacity() {
			return answer{maybeDone: maybeDone}, failure
		}
		// The time for which the server held the request does not count.
		end = end.Add(min(time.Since(sent), call.wait))
		maybeDone = maybeDone || !failure.Definite
		if failure.Status != 0 && failure.Definite {
			said = failure
		}
		// Each server gets one attempt at once, and a renewed token another one.
		hasOtherWay := tries < len(c.endpoints) && !failure.isAboutAll() || tries == 1 && failure.Status == http.StatusUnauthorized
		isOver := ctx.Err() != nil || failure.isLocal && !call.ofWorker && !hasOtherWay
		wait := max(failure.retryAfter, pause(tries-len(c.endpoints)+1))
		if hasOtherWay {
			wait = 0
		} else if failure.isLoss() && time.Now().Before(end) {
			wait = pauseAfterLoss(tries, len(c.endpoints), failure.retryAfter)
		}
		next := time.Now().Add(wait)
		isOver = isOver || maybeDone && !call.repeatable ||
			wait > 0 && (next.After(end) || isLimited && next.After(deadline))
		if !isOver && !call.ofWorker && time.Since(begun) > silentTime && c.isCut.CompareAndSwap(false, true) {
			slog.Warn("a call failed and is repeated", "for", retryFor, "error", failure)
		}
		if !isOver {
			isOver = !sleep(ctx, wait)
		}
		if !isOver {
			continue
		}
		switch {
		case maybeDone && failure.Code != OutcomeUnknown:
			text := "an earlier attempt may have taken effect; the last one failed: " + failure.Message
			failure = &Error{Code: OutcomeUnknown, Message: text, cause: failure}
		case !maybeDone && said != nil:
			failure = said
		}
		return answer{maybeDone: maybeDone}, failure
	}
}

// endedCall returns the error of a call whose context has ended for reason.
func endedCall(reason error, maybeDone bool) *Error {
	if maybeDone {
		return &Error{Code: OutcomeUnknown, Message: "the request may have taken effect: " + reason.Error(), cause: reason}
	}
	return &Error{Code: Unavailable, Message: "the request was not sent: " + reason.Error(), Definite: true, cause: reason}
}

// pause returns the pause after a number of failed attempts. It doubles with each attempt, and a random part spreads
// the clients.
func pause(tries int) time.Duration {
	whole := min(firstPause<<min(max(tries-1, 0), 10), longestPause)
	return whole - time.Duration(rand.Int64N(int64(whole)/2+1))
}

// pauseAfterLoss returns the pause after a number of failed connections or unknown outcomes. The first atOnce ones have
// none, because a node holds a request while the cluster elects a leader.
func pauseAfterLoss(losses, atOnce int, named time.Duration) time.Duration {
	if losses <= atOnce {
		return 0
	}
	return max(pause(losses-atOnce), named)
}

// itemPause returns the pause before an item of a batch is sent again, after a number of failed attempts.
func itemPause(failure *Error, tries int) time.Duration {
	if failure.isUnknown() {
		return pauseAfterLoss(tries, 1, failure.retryAfter)
	}
	return max(pause(tries), failure.retryAfter)
}

// sleep waits. It returns false if ctx ended before.
func sleep(ctx context.Context, length time.Duration) bool {
	if length <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(length)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func get(path string) call { return call{method: http.MethodGet, path: path, repeatable: true} }

func post(path string, body any) call { return write(http.MethodPost, path, body) }

func write(method, path string, body any) call {
	// With redirect=false, a node forwards the request instead of redirecting the client.
	return call{method: method, path: path + "?redirect=false", body: body, repeatable: true}
}

// once returns a call that the client does not repeat after a lost answer.
func (c call) once() call {
	c.repeatable = false
	return c
}

// fetch sends a call and returns its answer as a T.
func fetch[T any](ctx context.Context, client *Client, call call) (*T, error) {
	result := new(T)
	if answer, err := client.do(ctx, call, result); err != nil {
		if failure := new(Error); answer.maybeDone && call.method != http.MethodGet && errors.As(err, &failure) {
			return nil, failure.indefinite()
		}
		return nil, err
	}
	return result, nil
}
