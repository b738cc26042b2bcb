// Command sentry is a worker that sends the errors of its handlers to Sentry, with the task that caused them.
//
//	SENTRY_DSN=... go run .
package main

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/getsentry/sentry-go"

	"codeq"
)

// A Bill is the payload of the queue "shares".
type Bill struct{ Cents, People int }

// share panics for zero people.
func share(_ context.Context, bill Bill) (int, error) { return bill.Cents / bill.People, nil }

// reportTo captures the error of each failed attempt.
func reportTo(shared *sentry.Hub) codeq.WorkerOption {
	return codeq.OnAttempt(func(_ context.Context, attempt codeq.Attempt) {
		if attempt.Err == nil || attempt.Outcome == codeq.OutcomeCancelled {
			return
		}
		facts := sentry.Context{"id": attempt.Task.ID, "attempt": attempt.Task.Attempt, "outcome": attempt.Outcome}
		if crash, ok := errors.AsType[*codeq.PanicError](attempt.Err); ok {
			facts["stack"] = crash.Stack
		}
		// Attempts end concurrently, so each has a hub of its own.
		hub := shared.Clone()
		hub.Scope().SetTag("queue", attempt.Task.Queue)
		hub.Scope().SetContext("task", facts)
		hub.CaptureException(attempt.Err)
	})
}

func main() {
	if err := sentry.Init(sentry.ClientOptions{}); err != nil {
		log.Fatal(err)
	}
	defer sentry.Flush(2 * time.Second)
	codeq.Run(codeq.Handle("shares", share), reportTo(sentry.CurrentHub()))
}
