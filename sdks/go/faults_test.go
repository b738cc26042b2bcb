package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

// A logRecorder sends the messages of the level Error to its channel, if it has one.
type logRecorder struct{ errors chan string }

func (*logRecorder) Enabled(_ context.Context, level slog.Level) bool {
	return level == slog.LevelError
}
func (r *logRecorder) WithAttrs([]slog.Attr) slog.Handler { return r }
func (r *logRecorder) WithGroup(string) slog.Handler      { return r }

func (r *logRecorder) Handle(_ context.Context, record slog.Record) error {
	select {
	case r.errors <- record.Message:
	default:
	}
	return nil
}

type paperError struct{ tray int }

func (e *paperError) Error() string { return fmt.Sprint("no paper in tray ", e.tray) }

type unwritable struct{}

func (unwritable) MarshalJSON() ([]byte, error) { panic("cannot write") }

func TestHandlersCannotEndTheWorker(t *testing.T) {
	server, log := codeqtest.NewServer(), &logRecorder{make(chan string, 10)}
	faults := map[string]func() (any, error){
		"a nil *codeq_test.paperError": func() (any, error) { return nil, (*paperError)(nil) },
		"cannot write":                 func() (any, error) { return unwritable{}, nil },
		"ended its goroutine": func() (any, error) {
			runtime.Goexit()
			return nil, nil
		},
	}
	server.Start(t, codeq.Slots(1), codeq.Logger(slog.New(log)),
		codeq.Handle("a", func(_ context.Context, name string) (any, error) { return faults[name]() }))
	for name := range faults {
		task := must(server.Client().Wait(context.Background(), mustCreate(t, server.Client(), "a", name, codeq.MaxAttempts(1)).ID))
		if task.State != codeq.Dead || !strings.Contains(task.Error, name) {
			t.Errorf("expected a dead letter with the error %q, found %+v", name, task)
		}
		expect(t, "log", <-log.errors, "an attempt failed")
	}
}

func TestAttemptTimeoutIsADeadline(t *testing.T) {
	t.Parallel()
	server := codeqtest.NewServer()
	server.Start(t, codeq.Consume("a", func(ctx context.Context, _ any) error {
		<-ctx.Done()
		expect(t, "error", ctx.Err(), context.DeadlineExceeded)
		expect(t, "cause", context.Cause(ctx), codeq.ErrTimeout)
		return ctx.Err()
	}))
	task := mustCreate(t, server.Client(), "a", nil, codeq.AttemptTimeout(limit(time.Second)), codeq.MaxAttempts(1))
	text := must(server.Client().Wait(context.Background(), task.ID)).Error
	expect(t, text, strings.Contains(text, "the time for the attempt is over"), true)
}

func TestHandlerThatHangs(t *testing.T) {
	t.Parallel()
	client, log := newClient(), &logRecorder{make(chan string, 10)}
	started, end, done := make(chan struct{}), make(chan struct{}), make(chan error)
	defer close(end)
	worker := client.Worker(codeq.Lease(limit(3*time.Second)), codeq.Logger(slog.New(log)), codeq.Consume("a", func(context.Context, any) error {
		close(started)
		<-end
		return nil
	}))
	go func() { done <- worker.Run(context.Background()) }()
	task := mustCreate(t, client, "a", nil)
	<-started
	must(client.Cancel(context.Background(), task.ID))
	expect(t, "log", <-log.errors, "a handler ignores the end of its context")
	over, cancel := context.WithCancel(context.Background())
	cancel()
	begun := time.Now()
	worker.Shutdown(over)
	expectTimely(t, "Shutdown returns before the usual time for handlers", time.Since(begun) < 5*time.Second)
	expect(t, "Run fails", <-done != nil, true)
	expect(t, "state", must(client.Task(context.Background(), task.ID)).State, codeq.Cancelled)
}

