package codeq_test

import (
	"bufio"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

func TestHandlerInMemory(t *testing.T) {
	ctx := context.Background()
	server := codeqtest.NewServer()
	client, worker := server.Client(), server.Start(t, codeq.Handle("mail", send))
	task, err := client.Create(ctx, "mail", Mail{To: "you@example.org"})
	if err != nil {
		t.Fatal(err)
	}
	if sent, err := codeq.Await[Sent](ctx, client, task.ID); err != nil || sent.Bytes != 15 {
		t.Errorf("expected 15 bytes, found %v, %v", sent, err)
	}
	for name, payload := range map[string]any{"no such user": Mail{}, "invalid payload": "text"} {
		task, err := client.Create(ctx, "mail", payload)
		if err != nil {
			t.Fatal(err)
		}
		_, err = codeq.Await[Sent](ctx, client, task.ID)
		var failed *codeq.TaskError
		if !errors.As(err, &failed) || failed.Task.State != codeq.Failed || failed.Task.Attempt != 1 {
			t.Errorf("%s: expected a task that failed at once, found %v", name, err)
		}
	}
	worker.Shutdown(ctx)
	if summary := worker.Summary(); summary != (codeq.Summary{Completed: 1, Failed: 2}) {
		t.Errorf("expected 1 completed and 2 failed tasks, found %+v", summary)
	}
}

// TestTasksOfServer checks what a test can learn about the tasks that the program under test creates.
func TestTasksOfServer(t *testing.T) {
	server := codeqtest.NewServer()
	server.Start(t, codeq.Handle("mail", send))
	for _, queue := range []string{"mail", "other", "mail"} {
		if _, err := server.Client().Create(context.Background(), queue, Mail{To: queue}, codeq.Delay(time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	server.Wait()
	sent, other := server.Tasks("mail"), server.Tasks("other")
	if len(sent) != 2 || sent[0].State != codeq.Completed || string(sent[1].Result) != `{"bytes":4}` {
		t.Errorf("expected two completed tasks, found %+v", sent)
	}
	if len(other) != 1 || other[0].State != codeq.Ready || string(other[0].Payload) != `{"to":"other"}` {
		t.Errorf("expected one waiting task, found %+v", other)
	}
}

// TestReleaseFor checks that a handler can report its progress and return its task for later.
func TestReleaseFor(t *testing.T) {
	ctx, server := context.Background(), codeqtest.NewServer()
	calls := 0
	worker := server.Start(t, codeq.Slots(1), codeq.Consume("film", func(ctx context.Context, _ any) error {
		calls++
		if err := codeq.ReportProgress(ctx, 40*calls, codeq.CurrentTask(ctx).Labels["customer"]); err != nil {
			return err
		}
		if calls == 1 {
			return codeq.ReleaseFor(time.Hour)
		}
		return nil
	}))
	if _, err := server.Client().Create(ctx, "film", nil, codeq.Label("customer", "7")); err != nil {
		t.Fatal(err)
	}
	server.Wait()
	worker.Shutdown(ctx)
	if task := server.Tasks("film")[0]; task.Progress != 80 || task.ProgressText != "7" || task.Attempt != 1 {
		t.Errorf("expected the progress of the second run and one attempt, found %+v", task)
	}
	if summary := worker.Summary(); summary != (codeq.Summary{Completed: 1, Released: 1}) {
		t.Errorf("expected a released and a completed task, found %+v", summary)
	}
	if err := codeq.ReportProgress(ctx, 1, ""); err == nil {
		t.Error("expected an error outside of a handler")
	}
}

// TestKeyMode checks that an idempotency key can be bound until the end of its task.
func TestKeyMode(t *testing.T) {
	ctx, server := context.Background(), codeqtest.NewServer()
	create := func(payload int, mode codeq.KeyBinding) *codeq.Task {
		task, err := server.Client().Create(ctx, "report", payload, codeq.Key("k"), codeq.KeyMode(mode))
		if err != nil {
			t.Fatal(err)
		}
		return task
	}
	first := create(1, codeq.UntilEnded)
	if again := create(2, codeq.UntilEnded); again.ID != first.ID {
		t.Errorf("expected the first task, found %+v", again)
	}
	create(3, codeq.Replace)
	if tasks := server.Tasks("report"); len(tasks) != 2 || tasks[0].State != codeq.Cancelled || tasks[1].State != codeq.Ready {
		t.Errorf("expected that the second task replaces the first, found %+v", tasks)
	}
}

func TestPanicIsRetried(t *testing.T) {
	ctx, server := context.Background(), codeqtest.NewServer()
	worker := server.Start(t, codeq.Handle("sum", func(ctx context.Context, numbers []int) (int, error) {
		if codeq.CurrentTask(ctx).Attempt == 1 {
			panic("out of paper")
		}
		return numbers[0] + numbers[1], nil
	}))
	task, err := server.Client().Create(ctx, "sum", []int{1, 2})
	if err != nil {
		t.Fatal(err)
	}
	if sum, err := codeq.Await[int](ctx, server.Client(), task.ID); err != nil || sum != 3 {
		t.Errorf("expected 3, found %d, %v", sum, err)
	}
	worker.Shutdown(ctx)
	if summary := worker.Summary(); summary != (codeq.Summary{Completed: 1, Retried: 1}) {
		t.Errorf("expected a retried and a completed attempt, found %+v", summary)
	}
}

// TestInterruptions checks the cause with which the context of a handler is cancelled, and what happens to the task.
func TestInterruptions(t *testing.T) {
	for _, test := range []struct {
		name  string
		stop  func(client *codeq.Client, id string, end context.CancelFunc)
		cause error
		state codeq.State
	}{
		{"cancel", func(client *codeq.Client, id string, _ context.CancelFunc) {
			if _, err := client.Cancel(context.Background(), id); err != nil {
				t.Error(err)
			}
		}, codeq.ErrCancelled, codeq.Cancelled},
		{"force", func(client *codeq.Client, id string, _ context.CancelFunc) {
			if task, err := client.Cancel(context.Background(), id, codeq.Force(), codeq.Reason("enough")); err != nil || task.Error != "enough" {
				t.Error(task, err)
			}
		}, codeq.ErrLeaseLost, codeq.Cancelled},
		{"stop", func(_ *codeq.Client, _ string, end context.CancelFunc) { end() }, codeq.ErrStopping, codeq.Ready},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			ctx, end := context.WithCancel(context.Background())
			defer end()
			client := newClient()
			started, causes, done := make(chan string, 1), make(chan error, 1), make(chan error, 1)
			long := func(ctx context.Context, _ any) error {
				started <- codeq.CurrentTask(ctx).ID
				<-ctx.Done()
				causes <- context.Cause(ctx)
				return ctx.Err()
			}
			worker := client.Worker(codeq.Consume("long", long), codeq.Lease(limit(300*time.Millisecond)), codeq.Grace(10*time.Millisecond))
			go func() { done <- worker.Run(ctx) }()
			if _, err := client.Create(ctx, "long", nil); err != nil {
				t.Fatal(err)
			}
			id := <-started
			test.stop(client, id, end)
			if cause := <-causes; !errors.Is(cause, test.cause) {
				t.Errorf("expected the cause %v, found %v", test.cause, cause)
			}
			end()
			if err := <-done; err != nil {
				t.Error(err)
			}
			if task, err := client.Task(context.Background(), id); err != nil || task.State != test.state {
				t.Errorf("expected the state %v, found %v, %v", test.state, task, err)
			}
		})
	}
}

func TestWorkerThatCannotStart(t *testing.T) {
	client := newClient()
	mail := codeq.Handle("mail", send)
	for name, options := range map[string][]codeq.WorkerOption{
		"no handler":   {},
		"two handlers": {mail, mail},
		"no slots":     {mail, codeq.Slots(0)},
		"no lease":     {mail, codeq.Lease(0)},
	} {
		if err := client.Worker(options...).Run(context.Background()); !errors.Is(err, codeq.InvalidArgument) {
			t.Errorf("%s: expected an invalid argument, found %v", name, err)
		}
	}
	worker := client.Worker(mail)
	ctx, end := context.WithCancel(context.Background())
	end()
	if err := worker.Run(ctx); err != nil {
		t.Error(err)
	}
	if err := worker.Run(ctx); !errors.Is(err, codeq.InvalidArgument) {
		t.Errorf("expected an error for a second run, found %v", err)
	}
}

// TestMain runs the worker program of TestSignals if the environment asks for it.
func TestMain(m *testing.M) {
	if os.Getenv("CODEQ_TEST_WORKER") == "" {
		os.Exit(m.Run())
	}
	codeq.Run(codeq.Consume("long", func(ctx context.Context, length time.Duration) error {
		os.Stdout.WriteString("started\n")
		select {
		case <-time.After(length):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}))
}

// TestSignals checks that a worker program finishes its tasks after one signal, and returns them after two.
func TestSignals(t *testing.T) {
	for signals, expected := range map[int]codeq.State{1: codeq.Completed, 2: codeq.Ready} {
		server := codeqtest.NewServer()
		web := httptest.NewServer(server)
		defer web.Close()
		length := map[int]time.Duration{1: time.Second, 2: time.Hour}[signals]
		if _, err := server.Client().Create(context.Background(), "long", length); err != nil {
			t.Fatal(err)
		}
		worker := exec.Command(os.Args[0])
		worker.Env = append(os.Environ(), "CODEQ_TEST_WORKER=yes", "CODEQ_ENDPOINTS="+web.URL)
		output, err := worker.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		diagnostics, err := worker.StderrPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := worker.Start(); err != nil {
			t.Fatal(err)
		}
		if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(diagnostics)
		lines.Scan() // processing tasks
		for range signals {
			if err := worker.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}
			lines.Scan() // stopping, stopped
		}
		for lines.Scan() {
		}
		if err := worker.Wait(); err != nil {
			t.Errorf("%d signals: the worker failed: %v", signals, err)
		}
		if state := server.Tasks("long")[0].State; state != expected {
			t.Errorf("%d signals: expected the state %s, found %s", signals, expected, state)
		}
	}
}

// TestResultsWaitWithoutTheirSlots holds back the reports of a worker with one slot. It runs a second task but no
// third one, and stops only when both are reported.
func TestResultsWaitWithoutTheirSlots(t *testing.T) {
	arrived, proceed := make(chan struct{}, 3), make(chan struct{})
	server, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, _ string, pass func()) {
		if strings.HasSuffix(request.URL.Path, "/results") {
			arrived <- struct{}{}
			<-proceed
		}
		pass()
	})
	for range 3 {
		mustCreate(t, client, "mail", Mail{To: "you@example.org"})
	}
	ctx, stop := context.WithCancel(context.Background())
	handled, done := make(chan struct{}, 3), make(chan error)
	worker := client.Worker(codeq.Slots(1), codeq.Consume("mail", func(context.Context, Mail) error {
		handled <- struct{}{}
		return nil
	}))
	go func() { done <- worker.Run(ctx) }()
	<-arrived
	<-handled
	<-handled
	// No event shows that the worker claims nothing, or that it has begun to stop.
	time.Sleep(50 * time.Millisecond)
	expect(t, "state of the third task", server.Tasks("mail")[2].State, codeq.Ready)
	stop()
	time.Sleep(50 * time.Millisecond)
	close(proceed)
	expect(t, "error of the worker", <-done, nil)
	expect(t, "both tasks are completed", worker.Summary().Completed >= 2, true)
}
