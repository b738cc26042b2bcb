package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

func TestMiddlewareAndHooks(t *testing.T) {
	server, attempts := codeqtest.NewServer(), make(chan codeq.Attempt, 2)
	suffix := func(text string) codeq.Middleware {
		return func(next codeq.Handler) codeq.Handler {
			return func(ctx context.Context, task *codeq.Task) (any, error) {
				value, err := next(ctx, task)
				return fmt.Sprint(value, text), err
			}
		}
	}
	server.Start(t, codeq.Slots(1), codeq.Use(suffix(" outer"), suffix(" inner")),
		codeq.OnAttempt(func(context.Context, codeq.Attempt) { panic("a broken hook") }),
		codeq.OnAttempt(func(_ context.Context, attempt codeq.Attempt) { attempts <- attempt }),
		codeq.Logger(slog.New(new(logRecorder))),
		codeq.Handle("a", func(ctx context.Context, _ any) (string, error) {
			if codeq.CurrentTask(ctx).Attempt == 1 {
				panic(&paperError{2})
			}
			return "handler", nil
		}))
	task := mustCreate(t, server.Client(), "a", nil)
	expect(t, "result", must(codeq.Await[string](context.Background(), server.Client(), task.ID)), "handler inner outer")
	first, crash := <-attempts, new(codeq.PanicError)
	if first.Outcome != codeq.OutcomeRetried || !errors.As(first.Err, &crash) || crash.Stack == "" ||
		!errors.As(first.Err, new(*paperError)) {
		t.Errorf("expected a retry after a panic, found %+v", first)
	}
	expect(t, "outcome", (<-attempts).Outcome, codeq.OutcomeCompleted)
}

func TestCreateMiddleware(t *testing.T) {
	label := func(next codeq.Creator) codeq.Creator {
		return func(ctx context.Context, tasks []codeq.NewTask) ([]*codeq.Task, error) {
			for place := range tasks {
				codeq.Label("origin", "shop")(&tasks[place])
			}
			return next(codeq.WithTrace(ctx, codeq.Trace{Parent: "parent"}), tasks)
		}
	}
	_, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, _ string, pass func()) { pass() }, codeq.UseOnCreate(label))
	own := []codeq.NewTask{{Queue: "a", Labels: map[string]string{}}}
	for _, task := range append(must(client.CreateMany(context.Background(), own)), mustCreate(t, client, "a", nil)) {
		expect(t, "label and trace", task.Labels["origin"]+" "+task.TraceParent, "shop parent")
	}
	expect(t, "labels of the caller", len(own[0].Labels), 0)
}

func TestHandleMany(t *testing.T) {
	ctx, server := context.Background(), codeqtest.NewServer()
	server.Start(t, codeq.HandleMany("a", 12, time.Hour, func(_ context.Context, items []*codeq.Item[int]) error {
		for _, item := range items {
			if item.Result = item.Payload * len(items); item.Payload == 3 {
				item.Err = codeq.Fail(errors.New("three"))
			}
		}
		return nil
	}), codeq.HandleMany("b", 5, time.Millisecond, func(context.Context, []*codeq.Item[int]) error { panic("all") }))
	alone := mustCreate(t, server.Client(), "b", 1, codeq.MaxAttempts(1))
	expect(t, "error", must(server.Client().Wait(ctx, alone.ID)).Error, "the handler panicked: all")
	tasks := must(server.Client().CreateMany(ctx, manyTasks(12)))
	expect(t, "result", must(codeq.Await[int](ctx, server.Client(), tasks[2].ID)), 24)
	expect(t, "error", must(server.Client().Wait(ctx, tasks[3].ID)).Error, "three")
}

func TestTimeLimitSparesTheOtherTasksOfACall(t *testing.T) {
	t.Parallel()
	ctx, server, end := context.Background(), codeqtest.NewServer(), make(chan struct{})
	client := server.Client()
	limited := mustCreate(t, client, "a", 1, codeq.MaxAttempts(1), codeq.AttemptTimeout(3*time.Second))
	other := mustCreate(t, client, "a", 2, codeq.MaxAttempts(1))
	handle := func(ctx context.Context, _ []*codeq.Item[int]) error {
		<-end
		return ctx.Err()
	}
	server.Start(t, codeq.Logger(slog.New(new(logRecorder))), codeq.HandleMany("a", 2, time.Hour, handle))
	expect(t, "the task with the limit", must(client.Wait(ctx, limited.ID)).State, codeq.Dead)
	close(end)
	expect(t, "the other task", must(client.Wait(ctx, other.ID)).State, codeq.Completed)
}
