package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

// realServer returns a client of the test server that `cargo xtask sdks` starts, and the name of a new queue.
func realServer(t *testing.T) (*codeq.Client, string) {
	client, queue := realServerAlone(t)
	t.Parallel()
	return client, queue
}

// realServerAlone is realServer for a test that must not run beside others.
func realServerAlone(t *testing.T) (*codeq.Client, string) {
	if os.Getenv("CODEQ_PROGRAM") == "" || os.Getenv("CODEQ_ENDPOINTS") == "" {
		t.Skip("the test needs a server; `cargo xtask sdks go` runs it")
	}
	return codeq.New(), fmt.Sprintf("go-%s-%d", t.Name(), rand.Uint32())
}

// must returns value. A panic ends the test with the place of the call.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func expect[T comparable](t *testing.T, what string, found, expected T) {
	t.Helper()
	if found != expected {
		t.Errorf("%s: expected %v, found %v", what, expected, found)
	}
}

// start runs a worker until the test ends.
func start(t *testing.T, client *codeq.Client, options ...codeq.WorkerOption) *codeq.Worker {
	worker := client.Worker(options...)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- worker.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		expect(t, "error of the worker", <-done, nil)
	})
	return worker
}

func TestStopsStrandNoTask(t *testing.T) {
	client, queue := realServer(t)
	ctx, handled := context.Background(), sync.Map{}
	tasks := make([]codeq.NewTask, 200)
	for place := range tasks {
		tasks[place] = codeq.NewTask{Queue: queue, MaxAttempts: 1}
	}
	stops := 20
	if isTimed {
		stops = 200
	}
	for turn := range stops {
		if must(client.Queue(ctx, queue)).Ready < 200 {
			must(client.CreateMany(ctx, tasks))
		}
		running, stop := context.WithCancel(ctx)
		worker := client.Worker(codeq.Slots(20), codeq.Consume(queue, func(ctx context.Context, _ any) error {
			if _, isRepeated := handled.LoadOrStore(codeq.CurrentTask(ctx).ID, true); isRepeated || codeq.CurrentTask(ctx).Attempt != 1 {
				t.Errorf("task %s has lost an attempt", codeq.CurrentTask(ctx).ID)
			}
			time.AfterFunc(time.Duration(turn%10)*time.Millisecond/2, stop)
			return nil
		}))
		expect(t, "error of the worker", worker.Run(running), nil)
		stop()
		if found := must(client.Queue(ctx, queue)); found.Leased+found.Dead+found.Delayed > 0 {
			t.Fatalf("the worker has stranded tasks: %+v", found)
		}
	}
}

func TestShorterLeaseOfAPolicy(t *testing.T) {
	client, queue := realServer(t)
	ctx := context.Background()
	policy := codeq.Policy{MaxAttempts: 8, Lease: &codeq.PolicyLease{MinSeconds: 1, DefaultSeconds: 2, MaxSeconds: 2}}
	must(client.SetPolicy(ctx, queue, policy))
	expect(t, "longest lease", must(client.Policy(ctx, queue)).Policy.Lease.MaxSeconds, 2)
	start(t, client, codeq.Lease(time.Hour), codeq.Consume(queue, func(context.Context, any) error {
		time.Sleep(3 * time.Second)
		return nil
	}))
	task := mustCreate(t, client, queue, nil, codeq.MaxAttempts(9))
	many := must(client.CreateMany(ctx, []codeq.NewTask{{Queue: queue}, {Queue: queue, MaxAttempts: 9}}))
	expect(t, "warnings", fmt.Sprint(len(task.Warnings), len(many[0].Warnings), len(many[1].Warnings)), "1 0 1")
	for _, warning := range many[1].Warnings {
		expect(t, "field", warning.Field, "maxAttempts")
	}
	// A stall can cost an attempt. Without extensions, each attempt fails.
	ended := must(client.Wait(ctx, task.ID))
	expect(t, "state", ended.State, codeq.Completed)
	expectTimely(t, "one attempt", ended.Attempt == 1)
	expect(t, "deletion", client.DeletePolicy(ctx, queue), nil)
}

func TestBatchWithDependencies(t *testing.T) {
	client, queue := realServer(t)
	ctx, ended := context.Background(), make(chan string, 1)
	start(t, client, codeq.Handle(queue, func(ctx context.Context, sum int) (int, error) {
		for _, earlier := range codeq.CurrentTask(ctx).DependsOn {
			var part int
			if err := earlier.DecodeResult(&part); err != nil {
				return 0, err
			}
			sum += part
		}
		return sum, nil
	}), codeq.Consume(queue+"-end", func(ctx context.Context, _ any) error {
		ended <- codeq.CurrentTask(ctx).BatchID
		return nil
	}))
	first := codeq.NewBatch{
		Key: queue, Open: true, WhenSucceeded: &codeq.NewTask{Queue: queue + "-end"},
		Tasks: []codeq.BatchTask{{Name: "one", Task: codeq.NewTask{Queue: queue, Payload: 1}}},
	}
	id := must(client.CreateBatch(ctx, first)).ID
	expect(t, "repeated batch", must(client.CreateBatch(ctx, first)).ID, id)
	must(client.AddToBatch(ctx, id, []codeq.BatchTask{{DependsOn: []string{"one"}, Task: codeq.NewTask{Queue: queue, Payload: 2}}}))
	expect(t, "sealed", must(client.SealBatch(ctx, id)).Sealed, true)
	expect(t, "batch of the callback", <-ended, id)
	expect(t, "counts", must(client.Batch(ctx, id)).Counts, codeq.BatchCounts{Completed: 2})
	members := must(client.BatchTasks(ctx, id, codeq.Paging{})).Items
	expect(t, "sum", must(codeq.Await[int](ctx, client, members[1].TaskID)), 3)
	open := must(client.CreateBatch(ctx, codeq.NewBatch{Open: true}))
	expect(t, "cancelled", must(client.CancelBatch(ctx, open.ID)).Cancelled, true)
}

