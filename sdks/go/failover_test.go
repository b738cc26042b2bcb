package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
)

// These answers name a pause of an hour, so a client that pauses gives up or stands still.
const (
	unknownOutcome = `{"code":"outcome_unknown","status":504,"definite":false,"retryAfterMs":3600000}`
	overloaded     = `{"code":"overloaded","status":503,"definite":true,"retryAfterMs":3600000}`
)

// answerItems answers each of count items of a batch with a problem.
func answerItems(writer http.ResponseWriter, problem string, count int) {
	fmt.Fprintf(writer, `{"results":[%s]}`, strings.Repeat(","+problem, count)[1:])
}

func TestAttemptsBeforeTheFirstPause(t *testing.T) {
	for _, each := range []struct {
		servers, status int
		problem         string
		retryFor        time.Duration
		expected        string
	}{
		{1, 504, unknownOutcome, time.Minute, "[0 0]"},
		{3, 504, unknownOutcome, time.Minute, "[0 1 2 0]"},
		{3, 504, unknownOutcome, 0, "[0 1 2]"},
		{1, 503, overloaded, time.Minute, "[0]"},
	} {
		var urls []string
		var asked []int
		var mutex sync.Mutex
		for place := range each.servers {
			server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
				if request.URL.Path == "/healthz" {
					return
				}
				mutex.Lock()
				defer mutex.Unlock()
				asked = append(asked, place)
				http.Error(writer, each.problem, each.status)
			}))
			t.Cleanup(server.Close)
			urls = append(urls, server.URL)
		}
		_, err := codeq.New(codeq.Endpoints(urls...), codeq.RetryFor(each.retryFor)).Create(context.Background(), "a", nil)
		expect(t, "the call fails", err != nil, true)
		mutex.Lock()
		// A stall of a probe can change the order.
		expect(t, "attempts", len(asked), len(strings.Fields(each.expected)))
		expectTimely(t, fmt.Sprint("servers ", asked), fmt.Sprint(asked) == each.expected)
		mutex.Unlock()
	}
}

func TestUnknownItemsAreRepeatedAtOnceOneTime(t *testing.T) {
	var requests atomic.Int32
	_, client := intercepted(t, func(writer http.ResponseWriter, _ *http.Request, _ string, _ func()) {
		requests.Add(1)
		answerItems(writer, unknownOutcome, 1)
	})
	_, err := client.CreateMany(context.Background(), []codeq.NewTask{{Queue: "a"}})
	expect(t, "outcome unknown", errors.Is(err, codeq.OutcomeUnknown), true)
	expect(t, "requests", requests.Load(), 2)
}

func TestWorkerRepeatsUnknownOutcomesAtOnce(t *testing.T) {
	t.Parallel()
	var claims, reports atomic.Int32
	var hasLostExtension atomic.Bool
	repeated, end := make(chan int, 100), make(chan struct{})
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, body string, pass func()) {
		switch path, count := request.URL.Path, strings.Count(body, "taskId"); {
		case strings.Contains(path, "claim") && claims.Add(1) == 1:
			http.Error(writer, unknownOutcome, http.StatusGatewayTimeout)
		case strings.Contains(path, "results") && reports.Add(1) == 1:
			answerItems(writer, unknownOutcome, count)
		case !strings.Contains(path, "heartbeat"):
			pass()
		case hasLostExtension.Load():
			repeated <- count
			pass()
		case count == 2:
			hasLostExtension.Store(true)
			fmt.Fprintf(writer, `{"results":[%s,%s]}`, unknownOutcome, overloaded)
		default:
			answerItems(writer, overloaded, count)
		}
	})
	tasks := must(client.CreateMany(context.Background(), []codeq.NewTask{{Queue: "a"}, {Queue: "a"}}))
	start(t, client, codeq.Slots(2), codeq.Lease(limit(6*time.Second)), codeq.Consume("a", func(context.Context, any) error {
		<-end
		return nil
	}))
	// The next check of the leases would ask for both again.
	expect(t, "repeated extensions", <-repeated, 1)
	close(end)
	for _, task := range tasks {
		expect(t, "attempts", must(client.Wait(context.Background(), task.ID)).Attempt, 1)
	}
}

func TestCutStreamContinuesAtOnce(t *testing.T) {
	t.Parallel()
	var connections atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		if request.URL.Path == "/healthz" {
			return
		}
		switch number := connections.Add(1); {
		case number == 101:
			fmt.Fprint(writer, "event: gap\ndata: {}\n\n")
		case number > 1:
			http.Error(writer, unknownOutcome, http.StatusGatewayTimeout)
		}
	}))
	defer server.Close()
	// A pause for each of these servers would outlast the context.
	client := codeq.New(codeq.Endpoints(strings.Fields(strings.Repeat(server.URL+" ", 100))...))
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	received := errors.New("received")
	expect(t, "end", client.Events(ctx, codeq.EventFilter{}, func(codeq.Event) error { return received }), received)
}
