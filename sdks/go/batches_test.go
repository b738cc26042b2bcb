package codeq_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"codeq"
	"codeq/codeqtest"
)

var (
	quiet   = codeq.Logger(slog.New(slog.NewTextHandler(io.Discard, nil)))
	errOnce = codeq.RetryAfter(0, errors.New("the first attempt fails"))
)

// onBothServers runs a test with a real server and with the server in memory, which must behave alike.
func onBothServers(t *testing.T, test func(t *testing.T, client *codeq.Client, queue string)) {
	t.Run("memory", func(t *testing.T) { test(t, codeqtest.NewServer().Client(), "jobs") })
	t.Run("real", func(t *testing.T) {
		client, queue := realServer(t)
		test(t, client, strings.ReplaceAll(queue, "/", "-"))
	})
}

func collect[T any](items func(yield func(T, error) bool)) (all []T) {
	items(func(item T, err error) bool {
		all = append(all, must(item, err))
		return true
	})
	return all
}

func batchTasks[P any](queue string, payloads ...P) (tasks []codeq.BatchTask) {
	for _, payload := range payloads {
		tasks = append(tasks, codeq.BatchTask{Task: codeq.NewTask{Queue: queue, Payload: payload}})
	}
	return tasks
}

// runBatch creates a batch, processes it until it has ended, and returns it.
func runBatch(t *testing.T, client *codeq.Client, queue string, batch codeq.NewBatch, handlers ...codeq.WorkerOption) *codeq.Batch {
	ended := make(chan struct{}, 1)
	start(t, client, append(handlers, quiet, codeq.Consume(queue+"-end", func(context.Context, any) error {
		select {
		case ended <- struct{}{}:
		default: // A batch that continues ends again.
		}
		return nil
	}))...)
	batch.WhenEnded = &codeq.NewTask{Queue: queue + "-end"}
	id := must(client.CreateBatch(context.Background(), batch)).ID
	<-ended
	return must(client.Batch(context.Background(), id))
}

func TestRetryRepeatsNoChildAndNoStep(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		var steps, leaves, total atomic.Int64
		leaf, children := queue+"-leaf", make(chan *codeq.Batch, 2)
		parent := func(ctx context.Context, _ any) (int, error) {
			attempt, numbers := codeq.CurrentTask(ctx).Attempt, []int{1, 2}
			if attempt > 1 {
				slices.Reverse(numbers)
			}
			expect(t, "no tasks", codeq.AddTasks(ctx, nil), nil)
			expect(t, "same content", codeq.AddTasks(ctx, batchTasks(leaf, numbers...)), nil)
			expect(t, "same key", codeq.AddTasksWithKey(ctx, "tens", batchTasks(leaf, 10*attempt)), nil)
			children <- must(codeq.AddBatch(ctx, codeq.NewBatch{Name: "child", Tasks: batchTasks(leaf, 5)}))
			value := must(codeq.Step(ctx, "count", func(context.Context) (int, error) { return 100 * int(steps.Add(1)), nil }))
			if attempt == 1 {
				return 0, errOnce
			}
			return value, nil
		}
		sum := func(ctx context.Context, _ any) error {
			for _, result := range collect(codeq.BatchResults(ctx)) {
				var number int64
				expect(t, "error", result.DecodeResult(&number), nil)
				total.Add(number)
			}
			return nil
		}
		tasks := append([]codeq.BatchTask{{DependsOnAll: true, Task: codeq.NewTask{Queue: queue + "-sum"}}}, batchTasks(queue, 0)...)
		batch := runBatch(t, client, queue, codeq.NewBatch{Tasks: tasks}, codeq.Handle(queue, parent), codeq.Consume(queue+"-sum", sum),
			codeq.Handle(leaf, func(_ context.Context, number int) (int, error) {
				leaves.Add(1)
				return number, nil
			}))
		expect(t, "state", batch.State, codeq.BatchSucceeded)
		expect(t, "counts", batch.Counts, codeq.BatchCounts{Completed: 6})
		expect(t, "steps, leaves and sum", fmt.Sprint(steps.Load(), leaves.Load(), total.Load()), "1 4 113")
		first, second := <-children, <-children
		expect(t, "child", [3]string{second.ID, second.ParentID, second.Name}, [3]string{first.ID, batch.ID, "child"})
		results := collect(client.AllBatchResults(context.Background(), batch.ID))
		expect(t, "last result", results[len(results)-1].ChildBatchID, first.ID)
	})
}

