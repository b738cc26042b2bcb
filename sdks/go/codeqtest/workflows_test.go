package codeqtest_test

import (
	"errors"
	"fmt"
	"testing"

	"codeq"
)

func TestDebounceRunsTheLastChangeAfterTheRetriesOfTheRunningOne(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, start func(...codeq.WorkerOption)) {
		change := func(version int) *codeq.Task {
			return must(client.Create(ctx, "index", version, codeq.Key("document"), codeq.KeyMode(codeq.Debounce)))
		}
		runs, proceed := make(chan int, 10), make(chan struct{})
		start(codeq.Consume("index", func(ctx codeq.Context, version int) error {
			if runs <- version; version == 1 && codeq.CurrentTask(ctx).Attempt == 1 {
				<-proceed
				return codeq.RetryAfter(0, errors.New("busy"))
			}
			return nil
		}))
		change(1)
		first := <-runs
		replaced, last := change(2), change(3)
		must(client.Wait(ctx, must(client.Create(ctx, "index", 0)).ID))
		close(proceed)
		must(client.Wait(ctx, last.ID))
		if found := fmt.Sprint([]any{first, <-runs, <-runs, <-runs, must(client.Task(ctx, replaced.ID)).State}); found != "[1 0 1 3 CANCELLED]" {
			t.Errorf("the versions and the state of the replaced task are %s", found)
		}
	})
}

func TestResultsOfAQueueShowTheirParentAndFailure(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, start func(...codeq.WorkerOption)) {
		rows := make(chan string, 10)
		plan := func(ctx codeq.Context, _ any) error {
			return codeq.AddTasks(ctx, []codeq.BatchTask{
				{Task: codeq.NewTask{Queue: "part", Payload: 10}},
				{Task: codeq.NewTask{Queue: "part", Payload: 0}, Name: "empty"},
				{Task: codeq.NewTask{Queue: "sum"}, DependsOn: []string{"empty"}, DependsOnAll: true, IfFailed: codeq.RunAnyway},
			})
		}
		part := func(_ codeq.Context, amount int) (int, error) {
			if amount == 0 {
				return 0, codeq.Fail(errors.New("no stock"))
			}
			return amount, nil
		}
		sum := func(ctx codeq.Context, _ any) error {
			defer close(rows)
			rows <- fmt.Sprint(codeq.CurrentTask(ctx).DependsOn[0].DecodeResult(new(int)))
			for _, queues := range [][]string{{"part"}, nil, {""}} {
				codeq.BatchResultsOf(ctx, queues...)(func(row codeq.BatchResult, err error) bool {
					if amount := 0; err != nil {
						rows <- codeOf(nil, err)
					} else {
						err = row.DecodeResult(&amount)
						rows <- fmt.Sprintf("%s %d %d %v", row.Queue, *row.Parent, amount, err)
					}
					return true
				})
			}
			return nil
		}
		start(codeq.Consume("plan", plan), codeq.Handle("part", part), codeq.Consume("sum", sum))
		must(client.CreateBatch(ctx, codeq.NewBatch{Tasks: []codeq.BatchTask{{Task: codeq.NewTask{Queue: "plan"}}}}))
		for _, expected := range []string{
			`codeq: the dependency "empty" has no result: it is FAILED: no stock`,
			"part 0 10 <nil>",
			"part 0 0 codeq: task number 2 of the batch has no result: it is FAILED: no stock",
			"invalid_argument", "invalid_argument", "",
		} {
			if found := <-rows; found != expected {
				t.Errorf("expected %q, found %q", expected, found)
			}
		}
	})
}
