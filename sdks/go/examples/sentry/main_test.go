package main

import (
	"context"
	"strings"
	"testing"

	"github.com/getsentry/sentry-go"

	"codeq"
	"codeq/codeqtest"
)

func TestPanicReachesSentry(t *testing.T) {
	events := make(chan *sentry.Event, 1)
	client, err := sentry.NewClient(sentry.ClientOptions{BeforeSend: func(event *sentry.Event, _ *sentry.EventHint) *sentry.Event {
		events <- event
		return nil // The test sends nothing.
	}})
	if err != nil {
		t.Fatal(err)
	}
	server := codeqtest.NewServer()
	server.Start(t, codeq.Handle("shares", share), reportTo(sentry.NewHub(client, sentry.NewScope())))
	task, err := server.Client().Create(context.Background(), "shares", Bill{Cents: 100}, codeq.MaxAttempts(1))
	if err != nil {
		t.Fatal(err)
	}
	event := <-events
	if event.Tags["queue"] != "shares" || event.Contexts["task"]["id"] != task.ID || !strings.Contains(event.Exception[0].Value, "divide") {
		t.Errorf("the event does not describe the attempt: %+v", event)
	}
}
