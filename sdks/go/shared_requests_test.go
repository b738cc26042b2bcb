package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
)

// A started call is a call of Create in another goroutine. It returns its outcome.
type started func() (*codeq.Task, error)

func startCreate(ctx context.Context, client *codeq.Client, queue string, payload any, options ...codeq.TaskOption) started {
	var task *codeq.Task
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		task, err = client.Create(ctx, queue, payload, options...)
	}()
	return func() (*codeq.Task, error) {
		<-done
		return task, err
	}
}

// together lets the calls that start returns share one request. They must have the lane of ctx.
func together(ctx context.Context, client *codeq.Client, start func() []started) []started {
	waiting, send := codeq.HoldTurns(ctx, client)
	calls := start()
	until(func() bool { return waiting() == len(calls) })
	send()
	return calls
}

// numbered starts calls in the queue "a" whose payloads are their indexes.
func numbered(ctx context.Context, client *codeq.Client, count int) []started {
	return together(ctx, client, func() (calls []started) {
		for number := range count {
			calls = append(calls, startCreate(ctx, client, "a", number))
		}
		return calls
	})
}

func isShared(request *http.Request) bool { return strings.HasSuffix(request.URL.Path, "/batch") }

func errorOf(call started) *codeq.Error {
	failure := new(codeq.Error)
	_, err := call()
	errors.As(err, &failure)
	return failure
}

func TestConcurrentCallsShareRequestsAndATrace(t *testing.T) {
	var requests atomic.Int32
	_, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, _ string, pass func()) {
		requests.Add(1)
		pass()
	})
	for number, call := range numbered(codeq.WithTrace(context.Background(), codeq.Trace{Parent: "p"}), client, 150) {
		task := must(call())
		expect(t, "payload and trace", string(task.Payload)+task.TraceParent, fmt.Sprint(number, "p"))
	}
	expect(t, "requests", requests.Load(), 2)
}

func TestSharingCallsKeepTheirOwnResults(t *testing.T) {
	client, queue := realServer(t)
	ctx, unique := context.Background(), []codeq.TaskOption{codeq.Key(queue), codeq.KeyMode(codeq.UntilEnded)}
	must(client.SetPolicy(ctx, queue, codeq.Policy{MaxAttempts: 8}))
	expect(t, "payload of a single call", string(mustCreate(t, client, queue, nil, unique...).Payload), "null")
	calls := together(ctx, client, func() []started {
		return []started{
			startCreate(ctx, client, queue, "<new>"), startCreate(ctx, client, queue, "discarded", unique...),
			startCreate(ctx, client, queue, 1, codeq.MaxAttempts(9)), startCreate(ctx, client, "no spaces", 1),
		}
	})
	created, replayed, changed, refusal := must(calls[0]()), must(calls[1]()), must(calls[2]()), errorOf(calls[3])
	expect(t, "new task", fmt.Sprint(string(created.Payload), created.Replayed, created.Warnings), `"<new>"false []`)
	expect(t, "earlier task", fmt.Sprint(string(replayed.Payload), replayed.Replayed), "nulltrue")
	expect(t, "warning", changed.Warnings[0].Field, "maxAttempts")
	expect(t, "refusal", fmt.Sprint(refusal.Code, refusal.Field, refusal.Definite, refusal.RequestID != ""), "invalid_commandcommandtrue true")
}

func TestSharingCallsOutlastAFailedRequest(t *testing.T) {
	for name, fail := range map[string]func(writer http.ResponseWriter, pass func()){
		"too large": func(writer http.ResponseWriter, _ func()) { writer.WriteHeader(http.StatusRequestEntityTooLarge) },
		"forbidden": func(writer http.ResponseWriter, _ func()) { writer.WriteHeader(http.StatusForbidden) },
		"lost": func(_ http.ResponseWriter, pass func()) {
			pass()
			panic(http.ErrAbortHandler)
		},
	} {
		server, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
			if isShared(request) {
				fail(writer, pass)
			} else {
				pass()
			}
		})
		for number, call := range numbered(context.Background(), client, 3) {
			task := must(call())
			expect(t, name, fmt.Sprint(string(task.Payload), task.Replayed), fmt.Sprint(number, "false"))
		}
		expect(t, name, len(server.Tasks("a")), 3)
	}
}

func TestAProxyWithoutTheRouteCostsNoAttempt(t *testing.T) {
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
		if isShared(request) {
			http.NotFound(writer, request)
		} else {
			pass()
		}
	}, codeq.RetryFor(0))
	for _, call := range numbered(context.Background(), client, 2) {
		must(call())
	}
}

func TestCloseLeavesTheOutcomeOfASharedRequestUnknown(t *testing.T) {
	arrived := make(chan struct{})
	_, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, _ string, _ func()) {
		close(arrived)
		<-request.Context().Done()
	})
	calls := numbered(context.Background(), client, 2)
	<-arrived
	client.Close()
	for _, call := range calls {
		expect(t, "code", errorOf(call).Code, codeq.OutcomeUnknown)
	}
}