func TestRetryAddsOnlyNewChildren(t *testing.T) {
	client, queue := realServer(t)
	leaf, leaves := queue+"-leaf", atomic.Int64{}
	parent := func(ctx context.Context, _ any) error {
		attempt, rows := codeq.CurrentTask(ctx).Attempt, []int{}
		for row := 19 + attempt; row > 0; row-- {
			rows = append(rows, row)
		}
		// The first row is also in the long list, and must run for both.
		long := batchTasks(leaf, json.RawMessage("1.0"))
		for range 4 + attempt {
			long = append(long, batchTasks(leaf, strings.Repeat("x", 900_000))...)
		}
		keyed := []codeq.BatchTask{{Key: "time", Task: codeq.NewTask{Queue: leaf, Payload: -attempt}}}
		for _, tasks := range [][]codeq.BatchTask{batchTasks(leaf, rows...), long, keyed} {
			expect(t, "error", codeq.AddTasks(ctx, tasks), nil)
		}
		must(codeq.AddBatch(ctx, codeq.NewBatch{Tasks: batchTasks(leaf, rows...)}))
		must(codeq.AddOrExtendBatch(ctx, "shifted", codeq.NewBatch{Tasks: batchTasks(leaf, attempt, attempt+1)}))
		if attempt == 1 {
			return errOnce
		}
		return nil
	}
	batch := runBatch(t, client, queue, codeq.NewBatch{Tasks: batchTasks(queue, 0)}, codeq.Consume(queue, parent),
		codeq.Handle(leaf, func(context.Context, any) (int64, error) { return leaves.Add(1), nil }))
	expect(t, "counts", batch.Counts, codeq.BatchCounts{Completed: 1 + 21 + 7 + 1 + 2})
	expect(t, "leaves", leaves.Load(), 21+7+1+21+3)
	for _, result := range collect(client.AllBatchResultsWith(context.Background(), batch.ID, codeq.ResultOptions{Children: true})) {
		expect(t, "only the child batches lack a result", result.DecodeResult(new(any)) != nil, result.ChildBatchID != "")
	}
}

func TestRerunsAndSkips(t *testing.T) {
	client, queue := realServer(t)
	ctx, task := context.Background(), codeq.NewTask{Queue: queue}
	tasks := []codeq.BatchTask{{Task: task}, {Name: "last", DependsOnAll: true, Task: task}}
	id := runBatch(t, client, queue, codeq.NewBatch{Tasks: tasks},
		codeq.Consume(queue, func(context.Context, any) error { return codeq.Fail(errors.New("no paper")) })).ID
	waiting := must(client.Tasks(ctx, codeq.Filter{BatchID: id, States: []codeq.State{codeq.Waiting}}, codeq.Paging{})).Items
	expect(t, "waiting task", waiting[0].Waiting.Name, "last")
	retry := codeq.Bulk{Filter: codeq.Filter{Queues: []string{queue}}, DryRun: true, SavedState: codeq.ClearSavedState}
	expect(t, "tasks to retry", finished(client, must(client.RetryTasks(ctx, retry))).Processed, 1)
	expect(t, "skipped", must(client.SkipInBatch(ctx, id, codeq.TaskInBatch{Name: "last"})).Counts.Skipped, 1)
	results := collect(client.AllBatchResultsWith(ctx, id, codeq.ResultOptions{Final: true}))
	expect(t, "error", results[0].Error, "no paper")
	expect(t, "missing result", strings.HasSuffix(results[1].DecodeResult(new(any)).Error(), "it was skipped"), true)
	must(client.RerunInBatch(ctx, id, codeq.TaskInBatch{Number: results[0].Number}))
	expect(t, "reruns", must(client.BatchTasks(ctx, id, codeq.Paging{})).Items[0].Reruns, 1)
}

