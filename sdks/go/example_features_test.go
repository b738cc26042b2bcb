package codeq_test

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"codeq"
)

func ExampleClient_SetSchedule() {
	ctx, client := context.Background(), codeq.New()

	_, err := client.SetSchedule(ctx, codeq.NewSchedule{
		Name: "daily", Cron: "0 8 * * *", TimeZone: "Europe/Berlin", Task: codeq.NewTask{Queue: "report", Payload: "sales"},
	})

	fmt.Println(err)
}

func ExampleSchedules() {
	daily := codeq.NewSchedule{
		Name: "daily", Cron: "0 8 * * *", TimeZone: "Europe/Berlin",
		Task: codeq.NewTask{Queue: "mail", Payload: Mail{To: "sales@example.org"}},
	}
	codeq.Run(codeq.Handle("mail", send), codeq.Schedules("shop", daily))
}

func ExampleClient_CreateBatch() {
	ctx, client := context.Background(), codeq.New()

	batch, err := client.CreateBatch(ctx, codeq.NewBatch{
		Tasks: []codeq.BatchTask{
			{Name: "transcode", Task: codeq.NewTask{Queue: "video", Payload: "intro.mp4"}},
			{DependsOn: []string{"transcode"}, Task: codeq.NewTask{Queue: "web", Payload: "intro.mp4"}},
		},
		WhenSucceeded: &codeq.NewTask{Queue: "mail", Payload: Mail{To: "you@example.org"}},
	})

	fmt.Println(batch, err)
}

func ExampleUse() {
	limit := func(next codeq.Handler) codeq.Handler {
		return func(ctx context.Context, task *codeq.Task) (any, error) {
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return next(ctx, task)
		}
	}
	observe := func(_ context.Context, attempt codeq.Attempt) {
		slog.Info("attempt", "queue", attempt.Task.Queue, "outcome", attempt.Outcome, "error", attempt.Err)
	}
	codeq.Run(codeq.Handle("mail", send), codeq.Use(limit), codeq.OnAttempt(observe))
}

func charge(context.Context, string) (string, error) { return "receipt 1", nil }

func dispatch(context.Context, string, string) error { return nil }

func ship(ctx context.Context, order string) error {
	receipt, err := codeq.Step(ctx, "charge", func(ctx context.Context) (string, error) { return charge(ctx, order) })
	if err != nil {
		return err
	}
	return dispatch(ctx, order, receipt) // if this fails, the retry does not charge again
}

func ExampleStep() {
	codeq.Run(codeq.Consume("orders", ship))
}

func refund(ctx context.Context, order string) error {
	codeq.Log(ctx, "refunding order "+order)
	codeq.TaskLogger(ctx).Warn("the bank is slow", "order", order)
	return nil
}

func ExampleLog() {
	codeq.Run(codeq.Consume("refunds", refund))
}