// TestManyCallsCreateEachTaskOnce lets the lane choose its requests, and loses every fifth answer.
func TestManyCallsCreateEachTaskOnce(t *testing.T) {
	var requests atomic.Int32
	server, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, _ string, pass func()) {
		if pass(); requests.Add(1)%5 == 0 {
			panic(http.ErrAbortHandler)
		}
	}, codeq.RetryFor(time.Hour))
	var calls []started
	for number := range 300 {
		calls = append(calls, startCreate(context.Background(), client, "a", number))
	}
	payloads := map[string]string{}
	for number, call := range calls {
		payloads[must(call()).ID] = fmt.Sprint(number)
	}
	expect(t, "tasks", fmt.Sprint(len(payloads), len(server.Tasks("a"))), "300 300")
	for _, task := range server.Tasks("a") {
		expect(t, "payload", string(task.Payload), payloads[task.ID])
	}
}

func TestASharedRequestCountsAsAnAttempt(t *testing.T) {
	var requests atomic.Int32
	_, client := intercepted(t, func(http.ResponseWriter, *http.Request, string, func()) {
		requests.Add(1)
		panic(http.ErrAbortHandler)
	}, codeq.RetryFor(0))
	for _, call := range numbered(context.Background(), client, 3) {
		expect(t, "code", errorOf(call).Code, codeq.OutcomeUnknown)
	}
	expect(t, "requests", requests.Load(), 1)
}

func TestARefusalAfterALostSharedAnswerIsNotDefinite(t *testing.T) {
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, _ func()) {
		if isShared(request) {
			panic(http.ErrAbortHandler)
		}
		writer.WriteHeader(http.StatusForbidden)
		io.WriteString(writer, `{"code":"forbidden","definite":true}`)
	})
	refusal := errorOf(numbered(context.Background(), client, 1)[0])
	expect(t, "refusal", fmt.Sprint(refusal.Code, refusal.Definite), "forbiddenfalse")
}

func TestACancelledCallLeavesItsRequest(t *testing.T) {
	arrived, answer := make(chan struct{}), make(chan struct{})
	server, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, _ string, pass func()) {
		close(arrived)
		<-answer
		pass()
	})
	ctx := context.Background()
	early, cancelEarly := context.WithCancel(ctx)
	late, cancelLate := context.WithCancel(ctx)
	waiting, send := codeq.HoldTurns(ctx, client)
	unsent, sent, other := startCreate(early, client, "a", 1), startCreate(late, client, "a", 2), startCreate(ctx, client, "a", 3)
	until(func() bool { return waiting() == 3 })
	cancelEarly()
	expect(t, "before the request", errorOf(unsent).Code, codeq.Unavailable)
	send()
	<-arrived
	cancelLate()
	expect(t, "during the request", errorOf(sent).Code, codeq.OutcomeUnknown)
	expect(t, "causes", errors.Is(errorOf(unsent), context.Canceled) && errors.Is(errorOf(sent), context.Canceled), true)
	close(answer)
	expect(t, "the other call", string(must(other()).Payload), "3")
	expect(t, "tasks", len(server.Tasks("a")), 2)
}

func TestTheLastCallCancelsASharedRequest(t *testing.T) {
	arrived, ended := make(chan struct{}), make(chan struct{})
	_, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, _ string, _ func()) {
		close(arrived)
		<-request.Context().Done()
		close(ended)
	})
	ctx, cancel := context.WithCancel(context.Background())
	numbered(ctx, client, 2)
	<-arrived
	cancel()
	<-ended
}

func TestSlowRequestsHoldNoOtherCall(t *testing.T) {
	var held atomic.Int32
	answer := make(chan struct{})
	_, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, body string, pass func()) {
		if strings.Contains(body, "slow") {
			held.Add(1)
			<-answer
		}
		pass()
	}, codeq.RetryFor(time.Hour))
	var slow []started
	for count := range int32(8) {
		slow = append(slow, startCreate(context.Background(), client, "a", "slow"))
		until(func() bool { return held.Load() > count })
	}
	mustCreate(t, client, "a", "fast")
	close(answer)
	for _, call := range slow {
		must(call())
	}
}

type tenantKey struct{}

// TestCallsThatShareNoRequest holds the lane of one context. A call that entered it would never return.
func TestCallsThatShareNoRequest(t *testing.T) {
	ctx := context.WithValue(context.Background(), tenantKey{}, "first")
	pass := func(_ http.ResponseWriter, _ *http.Request, _ string, pass func()) { pass() }
	_, client := intercepted(t, pass)
	codeq.HoldTurns(ctx, client)
	must(client.Create(ctx, "a", strings.Repeat("x", 20_000)))
	must(client.Create(codeq.WithTrace(ctx, codeq.Trace{Parent: "p"}), "a", 1))

	source := codeq.TokenSource(func(ctx context.Context) (string, error) { return ctx.Value(tenantKey{}).(string), nil })
	for _, option := range []codeq.ClientOption{source, codeq.Transport(struct{ http.RoundTripper }{http.DefaultTransport})} {
		_, client := intercepted(t, pass, option)
		must(numbered(ctx, client, 1)[0]())
		codeq.HoldTurns(ctx, client)
		must(client.Create(context.WithValue(ctx, tenantKey{}, "second"), "a", 1))
		must(client.Create(struct {
			context.Context
			incomparable []int
		}{Context: ctx}, "a", 1))
	}
}
