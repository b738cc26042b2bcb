package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"codeq"
	"codeq/codeqtest"
)

type Mail struct {
	To string `json:"to"`
}

type Sent struct {
	Bytes int `json:"bytes"`
}

var errNoSuchUser = errors.New("no such user")

func send(_ context.Context, mail Mail) (Sent, error) {
	if mail.To == "" {
		return Sent{}, codeq.Fail(errNoSuchUser)
	}
	return Sent{Bytes: len(mail.To)}, nil
}

// newClient returns a client of a server in memory. A program calls codeq.New.
func newClient() *codeq.Client { return codeqtest.NewServer().Client() }

func Example() {
	ctx, stop := context.WithCancel(context.Background())
	client := newClient()

	worker := client.Worker(codeq.Handle("mail", send), codeq.Slots(32))
	done := make(chan error)
	go func() { done <- worker.Run(ctx) }()

	task, err := client.Create(ctx, "mail", Mail{To: "you@example.org"})
	if err != nil {
		panic(err)
	}
	sent, err := codeq.Await[Sent](ctx, client, task.ID)
	fmt.Println(sent.Bytes, err)

	stop()
	fmt.Println(<-done)
	// Output:
	// 15 <nil>
	// <nil>
}

func ExampleNew() {
	ctx := context.Background()

	client := codeq.New() // CODEQ_ENDPOINTS and CODEQ_TOKEN, or http://localhost:8080
	task, err := client.Create(ctx, "mail", Mail{To: "you@example.org"})

	fmt.Println(task, err)
}

func ExampleClient_Create() {
	ctx, client := context.Background(), newClient()

	task, err := client.Create(ctx, "mail", Mail{To: "you@example.org"},
		codeq.Priority(5),            // 0 to 9; higher ones first
		codeq.Delay(time.Minute),     // or codeq.RunAt(time)
		codeq.MaxAttempts(3),         // then the task is a dead letter
		codeq.Key("welcome-user-17")) // one task, however often the program creates it

	fmt.Println(task.Priority, task.MaxAttempts, err)
	// Output: 5 3 <nil>
}

func ExampleClient_CreateMany() {
	ctx, client := context.Background(), newClient()

	tasks, err := client.CreateMany(ctx, []codeq.NewTask{
		{Queue: "mail", Payload: Mail{To: "ada@example.org"}},
		{Queue: "no spaces", Payload: Mail{To: "bob@example.org"}},
	})
	if failed, ok := errors.AsType[codeq.BatchError](err); ok {
		fmt.Println(tasks[1] == nil, failed[1])
	}
	// Output: true codeq: invalid queue name "no spaces" (invalid_command)
}

func ExampleError() {
	ctx, client := context.Background(), newClient()

	_, err := client.Cancel(ctx, "unknown")
	if failure, ok := errors.AsType[*codeq.Error](err); ok {
		fmt.Println(failure.Code, failure.Definite)
	}
	if errors.Is(err, codeq.TaskNotFound) {
		fmt.Println("there is no such task")
	}
	// Output:
	// task_not_found true
	// there is no such task
}

func convert(ctx context.Context, path string) error {
	if codeq.CurrentTask(ctx).Attempt > 1 {
		return codeq.Fail(errors.New("cannot convert " + path)) // no retry
	}
	select {
	case <-time.After(time.Millisecond):
		return codeq.RetryAfter(time.Minute, errors.New("no encoder is free"))
	case <-ctx.Done():
		return context.Cause(ctx) // codeq.ErrLeaseLost, ErrCancelled or ErrStopping
	}
}

func ExampleConsume() {
	ctx, stop := context.WithCancel(context.Background())
	client := newClient()
	done := make(chan error)
	go func() { done <- client.Worker(codeq.Consume("video", convert)).Run(ctx) }()

	task, _ := client.Create(ctx, "video", "holiday.mp4")
	_, err := codeq.Await[string](ctx, client, task.ID)
	fmt.Println(err)
	stop()
	<-done
	// Output: codeq: task task-1 is failed: cannot convert holiday.mp4
}