func TestOverdueHandlersFreeTheirSlots(t *testing.T) {
	t.Parallel()
	ctx, server, log := context.Background(), codeqtest.NewServer(), &logRecorder{make(chan string, 10)}
	client, end := server.Client(), make(chan struct{})
	worker := server.Start(t, codeq.Slots(1), codeq.MaxOverdue(1), codeq.Logger(slog.New(log)),
		codeq.Handle("mail", send), codeq.Consume("hang", func(context.Context, any) error {
			<-end
			return nil
		}))
	hang := func() {
		task := must(client.Wait(ctx, mustCreate(t, client, "hang", nil, codeq.AttemptTimeout(limit(time.Second)), codeq.MaxAttempts(1)).ID))
		expect(t, task.Error, strings.Contains(task.Error, "the time for the attempt is over"), true)
		expect(t, "type", task.ErrorType, "context.deadlineExceededError")
		expect(t, "log", <-log.errors, "an attempt failed")
	}
	hang()
	expect(t, "the next task", must(client.Wait(ctx, mustCreate(t, client, "mail", Mail{To: "a"}).ID)).State, codeq.Completed)
	hang()
	waiting := mustCreate(t, client, "mail", Mail{To: "b"})
	expect(t, "log", <-log.errors, "the worker claims no tasks, because overdue handlers keep all slots")
	expect(t, "overdue", worker.Overdue(), 2)
	expect(t, "beyond the limit", must(client.Task(ctx, waiting.ID)).State, codeq.Ready)
	close(end)
	expect(t, "after their return", must(client.Wait(ctx, waiting.ID)).State, codeq.Completed)
	expect(t, "late results are discarded", worker.Summary().Lost, 0)
}

// TestHandlerThatIgnoresALostLease covers the policy maxRunSeconds, of which a worker learns only by the lost lease.
func TestHandlerThatIgnoresALostLease(t *testing.T) {
	t.Parallel()
	ctx, server, started, end := context.Background(), codeqtest.NewServer(), make(chan struct{}), make(chan struct{})
	defer close(end)
	client := server.Client()
	worker := server.Start(t, codeq.Slots(1), codeq.Lease(limit(3*time.Second)), codeq.Logger(slog.New(new(logRecorder))),
		codeq.Handle("mail", send), codeq.Consume("hang", func(context.Context, any) error {
			close(started)
			<-end
			return nil
		}))
	task := mustCreate(t, client, "hang", nil)
	<-started
	must(client.Cancel(ctx, task.ID, codeq.Force()))
	expect(t, "the next task", must(client.Wait(ctx, mustCreate(t, client, "mail", Mail{To: "a"}).ID)).State, codeq.Completed)
	expect(t, "overdue and lost", [2]int{worker.Overdue(), worker.Summary().Lost}, [2]int{1, 1})
}

// TestStopDuringAClaim checks that the worker returns the tasks of an answer that is under way when it stops.
func TestStopDuringAClaim(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	server, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, _ string, pass func()) {
		// The answer stays in a buffer until this function returns.
		if pass(); strings.Contains(request.URL.Path, "claim") {
			stop()
			time.Sleep(200 * time.Millisecond)
		}
	})
	mustCreate(t, client, "mail", Mail{})
	expect(t, "error", client.Worker(codeq.Handle("mail", send)).Run(ctx), nil)
	task := server.Tasks("mail")[0]
	expect(t, "state and attempts", fmt.Sprint(task.State, " ", task.Attempt), "READY 0")
}

func TestManyQueuesAndIdentity(t *testing.T) {
	t.Parallel()
	_, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, body string, pass func()) {
		if strings.Contains(request.URL.Path, "claim") {
			expect(t, "at most 100 queues", strings.Count(body, "queue-") <= 100, true)
			expect(t, "instance in "+body, strings.Contains(body, fmt.Sprintf(`:%d"`, os.Getpid())), true)
		}
		expect(t, "agent", strings.HasPrefix(request.UserAgent(), "codeq-go/"+codeq.Version), true)
		pass()
	})
	options := []codeq.WorkerOption{codeq.Slots(1)}
	for number := range 250 {
		handle := func(context.Context, any) (int, error) { return number, nil }
		options = append(options, codeq.Handle(fmt.Sprint("queue-", number), handle))
	}
	start(t, client, options...)
	for _, number := range []int{0, 200, 99} {
		task := mustCreate(t, client, fmt.Sprint("queue-", number), nil)
		expect(t, "result", must(codeq.Await[int](context.Background(), client, task.ID)), number)
	}
}