func TestRulesForFailedDependencies(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		task, seen := codeq.NewTask{Queue: queue}, make(chan []codeq.Dependency, 1)
		batch := runBatch(t, client, queue, codeq.NewBatch{Tasks: []codeq.BatchTask{
			{Name: "good", Task: task},
			{Name: "bad", Task: codeq.NewTask{Queue: queue, Payload: true}},
			{Name: "waits", DependsOn: []string{"bad"}, Task: task},
			{Name: "skipped", DependsOn: []string{"bad"}, IfFailed: codeq.CancelDependent, Task: task},
			{
				DependsOn: []string{"good", "bad", "skipped"}, IfFailed: codeq.CancelDependent, Task: task,
				IfFailedByName: map[string]codeq.FailureRule{"bad": codeq.RunAnyway, "skipped": codeq.RunAnyway},
			},
		}}, codeq.Consume(queue, func(ctx context.Context, fails bool) error {
			if dependencies := codeq.CurrentTask(ctx).DependsOn; fails {
				return codeq.Fail(errors.New("no paper"))
			} else if len(dependencies) > 0 {
				seen <- dependencies
			}
			return nil
		}))
		expect(t, "state", batch.State, codeq.BatchFailed)
		expect(t, "counts", batch.Counts, codeq.BatchCounts{Waiting: 1, Completed: 2, Failed: 1, Cancelled: 1})
		var found []string
		for _, dependency := range <-seen {
			found = append(found, fmt.Sprintf("%s %t %t", dependency.State, dependency.TaskID != "", dependency.DecodeResult(new(any)) == nil))
		}
		expect(t, "state, id and result", strings.Join(found, ", "), "COMPLETED true true, FAILED true false, CANCELLED false false")
		failed := collect(client.AllBatchResults(context.Background(), batch.ID))[1]
		expect(t, "failed task", fmt.Sprintf("%d %s %t", failed.Number, failed.Name, failed.DecodeResult(new(any)) == nil), "1 bad false")
	})
}

func TestBatchCallsAreRefusedOutsideTheirPlace(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		ctx, tasks := context.Background(), batchTasks(queue+"-leaf", 1)
		start(t, client, codeq.Consume(queue, func(ctx context.Context, _ any) error {
			expect(t, "tasks without a batch", errors.Is(codeq.AddTasks(ctx, tasks), codeq.NotInBatch), true)
			_, err := codeq.AddBatch(ctx, codeq.NewBatch{Open: true})
			expect(t, "open child", errors.Is(err, codeq.InvalidArgument), true)
			codeq.BatchResults(ctx)(func(_ codeq.BatchResult, failure error) bool {
				err = failure
				return true
			})
			expect(t, "results without a batch", errors.Is(err, codeq.NotInBatch), true)
			return nil
		}))
		expect(t, "state", must(client.Wait(ctx, mustCreate(t, client, queue, nil).ID)).State, codeq.Completed)
		expect(t, "no handler", errors.Is(codeq.AddTasks(ctx, tasks), codeq.InvalidArgument), true)
		tasks[0].IfFailedByName = map[string]codeq.FailureRule{"other": codeq.RunAnyway}
		_, err := client.CreateBatch(ctx, codeq.NewBatch{Tasks: tasks})
		expect(t, "rule without a dependency", errors.Is(err, codeq.InvalidArgument), true)
	})
}

