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
