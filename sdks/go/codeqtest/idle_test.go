package codeqtest_test

import (
	"bytes"
	"errors"
	"log"
	"os"
	"strings"
	"testing"
	"time"

	"codeq"
)

func captureLog(t *testing.T) *bytes.Buffer {
	var printed bytes.Buffer
	log.SetOutput(&printed)
	t.Cleanup(func() { log.SetOutput(os.Stderr) })
	return &printed
}

func TestAdvanceWaitsForEachAttempt(t *testing.T) {
	server := realServer(t)
	hourly := codeq.Retry(codeq.Backoff{Policy: "fixed", Base: time.Hour})
	task := must(server.Client().Create(ctx, "a", 1, hourly))
	server.Start(t, codeq.Consume("a", func(ctx codeq.Context, _ any) error {
		time.Sleep(100 * time.Millisecond)
		if codeq.CurrentTask(ctx).Attempt < 3 {
			return errors.New("busy")
		}
		return nil
	}))
	for range 3 {
		server.AdvanceWith(t, 2*time.Hour, time.Hour)
	}
	if task = must(server.Client().Task(ctx, task.ID)); task.State != codeq.Completed || task.Attempt != 3 {
		t.Errorf("the task is %s after %d attempts", task.State, task.Attempt)
	}
}

func TestAdvanceWarnsOfABusyWorker(t *testing.T) {
	server, started, proceed := realServer(t), make(chan struct{}, 5), make(chan struct{})
	worker := server.Start(t, codeq.Consume("a", func(codeq.Context, any) error {
		started <- struct{}{}
		<-proceed
		return nil
	}))
	must(server.Client().Create(ctx, "a", 1))
	<-started
	printed := captureLog(t)
	server.AdvanceWith(t, time.Millisecond, 0)
	server.AdvanceWith(t, time.Millisecond, time.Millisecond)
	close(proceed)
	worker.Shutdown(ctx)
	if strings.Count(printed.String(), "the clock advances") != 1 {
		t.Errorf("expected one warning, found %q", printed)
	}
	if queues := server.Client().WorkerQueues(); len(queues) > 0 {
		t.Errorf("a stopped worker still has the queues %q", queues)
	}
}

func TestAdvanceDoesNotWaitForTasksThatAreHeldBack(t *testing.T) {
	server := realServer(t)
	must(server.Client().Create(ctx, "a", 1, codeq.OrderingKey("b"), codeq.Retry(codeq.Backoff{Policy: "fixed", Base: time.Hour})))
	second := must(server.Client().Create(ctx, "a", 2, codeq.OrderingKey("b")))
	server.Start(t, codeq.Consume("a", func(codeq.Context, any) error { return errors.New("busy") }))
	server.AdvanceWith(t, time.Second, time.Hour)
	if attempts := must(server.Client().Task(ctx, second.ID)).Attempt; attempts != 0 {
		t.Errorf("the second task has %d attempts", attempts)
	}
}