func TestSchedules(t *testing.T) {
	client, queue := realServer(t)
	ctx, runs := context.Background(), make(chan *codeq.Task, 100)
	start(t, client, codeq.Consume(queue, func(ctx context.Context, _ any) error {
		runs <- codeq.CurrentTask(ctx)
		return nil
	}))
	must(client.SetSchedule(ctx, codeq.NewSchedule{Name: "often", Interval: time.Second, Task: codeq.NewTask{Queue: queue}}))
	if task := <-runs; task.ScheduleID != "often" || task.ScheduledFor.IsZero() {
		t.Errorf("expected a task of the schedule, found %+v", task)
	}
	expect(t, "paused", must(client.PauseSchedule(ctx, queue, "often")).Paused, true)
	expect(t, "queue", must(client.RunSchedule(ctx, queue, "often")).Queue, queue)
	expect(t, "next runs", len(must(client.ResumeSchedule(ctx, queue, "often")).NextRuns), 5)
	expect(t, "interval", must(client.Schedule(ctx, queue, "often")).IntervalSeconds, 1)
	start := time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)
	limited := must(client.SetSchedule(ctx, codeq.NewSchedule{
		Name: "often", Cron: "@daily", Overlap: "skip", StartAt: start, EndAt: start.AddDate(0, 0, 1), Task: codeq.NewTask{Queue: queue},
	}))
	expect(t, "overlap", limited.Overlap, "skip")
	expect(t, "runs in the period", len(limited.NextRuns), 2)
	expect(t, "period", limited.EndAt.Sub(limited.StartAt), 24*time.Hour)
	expect(t, "schedules", len(must(client.Schedules(ctx, queue, codeq.Paging{})).Items), 1)
	expect(t, "deletion", client.DeleteSchedule(ctx, queue, "often"), nil)
}

// finished waits until an operation has ended.
func finished(client *codeq.Client, operation *codeq.Operation) *codeq.Operation {
	until(func() bool {
		operation = must(client.Operation(context.Background(), operation.ID))
		return operation.State != "RUNNING"
	})
	return operation
}

func TestDeadLettersAndLists(t *testing.T) {
	// The workers of all tests have one name, for which the server lists the agent of the latest claim.
	client, queue := realServerAlone(t)
	ctx, filter := context.Background(), codeq.Filter{Queues: []string{queue}}
	worker := start(t, client, codeq.Instance("box-7"), codeq.Logger(slog.New(new(logRecorder))),
		codeq.Consume(queue, func(context.Context, any) error { return errors.New("no paper") }))
	var ids []string
	for number := range 3 {
		ids = append(ids, mustCreate(t, client, queue, number, codeq.MaxAttempts(1), codeq.Label("number", fmt.Sprint(number))).ID)
		must(client.Wait(ctx, ids[number]))
	}
	expect(t, "agent", must(client.Workers(ctx, queue, codeq.Paging{})).Items[0].Agent, "codeq-go/"+codeq.Version+" (8 slots)")
	worker.Shutdown(ctx)
	page := must(client.DeadLetters(ctx, filter, codeq.Paging{Limit: 2}))
	rest := must(client.DeadLetters(ctx, filter, codeq.Paging{Cursor: page.NextCursor}))
	expect(t, "pages", fmt.Sprint(len(page.Items), len(rest.Items)), "2 1")
	expect(t, "group", must(client.DeadLetterGroups(ctx, filter)).Groups[0].Count, 3)
	expect(t, "history", must(client.History(ctx, ids[0], codeq.Paging{})).Items[0].Type, "created")
	labelled := codeq.Filter{Queues: filter.Queues, Labels: map[string]string{"number": "1"}, CreatedAfter: time.Unix(1, 0)}
	expect(t, "payload", string(must(client.Tasks(ctx, labelled, codeq.Paging{})).Items[0].Payload), "1")

	expect(t, "state", must(client.Redrive(ctx, ids[0])).State, codeq.Ready)
	expect(t, "payload", string(must(client.Edit(ctx, ids[0], codeq.Changes{Payload: "new"})).Payload), `"new"`)
	expect(t, "redriven", finished(client, must(client.RedriveDeadLetters(ctx, codeq.Bulk{Filter: labelled}))).Changed, 1)
	expect(t, "purged letters", finished(client, must(client.PurgeDeadLetters(ctx, codeq.Bulk{Filter: filter}))).Changed, 1)
	expect(t, "cancelled", finished(client, must(client.CancelTasks(ctx, codeq.Bulk{Filter: labelled}))).Changed, 1)
	expect(t, "pause", must(client.PauseQueue(ctx, queue, "repair", time.Hour)).PauseReason, "repair")
	expect(t, "paused", must(client.ResumeQueue(ctx, queue)).Paused, false)
	expect(t, "ready", must(client.Queues(ctx, queue, codeq.Paging{})).Items[0].Ready, 1)
	expect(t, "a queue with a task stays", errors.Is(client.DeleteQueue(ctx, queue), codeq.QueueNotEmpty), true)
	expect(t, "purged tasks", finished(client, must(client.PurgeQueue(ctx, queue, codeq.Bulk{}))).Changed, 1)
	expect(t, "deletion", client.DeleteQueue(ctx, queue), nil)
	expect(t, "queues", len(must(client.Queues(ctx, queue, codeq.Paging{})).Items), 0)
	_, err := client.PurgeDeadLetters(ctx, codeq.Bulk{Filter: codeq.Filter{Queues: []string{""}}})
	expect(t, "empty queue name is refused", errors.Is(err, codeq.InvalidArgument), true)
}

