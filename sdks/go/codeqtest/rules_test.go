package codeqtest_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

// onBothServers runs check with the server in memory, and with a real one if the program is available.
func onBothServers(t *testing.T, check func(t *testing.T, client *codeq.Client, start func(...codeq.WorkerOption))) {
	t.Run("memory", func(t *testing.T) {
		server := codeqtest.NewServer()
		check(t, server.Client(), func(options ...codeq.WorkerOption) { server.Start(t, options...) })
	})
	t.Run("real", func(t *testing.T) {
		server := realServer(t)
		check(t, server.Client(), func(options ...codeq.WorkerOption) { server.Start(t, options...) })
	})
}

func realServer(t *testing.T) *codeqtest.RealServer {
	if os.Getenv("CODEQ_PROGRAM") == "" {
		t.Skip("the test needs the program; `cargo xtask sdks go` runs it")
	}
	return codeqtest.StartServer(t)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func expectRefusal(t *testing.T, err error, expected string) {
	t.Helper()
	if failure := new(codeq.Error); !errors.As(err, &failure) || fmt.Sprint(string(failure.Code), " ", failure.Field) != expected {
		t.Errorf("expected %s, found %v", expected, err)
	}
}

func TestInvalidOptionsAreRefusedWithTheirField(t *testing.T) {
	type options = []codeq.TaskOption
	long, day := strings.Repeat("x", 257), 24*time.Hour
	onBothServers(t, func(t *testing.T, client *codeq.Client, start func(...codeq.WorkerOption)) {
		for expected, options := range map[string]options{
			"invalid_idempotency_key idempotencyKey": {codeq.Key(long)},
			"invalid_webhook_url webhook":            {codeq.Webhook("ftp://localhost")},
			"invalid_field idempotencyMode":          {codeq.Key("a"), codeq.KeyMode("unique")},
			"invalid_field orderingKey":              {codeq.Key("a"), codeq.KeyMode(codeq.Debounce), codeq.OrderingKey("b")},
			"invalid_field fairnessKey":              {codeq.FairnessKey("a\n")},
			"invalid_field labels":                   {codeq.Label("customer", "")},
			"invalid_field attemptTimeoutSeconds":    {codeq.AttemptTimeout(time.Millisecond)},
			"invalid_field expiresInSeconds":         {codeq.Delay(day), codeq.ExpiresIn(time.Hour)},
			"invalid_field expiresAt":                {codeq.ExpiresAt(time.Now().Add(-day))},
			"invalid_field retry.policy":             {codeq.Retry(codeq.Backoff{Policy: "random"})},
			"invalid_field retry.baseSeconds":        {codeq.Retry(codeq.Backoff{Base: 8 * day})},
			"invalid_field retry.maxSeconds":         {codeq.Retry(codeq.Backoff{Base: day, Max: time.Hour})},
		} {
			_, err := client.Create(ctx, "a", 1, options...)
			expectRefusal(t, err, expected)
		}
		invalid := codeq.NewTask{Queue: "a", OrderingKey: long}
		for field, batch := range map[string]codeq.NewBatch{
			"tasks[0].orderingKey":        {Tasks: []codeq.BatchTask{{Task: invalid}}},
			"tasks[0].idempotencyKey":     {Tasks: []codeq.BatchTask{{Task: codeq.NewTask{Queue: "a", Key: "b"}}}},
			"callbacks.ended.orderingKey": {Open: true, WhenEnded: &invalid},
			"labels":                      {Open: true, Labels: map[string]string{"a b": "c"}},
		} {
			_, err := client.CreateBatch(ctx, batch)
			expectRefusal(t, err, "invalid_field "+field)
		}
		refusals := make(chan error, 1)
		start(codeq.Consume("a", func(ctx codeq.Context, _ any) error {
			refusals <- codeq.ReportProgress(ctx, 101, "")
			return nil
		}))
		must(client.Create(ctx, "a", 1))
		expectRefusal(t, <-refusals, "invalid_field progress")
	})
}