func TestListsAndRedrivesBatches(t *testing.T) {
	// The redrive of a batch can change any queue, so it conflicts with the operations of other tests.
	client, queue := realServerAlone(t)
	ctx, labels, repaired := context.Background(), map[string]string{"test": queue}, make(chan *codeq.Task, 1)
	tasks := []codeq.BatchTask{
		{Name: "first", Task: codeq.NewTask{Queue: queue, MaxAttempts: 1}},
		{DependsOn: []string{"first"}, Task: codeq.NewTask{Queue: queue + "-idle"}},
		{DependsOnAll: true, Task: codeq.NewTask{Queue: queue + "-idle"}},
	}
	failed := runBatch(t, client, queue, codeq.NewBatch{Name: queue + " Import", Labels: labels, Tasks: tasks},
		codeq.Consume(queue, func(ctx context.Context, _ any) error {
			if task := codeq.CurrentTask(ctx); task.Priority > 0 {
				repaired <- task
				return nil
			}
			return errors.Join(errors.New("no paper"), codeq.Save(ctx, "page", 1))
		}))
	open := must(client.CreateBatch(ctx, codeq.NewBatch{Name: queue, Labels: labels, Open: true}))
	for expected, filter := range map[string]codeq.BatchFilter{
		"label: " + open.ID + " " + failed.ID: {Labels: labels},
		"state: " + failed.ID:                 {Labels: labels, States: []codeq.BatchState{codeq.BatchFailed, codeq.BatchRunning}},
		"name: " + open.ID:                    {Name: queue},
		"search: " + failed.ID:                {Search: queue + " imp"},
		"parent:":                             {Labels: labels, ParentID: failed.ID},
	} {
		found := strings.Fields(expected)[0]
		for _, batch := range collect(client.AllBatches(ctx, filter)) {
			found += " " + batch.ID
		}
		expect(t, "batches", found, expected)
	}
	page := must(client.Batches(ctx, codeq.BatchFilter{Labels: labels}, codeq.Paging{Limit: 1}))
	rest := must(client.Batches(ctx, codeq.BatchFilter{Labels: labels}, codeq.Paging{Cursor: page.NextCursor}))
	expect(t, "second page", rest.Items[0].Name+" "+rest.Items[0].Labels["test"], queue+" Import "+queue)
	members := must(client.BatchTasks(ctx, failed.ID, codeq.Paging{})).Items
	expect(t, "graph", fmt.Sprint(members[1].DependsOn, members[2].DependsOnAll), fmt.Sprint([]int{members[0].Number}, true))

	own := codeq.Filter{BatchID: failed.ID}
	letter := must(client.DeadLetters(ctx, own, codeq.Paging{})).Items[0]
	expect(t, "dead letter", letter.ID, members[0].TaskID)
	expect(t, "the list omits the saved state", letter.SavedStateOmitted, true)
	expect(t, "tasks of another batch", len(must(client.Tasks(ctx, codeq.Filter{BatchID: open.ID}, codeq.Paging{})).Items), 0)
	expect(t, "bulk filter", finished(client, must(client.PurgeDeadLetters(ctx, codeq.Bulk{Filter: own, DryRun: true}))).Processed, 1)
	expect(t, "dry run", finished(client, must(client.RedriveBatch(ctx, failed.ID, codeq.BatchRedrive{DryRun: true}))).DryRun, true)
	priority := 7
	redrive := must(client.RedriveBatch(ctx, failed.ID, codeq.BatchRedrive{KeepAttempts: true, Priority: &priority}))
	expect(t, "redriven", finished(client, redrive).Changed, 1)
	task := <-repaired
	expect(t, "priority and attempt", fmt.Sprint(task.Priority, task.Attempt), "7 2")
	expect(t, "saved state", string(task.SavedState["page"]), "1")
}

func TestResultsOfSeveralPages(t *testing.T) {
	client, queue := realServer(t)
	batch := runBatch(t, client, queue, codeq.NewBatch{Tasks: batchTasks(queue, make([]int, 501)...)}, codeq.Slots(100),
		codeq.Consume(queue, func(context.Context, int) error { return nil }))
	results, calls := client.AllBatchResults(context.Background(), batch.ID), 0
	expect(t, "results", len(collect(results)), 501)
	results(func(codeq.BatchResult, error) bool {
		calls++
		return false
	})
	expect(t, "results until the loop ends", calls, 1)
}

