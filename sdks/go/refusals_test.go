package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

const noSpace = `{"code":"no_space","status":507,"detail":"the disk is full","definite":true,"retryAfterMs":200}`

func TestLongDelayKeepsTheError(t *testing.T) {
	const reason = "invalid delay 2562047h47m16.854775807s, the maximum is 3650 days: "
	for _, err := range []error{codeq.RetryAfter(math.MaxInt64, errors.New("locked")), codeq.ReleaseFor(math.MaxInt64)} {
		task := failWith(t, codeqtest.NewServer().Client(), "a", func() error { return err })
		expect(t, "error", task.Error, reason+err.Error())
	}
}

func TestRefusedReportKeepsTheError(t *testing.T) {
	t.Parallel()
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, body string, pass func()) {
		if strings.Contains(request.URL.Path, "results") && strings.Contains(body, "delaySeconds") {
			fmt.Fprint(writer, `{"results":[{"code":"invalid_delay","status":400,"detail":"too long","definite":true}]}`)
			return
		}
		pass()
	})
	task := failWith(t, client, "a", func() error { return codeq.RetryAfter(2*time.Hour, errors.New("locked")) })
	expect(t, "error", task.Error, "invalid_delay: too long: locked")
}

func TestClaimsOutlastAFullDisk(t *testing.T) {
	t.Parallel()
	var hasSpace atomic.Bool
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
		if !hasSpace.Load() && strings.Contains(request.URL.Path, "claim") {
			http.Error(writer, noSpace, http.StatusInsufficientStorage)
			return
		}
		pass()
	})
	log := &logRecorder{make(chan string, 10)}
	start(t, client, codeq.Logger(slog.New(log)), codeq.Handle("mail", send))
	task := mustCreate(t, client, "mail", Mail{To: "a"})
	expect(t, "log", <-log.errors, "no server accepts claims")
	hasSpace.Store(true)
	expect(t, "state", must(client.Wait(context.Background(), task.ID)).State, codeq.Completed)
}

func TestResultsWaitForSpaceAndDelayNoOther(t *testing.T) {
	for _, form := range []string{"request", "item"} {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			var hasSpace atomic.Bool
			extensions := make(chan string, 100)
			_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, body string, pass func()) {
				switch {
				case hasSpace.Load():
					pass()
				case strings.Contains(request.URL.Path, "heartbeat"):
					pass()
					extensions <- body
				case !strings.Contains(request.URL.Path, "results") || !strings.Contains(body, "large"):
					pass()
				case form == "item" && strings.Count(body, "taskId") == 1:
					fmt.Fprintf(writer, `{"results":[%s]}`, noSpace)
				default:
					http.Error(writer, noSpace, http.StatusInsufficientStorage)
				}
			})
			ctx, log := context.Background(), &logRecorder{make(chan string, 10)}
			start(t, client, codeq.Lease(15*time.Second), codeq.Logger(slog.New(log)),
				codeq.Handle("a", func(_ context.Context, text string) (string, error) { return text, nil }))
			// One more than the worker has senders.
			var large [5]string
			for place := range large {
				large[place] = mustCreate(t, client, "a", "large", codeq.MaxAttempts(1)).ID
				expect(t, "log", <-log.errors, "an outcome is repeated until the server has space")
			}
			expect(t, "result", must(codeq.Await[string](ctx, client, mustCreate(t, client, "a", "small").ID)), "small")
			for isExtended := false; !isExtended; {
				isExtended = strings.Contains(<-extensions, large[4])
			}
			hasSpace.Store(true)
			for _, id := range large {
				expect(t, "result", must(codeq.Await[string](ctx, client, id)), "large")
			}
		})
	}
}

func TestLackOfCapacityCostsNoAttempt(t *testing.T) {
	save := func(ctx context.Context, _ *codeq.Client) error { return codeq.Save(ctx, "place", 1) }
	for _, example := range []struct {
		name, code string
		status     int
		handle     func(context.Context, *codeq.Client) error
		// ending is part of the request that ends the attempt.
		ending string
	}{
		{"save", "no_space", 507, save, `"delaySeconds":5`},
		{"wrapped", "quota_exceeded", 429, func(ctx context.Context, _ *codeq.Client) error {
			return fmt.Errorf("cannot split: %w", codeq.AddTasks(ctx, batchTasks("child", 1)))
		}, `"delaySeconds":5`},
		{"permanent", "queue_full", 429, func(ctx context.Context, _ *codeq.Client) error { return codeq.Fail(save(ctx, nil)) }, "FAILED"},
		{"producer", "no_space", 507, func(ctx context.Context, client *codeq.Client) error {
			_, err := client.Create(ctx, "child", 1)
			return err
		}, "FAILED"},
	} {
		t.Run(example.name, func(t *testing.T) {
			t.Parallel()
			var refusals atomic.Int64
			endings := make(chan string, 10)
			_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, body string, pass func()) {
				if path := request.URL.Path; strings.HasSuffix(path, "/abandon") || strings.HasSuffix(path, "/results") {
					endings <- body
				} else if strings.HasSuffix(path, "/save") || strings.Contains(body, `"child"`) {
					// The second pause is too long for a handler.
					pause := 1 + (refusals.Add(1)-1)*60_000
					http.Error(writer, fmt.Sprintf(`{"code":%q,"definite":true,"retryAfterMs":%d}`, example.code, pause), example.status)
					return
				}
				pass()
			})
			mustCreate(t, client, "a", 1)
			start(t, client, codeq.Logger(slog.New(new(logRecorder))),
				codeq.Consume("a", func(ctx context.Context, _ int) error { return example.handle(ctx, client) }))
			if ending := <-endings; !strings.Contains(ending, example.ending) || refusals.Load() < 2 {
				t.Errorf("expected %s after a repetition, found %s after %d refusals", example.ending, ending, refusals.Load())
			}
		})
	}
}