func TestWorkerOutlastsAnExpiredToken(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "token")
	expect(t, "writing", os.WriteFile(file, []byte("first\n"), 0o600), nil)
	var isExpired atomic.Bool
	var refusals atomic.Int32
	server, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
		if !isExpired.Load() || request.Header.Get("Authorization") == "Bearer second" {
			pass()
			return
		}
		if refusals.Add(1) == 4 {
			expect(t, "writing", os.WriteFile(file, []byte("second\n"), 0o600), nil)
		}
		http.Error(writer, `{"code":"token_expired","definite":true}`, http.StatusUnauthorized)
	}, codeq.TokenFile(file))
	start(t, client, codeq.Slots(1), codeq.Consume("a", func(context.Context, any) error {
		isExpired.Store(true)
		return nil
	}))
	for range 2 {
		task := must(server.Client().Wait(context.Background(), mustCreate(t, server.Client(), "a", nil).ID))
		expect(t, "state", task.State, codeq.Completed)
	}
}

func TestEmptyTokenFileKeepsTheToken(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	expect(t, "writing", os.WriteFile(file, []byte("first\n"), 0o600), nil)
	var calls atomic.Int32
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
		expect(t, "token", request.Header.Get("Authorization"), "Bearer first")
		if calls.Add(1) > 1 {
			pass()
			return
		}
		// The refusal makes the client read the file again.
		expect(t, "writing", os.WriteFile(file, nil, 0o600), nil)
		http.Error(writer, `{"code":"invalid_credentials","definite":true}`, http.StatusUnauthorized)
	}, codeq.TokenFile(file))
	mustCreate(t, client, "a", nil)
}

func TestTokenThatWasNeverGood(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	_, client := intercepted(t, func(writer http.ResponseWriter, _ *http.Request, _ string, _ func()) {
		http.Error(writer, `{"code":"invalid_credentials","definite":true}`, http.StatusUnauthorized)
	}, codeq.TokenSource(func(context.Context) (string, error) { return fmt.Sprint(calls.Add(1)), nil }))
	_, err := client.Create(context.Background(), "a", nil)
	expect(t, "refused", errors.Is(err, codeq.Code("invalid_credentials")), true)
	expect(t, "tokens", calls.Load(), 2)
	err = client.Worker(codeq.Handle("mail", send)).Run(context.Background())
	expect(t, "the worker is refused", errors.Is(err, codeq.Code("invalid_credentials")), true)
}

func TestRefusalsOfProxiesAreNotRepeated(t *testing.T) {
	for _, status := range []int{308, 403, 413} {
		var calls atomic.Int32
		_, client := intercepted(t, func(writer http.ResponseWriter, _ *http.Request, _ string, _ func()) {
			calls.Add(1)
			http.Error(writer, "<html>", status)
		})
		var failure *codeq.Error
		_, err := client.Create(context.Background(), "a", nil)
		if !errors.As(err, &failure) || failure.Code != codeq.UnexpectedResponse || !failure.Definite || calls.Load() != 1 {
			t.Errorf("%d: expected one definite refusal, found %v after %d calls", status, err, calls.Load())
		}
	}
}

func TestUntrustedCertificateIsNotRepeated(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	_, err := codeq.New(codeq.Endpoints(server.URL), codeq.RetryFor(time.Hour)).Create(context.Background(), "a", nil)
	expect(t, fmt.Sprint(err), errors.Is(err, codeq.Unavailable) && strings.Contains(err.Error(), "certificate"), true)
}

func TestRetryForLimitsTheWaitForAnAnswer(t *testing.T) {
	t.Parallel()
	_, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, _ string, _ func()) {
		<-request.Context().Done()
	}, codeq.RetryFor(3*time.Second))
	begun := time.Now()
	_, err := client.Create(context.Background(), "a", nil)
	expect(t, "outcome unknown", errors.Is(err, codeq.OutcomeUnknown), true)
	expectTimely(t, "the call ends in time", time.Since(begun) < 10*time.Second)
}
