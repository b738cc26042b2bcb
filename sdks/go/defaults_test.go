package codeq_test

// These tests cover the options for full queues, redrives and intervals, and their defaults.

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"codeq"
)

// smallQueue returns a client that does not retry after status 429, and a queue for one pending task.
func smallQueue(t *testing.T) (*codeq.Client, string) {
	client, queue := realServerAlone(t)
	must(client.SetPolicy(context.Background(), queue, codeq.Policy{Limits: &codeq.PolicyLimits{MaxPending: 1}}))
	return codeq.New(codeq.RetryFor(0)), queue
}

func codeOfCall(_ any, err error) codeq.Code {
	if failure := new(codeq.Error); errors.As(err, &failure) {
		return failure.Code
	}
	return ""
}

func TestFullQueueRefusesTheTasksOfABatch(t *testing.T) {
	client, queue := smallQueue(t)
	ctx, tasks, codes := context.Background(), batchTasks(queue, 1), make(chan codeq.Code, 4)
	batch, options := codeq.NewBatch{Tasks: tasks, WhenFull: codeq.RefuseWhenFull}, codeq.AddOptions{WhenFull: codeq.RefuseWhenFull}
	waiting := append(batchTasks(queue, 1, 2), batchTasks(queue+"-parent", 1)...)
	open := must(client.CreateBatch(ctx, codeq.NewBatch{Tasks: waiting, Open: true}))
	must(client.CreateBatch(ctx, codeq.NewBatch{Tasks: tasks, WhenFull: codeq.WaitWhenFull}))
	codes <- codeOfCall(client.CreateBatch(ctx, batch))
	codes <- codeOfCall(client.AddToBatchWith(ctx, open.ID, func(yield func(codeq.BatchTask) bool) { yield(tasks[0]) }, options))
	start(t, client, codeq.Consume(queue+"-parent", func(ctx context.Context, _ any) error {
		codes <- codeOfCall(nil, codeq.AddTasksWith(ctx, tasks, options))
		codes <- codeOfCall(codeq.AddBatch(ctx, batch))
		return nil
	}))
	for _, call := range []string{"CreateBatch", "AddToBatchWith", "AddTasksWith", "AddBatch"} {
		expect(t, call, <-codes, "queue_full")
	}
}

func TestRedriveKeepsOutcomesSkipsFullQueuesAndCanBeForced(t *testing.T) {
	client, queue := smallQueue(t)
	ctx, yes, no := context.Background(), true, false
	batch := must(client.CreateBatch(ctx, codeq.NewBatch{Open: true, OnRedrive: codeq.KeepOnRedrive, Tasks: []codeq.BatchTask{
		{Name: "a", Task: codeq.NewTask{Queue: queue}},
		{DependsOn: []string{"a"}, IfFailed: codeq.CancelDependent, Task: codeq.NewTask{Queue: queue + "-other"}},
	}}))
	id := must(client.BatchTasks(ctx, batch.ID, codeq.Paging{})).Items[0].TaskID
	counts := func() codeq.BatchCounts { return must(client.Batch(ctx, batch.ID)).Counts }
	must(client.Cancel(ctx, id))
	until(func() bool { return counts().Cancelled == 2 })
	must(client.Redrive(ctx, id))
	until(func() bool { return counts().Active == 1 })
	expect(t, "cancelled dependents", counts().Cancelled, 1)

	must(client.CancelBatch(ctx, batch.ID))
	expect(t, "by default", codeOfCall(client.Redrive(ctx, id)), "batch_sealed")
	expect(t, "without force", codeOfCall(client.RedriveTask(ctx, id, codeq.TaskRedrive{Force: &no})), "batch_sealed")
	filler := must(client.Create(ctx, queue, nil))
	filter := codeq.Filter{Queues: []string{queue}, States: []codeq.State{codeq.Cancelled}}
	operation := must(client.RetryTasks(ctx, codeq.Bulk{Filter: filter, Force: &yes, WhenFull: codeq.RefuseWhenFull}))
	expect(t, "skipped", fmt.Sprint(finished(client, operation).SkippedBy), "map[full:1]")
	must(client.Cancel(ctx, filler.ID))
	expect(t, "with force", must(client.RedriveTask(ctx, id, codeq.TaskRedrive{Force: &yes})).State, codeq.Ready)
}

func TestIntervalCountsFromItsStart(t *testing.T) {
	client, queue := realServer(t)
	for _, hour := range []int{14, 0} {
		schedule := must(client.SetSchedule(context.Background(), codeq.NewSchedule{
			Name: fmt.Sprint("at-", hour), Interval: 24 * time.Hour, StartAt: time.Date(2100, 1, 1, hour, 0, 0, 0, time.UTC),
			Task: codeq.NewTask{Queue: queue},
		}))
		expect(t, "hour", schedule.NextRuns[0].At.UTC().Hour(), hour)
	}
}
