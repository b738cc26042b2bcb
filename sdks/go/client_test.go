package codeq_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
)

func TestBadInput(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	good := codeq.New(codeq.Endpoints(server.URL))
	for name, create := range map[string]func() (*codeq.Task, error){
		"endpoint": func() (*codeq.Task, error) {
			return codeq.New(codeq.Endpoints("ftp://a")).Create(context.Background(), "a", 1)
		},
		"no endpoint": func() (*codeq.Task, error) { return codeq.New(codeq.Endpoints()).Create(context.Background(), "a", 1) },
		"token": func() (*codeq.Task, error) {
			return codeq.New(codeq.Endpoints(server.URL), codeq.Token("a\nb")).Create(context.Background(), "a", 1)
		},
		"payload":  func() (*codeq.Task, error) { return good.Create(context.Background(), "a", func() {}) },
		"priority": func() (*codeq.Task, error) { return good.Create(context.Background(), "a", 1, codeq.Priority(10)) },
	} {
		_, err := create()
		var failure *codeq.Error
		if !errors.As(err, &failure) || failure.Code != codeq.InvalidArgument || !failure.Definite {
			t.Errorf("%s: expected an invalid argument, found %v", name, err)
		}
	}
}

// TestLostAnswer checks that the client repeats a create with the same idempotency key after a lost answer.
func TestLostAnswer(t *testing.T) {
	var calls atomic.Int32
	bodies := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		bodies <- string(body)
		if calls.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
		writer.Header().Set("Idempotency-Replayed", "true")
		_, _ = io.WriteString(writer, `{"id":"x"}`)
	}))
	defer server.Close()
	task, err := codeq.New(codeq.Endpoints(server.URL)).Create(context.Background(), "mail", "<&>")
	if err != nil || task.ID != "x" || task.Replayed {
		t.Errorf("expected a new task, found %v, %v", task, err)
	}
	if first, second := <-bodies, <-bodies; first != second {
		t.Errorf("the repeated request differs: %s, %s", first, second)
	}
}

// TestTaskOptions checks that the server gets the options of a task in its format.
func TestTaskOptions(t *testing.T) {
	bodies := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		bodies <- string(body)
		_, _ = io.WriteString(writer, `{"id":"x","labels":{"customer":"7"},"expiresAt":"2030-01-01T00:00:00Z"}`)
	}))
	defer server.Close()
	expiry := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	task, err := codeq.New(codeq.Endpoints(server.URL)).Create(context.Background(), "mail", 1, codeq.Key("k"),
		codeq.KeyMode(codeq.UntilEnded), codeq.OrderingKey("order-7"), codeq.FairnessKey("acme"), codeq.ExpiresIn(time.Hour),
		codeq.Retry(codeq.Backoff{Policy: "fixed", Base: 1500 * time.Millisecond}), codeq.AttemptTimeout(time.Minute),
		codeq.ExpiresAt(expiry), codeq.Label("customer", "7"))
	if err != nil || task.Labels["customer"] != "7" || !task.ExpiresAt.Equal(expiry) {
		t.Errorf("expected a task with a label and an expiry, found %+v, %v", task, err)
	}
	expected := `{"command":"mail","payload":1,"idempotencyKey":"k","idempotencyMode":"untilEnded","orderingKey":"order-7",` +
		`"fairnessKey":"acme","retry":{"policy":"fixed","baseSeconds":1.5},"expiresInSeconds":3600,"expiresAt":"2030-01-01T00:00:00Z",` +
		`"attemptTimeoutSeconds":60,"labels":{"customer":"7"}}`
	if body := <-bodies; body != expected {
		t.Errorf("expected %s, found %s", expected, body)
	}
}

func TestTimeout(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
	defer server.Close()
	defer close(release)
	ctx, cancel := context.WithTimeout(context.Background(), limit(50*time.Millisecond))
	defer cancel()
	_, err := codeq.New(codeq.Endpoints(server.URL)).Create(ctx, "mail", 1)
	if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, codeq.OutcomeUnknown) {
		t.Errorf("expected an unknown outcome after the deadline, found %v", err)
	}
}

// TestWaitAfterRestart checks that the time for which a server held a request does not count as time for retries.
func TestWaitAfterRestart(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, _ *http.Request) {
		if calls.Add(1) == 1 {
			time.Sleep(limit(600 * time.Millisecond))
			panic(http.ErrAbortHandler)
		}
		_, _ = io.WriteString(writer, `{"task":{"id":"x","state":"COMPLETED"},"result":{"status":"COMPLETED","result":{"value":[7]}}}`)
	}))
	defer server.Close()
	client := codeq.New(codeq.Endpoints(server.URL), codeq.RetryFor(limit(500*time.Millisecond)))
	if numbers, err := codeq.Await[[]int](context.Background(), client, "x"); err != nil || len(numbers) != 1 || numbers[0] != 7 {
		t.Errorf("expected [7], found %v, %v", numbers, err)
	}
}
