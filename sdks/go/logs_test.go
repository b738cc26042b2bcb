package codeq_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
)

var lineTime = regexp.MustCompile(`(?m)^\d\d:\d\d:\d\d\.\d{3} `)

// logOf waits until a task has ended, and returns its logs with "@" in place of each time.
func logOf(client *codeq.Client, task *codeq.Task) (text string) {
	must(client.Wait(context.Background(), task.ID))
	for _, log := range must(client.Logs(context.Background(), task.ID)).Logs {
		text += fmt.Sprintf("%d:%s", log.Attempt, lineTime.ReplaceAllString(log.Text, "@"))
	}
	return text
}

func isLogRequest(request *http.Request) bool {
	return request.Method == http.MethodPost && strings.HasSuffix(request.URL.Path, "/logs")
}

func greet(ctx context.Context, _ any) error {
	codeq.Log(ctx, "hello")
	return nil
}

func TestEachAttemptHasItsLog(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		start(t, client, codeq.Instance("web-1"), codeq.Consume(queue, func(ctx context.Context, _ any) error {
			if codeq.CurrentTask(ctx).Attempt == 1 {
				codeq.Log(ctx, "100%d \xff\n")
				return codeq.RetryAfter(0, errors.New("no paper"))
			}
			codeq.TaskLogger(ctx).With("tray", 2).Debug("out of paper", "time", "noon")
			panic("jam")
		}))
		task := mustCreate(t, client, queue, nil, codeq.MaxAttempts(2))
		expect(t, "logs", logOf(client, task), "1:@100%d \uFFFD\n2:@level=DEBUG msg=\"out of paper\" tray=2 time=noon\n")
		first := must(client.Logs(context.Background(), task.ID)).Logs[0]
		expect(t, "instance", first.Instance, "web-1")
		expect(t, "start is missing", first.StartedAt.IsZero(), false)
		expect(t, "has logs", must(client.Task(context.Background(), task.ID)).HasLogs, true)
	})
}

func TestLongLogsLoseTheirMiddle(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		start(t, client, codeq.Consume(queue, func(ctx context.Context, _ any) error {
			codeq.Log(ctx, "first"+strings.Repeat("x", 100_000-len("00:00:00.000 firstlast\n"))+"last")
			return nil
		}))
		task := mustCreate(t, client, queue, nil)
		text := logOf(client, task)
		expect(t, "both ends", strings.HasPrefix(text, "1:@first") && strings.HasSuffix(text, "last\n"), true)
		expect(t, "gap", strings.Contains(text, "\n... 83616 bytes are missing ...\n"), true)
		expect(t, "omitted bytes", must(client.Logs(context.Background(), task.ID)).Logs[0].OmittedBytes, 100_000-16<<10)
	})
}

func TestLogsOfManyTasks(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		start(t, client, codeq.HandleMany(queue, 2, time.Hour, func(ctx context.Context, items []*codeq.Item[string]) error {
			codeq.TaskLogger(ctx).Info("both")
			for _, item := range items {
				codeq.Log(item.Context, item.Payload)
			}
			return nil
		}))
		first, second := mustCreate(t, client, queue, "a"), mustCreate(t, client, queue, "b")
		expect(t, "first", logOf(client, first), "1:@level=INFO msg=both\n@a\n")
		expect(t, "second", logOf(client, second), "1:@level=INFO msg=both\n@b\n")
	})
}

func TestLogOutsideOfHandlers(t *testing.T) {
	expect(t, "logger", codeq.TaskLogger(context.Background()), slog.Default())
}

// TestLogOfRunningHandler loses the first answer. The repetition must not double the line.
func TestLogOfRunningHandler(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	repeated := make(chan struct{})
	var server http.Handler
	server, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, _ string, pass func()) {
		if isLogRequest(request) {
			switch requests.Add(1) {
			case 1:
				server.ServeHTTP(httptest.NewRecorder(), request)
				panic(http.ErrAbortHandler)
			case 2:
				defer close(repeated)
			}
		}
		pass()
	})
	start(t, client, codeq.Consume("a", func(ctx context.Context, _ any) error {
		codeq.Log(ctx, "before")
		<-repeated
		codeq.Log(ctx, "after")
		return nil
	}))
	expect(t, "log", logOf(client, mustCreate(t, client, "a", nil)), "1:@before\n@after\n")
}

func TestLogsOfHandlersThatDoNotReturn(t *testing.T) {
	t.Parallel()
	started, ended := make(chan struct{}, 2), make(chan struct{})
	defer close(ended)
	_, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, _ string, pass func()) { pass() })
	worker := client.Worker(codeq.Consume("a", func(ctx context.Context, _ any) error {
		codeq.Log(ctx, "hangs")
		started <- struct{}{}
		<-ended
		return nil
	}))
	failure := make(chan error)
	go func() { failure <- worker.Run(context.Background()) }()
	overdue := mustCreate(t, client, "a", nil, codeq.AttemptTimeout(limit(2*time.Second)), codeq.MaxAttempts(1))
	expect(t, "overdue", logOf(client, overdue), "1:@hangs\n")
	released := mustCreate(t, client, "a", nil)
	<-started
	<-started
	over, cancel := context.WithCancel(context.Background())
	cancel()
	worker.Shutdown(over)
	expect(t, "the worker reports its handler", <-failure != nil, true)
	must(client.Cancel(context.Background(), released.ID))
	expect(t, "released", logOf(client, released), "1:@hangs\n")
}

func TestFailedLogsChangeNoOutcome(t *testing.T) {
	refuse := func(status int, code string) func(http.ResponseWriter, *http.Request) {
		return func(writer http.ResponseWriter, _ *http.Request) {
			writer.WriteHeader(status)
			fmt.Fprintf(writer, `{"code": %q, "definite": true, "retryAfterMs": 600000}`, code)
		}
	}
	for name, answer := range map[string]func(http.ResponseWriter, *http.Request){
		"no permission": refuse(403, "missing_scope"), "no space": refuse(507, "no_space"), "proxy": http.NotFound,
		"no answer": func(_ http.ResponseWriter, request *http.Request) { <-request.Context().Done() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
				if isLogRequest(request) {
					answer(writer, request)
				} else {
					pass()
				}
			})
			var printed bytes.Buffer
			worker := start(t, client, codeq.Logger(slog.New(slog.NewTextHandler(&printed, nil))), codeq.Consume("a", greet))
			for _, task := range []*codeq.Task{mustCreate(t, client, "a", nil), mustCreate(t, client, "a", nil)} {
				expect(t, "state", must(client.Wait(context.Background(), task.ID)).State, codeq.Completed)
			}
			worker.Shutdown(context.Background())
			expect(t, printed.String(), strings.Count(printed.String(), "cannot send the log"), 1)
		})
	}
}