func TestAnEmptyListSelectsNoTask(t *testing.T) {
	client, queue := realServer(t)
	ctx, queues := context.Background(), []string{queue}
	id := must(client.Create(ctx, queue, nil)).ID
	for _, filter := range []codeq.Filter{
		codeq.Filter{Queues: queues, CreatedBefore: time.Now().Add(time.Hour)}.WithIDs([]string{}),
		codeq.Filter{Queues: queues}.WithIDs(nil),
		{Queues: queues, States: []codeq.State{}},
	} {
		expect(t, "listed", len(must(client.Tasks(ctx, filter, codeq.Paging{})).Items), 0)
		expect(t, "cancelled", finished(client, must(client.CancelTasks(ctx, codeq.Bulk{Filter: filter}))).Changed, 0)
	}
	noQueues := codeq.Filter{Queues: []string{}}.WithIDs([]string{id})
	expect(t, "purged", finished(client, must(client.PurgeQueue(ctx, queue, codeq.Bulk{Filter: noQueues}))).Changed, 0)
	one := codeq.Filter{}.WithIDs([]string{id})
	expect(t, "with an id", finished(client, must(client.CancelTasks(ctx, codeq.Bulk{Filter: one}))).Changed, 1)
}

func TestAPurgeNeedsItsConditionsOrAll(t *testing.T) {
	realServer(t)
	client, ctx, queues := codeqtest.StartServer(t).Client(), t.Context(), []string{"mail"}
	for code, filters := range map[codeq.Code][]codeq.Filter{
		"confirmation_required": {{}},
		"invalid_filter":        {{Queues: queues, Labels: map[string]string{}}, {Queues: queues, PayloadFields: map[string]string{}}},
	} {
		for _, filter := range filters {
			must(client.DeadLetters(ctx, filter, codeq.Paging{}))
			_, err := client.PurgeDeadLetters(ctx, codeq.Bulk{Filter: filter})
			expect(t, fmt.Sprint(err), errors.Is(err, code), true)
		}
	}
	must(client.PurgeDeadLetters(ctx, codeq.Bulk{All: true}))
}

func TestArtifactsAndTrace(t *testing.T) {
	client, queue := realServer(t)
	const traceID = "0af7651916cd43dd8448eb211c80319c"
	ctx := codeq.WithTrace(context.Background(), codeq.Trace{Parent: "00-" + traceID + "-b7ad6b7169203331-01"})
	start(t, client, codeq.Consume(queue, func(ctx context.Context, _ any) error {
		return codeq.Attach(ctx, codeq.NewArtifact{Name: "out/trace.txt", Content: []byte(codeq.CurrentTrace(ctx).Parent)})
	}))
	task := must(client.Wait(ctx, must(client.Create(ctx, queue, nil)).ID))
	content := must(client.Artifact(ctx, task.ID, task.Artifacts[0].Name))
	expect(t, "the handler has the trace", strings.Contains(string(content), traceID), true)
}

func TestQuota(t *testing.T) {
	client, _ := realServer(t)
	ctx, tenant, quota := context.Background(), fmt.Sprint("go-", rand.Uint32()), codeq.Quota{MaxTasks: 1000, MaxBytes: 1 << 40}
	expect(t, "error", client.SetQuota(ctx, tenant, quota), nil)
	usage := must(client.Quota(ctx, tenant))
	expect(t, "quotas", [2]codeq.Quota{usage.Quota, usage.Own}, [2]codeq.Quota{quota, quota})
	expect(t, "the first shard has a part", usage.Shards[0].MaxTasks > 0, true)
	expect(t, "error", client.SetQuota(ctx, tenant, codeq.Quota{}), nil)
	expect(t, "removed", must(client.Quota(ctx, tenant)).Own, codeq.Quota{})
}