func TestLongListsAreAddedOnce(t *testing.T) {
	client, queue := realServer(t)
	ctx := context.Background()
	// The tasks wait for the first one, so that they need no place in a queue. Their parts have the same content.
	long := make([]codeq.BatchTask, 20_000)
	for place := range long {
		long[place] = codeq.BatchTask{DependsOn: []string{"first"}, Task: codeq.NewTask{Queue: queue + "-idle"}}
	}
	first := codeq.BatchTask{Name: "first", Task: codeq.NewTask{Queue: queue}}
	id := must(client.CreateBatch(ctx, codeq.NewBatch{Open: true, Tasks: []codeq.BatchTask{first}})).ID
	for range 2 {
		batch := must(client.AddToBatchFrom(ctx, id, "import", func(yield func(codeq.BatchTask) bool) {
			for count := 0; count < 10_001 && yield(long[0]); count++ {
			}
		}))
		expect(t, "tasks of the producer", batch.Counts.Waiting, 10_001)
	}
	expect(t, "no further tasks", must(client.AddToBatch(ctx, id, nil)).Counts.Waiting, 10_001)
	added := make(chan error)
	start(t, client, quiet, codeq.Consume(queue, func(ctx context.Context, _ any) error {
		added <- errors.Join(codeq.AddTasks(ctx, long), codeq.AddTasks(ctx, long))
		return codeq.Fail(errors.New("the others must not start"))
	}))
	expect(t, "error", <-added, nil)
	expect(t, "all tasks", must(client.Batch(ctx, id)).Counts.Waiting, 30_001)
	must(client.CancelBatch(ctx, id))
}

func TestPartsAreLimitedByBytesAndSentAsTheyFill(t *testing.T) {
	var made atomic.Int64
	requests := make(chan string, 10)
	server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		var body struct{ Tasks []json.RawMessage }
		expect(t, "body", json.NewDecoder(request.Body).Decode(&body), nil)
		requests <- fmt.Sprint(request.Header.Get("Idempotency-Key"), " ", len(body.Tasks), made.Load())
		if len(requests) == 2 {
			writer.WriteHeader(http.StatusConflict)
		}
		fmt.Fprint(writer, `{"code": "batch_sealed", "detail": "the batch is sealed", "definite": true}`)
	}))
	defer server.Close()
	task := batchTasks("large", strings.Repeat("é", 500_000))[0]
	_, err := codeq.New(codeq.Endpoints(server.URL)).AddToBatchFrom(context.Background(), "b", "k", func(yield func(codeq.BatchTask) bool) {
		for made.Add(1); yield(task); made.Add(1) {
		}
	})
	expect(t, "key, tasks and tasks made", <-requests+", "+<-requests, "k/0 4 5, k/1 4 9")
	expect(t, "error", err.Error(), "codeq: the first 4 tasks were added; then: the batch is sealed (batch_sealed)")
	expect(t, "definite", err.(*codeq.Error).Definite, false)
}

func TestSlowRates(t *testing.T) {
	client, queue := realServer(t)
	ctx := context.Background()
	limits := codeq.PolicyLimits{ClaimIntervalSeconds: 600, ClaimBurst: 1, ClaimIntervalSecondsPerKey: 3600, ClaimBurstPerKey: 1}
	must(client.SetPolicy(ctx, queue, codeq.Policy{Limits: &limits}))
	expect(t, "limits of the queue", *must(client.Policy(ctx, queue)).Policy.Limits, limits)
	tenant, own := strings.ToLower(queue), codeq.TenantLimits{MaxInFlight: 3, ClaimIntervalSeconds: 90, ClaimBurst: 2}
	expect(t, "error", client.SetTenantLimits(ctx, tenant, own), nil)
	expect(t, "limits of the tenant", *must(client.TenantLimits(ctx, tenant)), own)
	expect(t, "error", client.SetTenantLimits(ctx, tenant, codeq.TenantLimits{}), nil)
	expect(t, "removed", *must(client.TenantLimits(ctx, tenant)), codeq.TenantLimits{})
}
