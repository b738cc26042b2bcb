// Command conformance is the subject of the conformance scenarios. The protocol is described in sdks/conformance/README.md.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"codeq"
)

// A command is one line of the runner.
type command struct {
	ID          int               `json:"id"`
	Command     string            `json:"command"`
	Queue       string            `json:"queue"`
	Queues      []string          `json:"queues"`
	Payload     json.RawMessage   `json:"payload"`
	Payloads    []json.RawMessage `json:"payloads"`
	Priority    int               `json:"priority"`
	DelayMs     int               `json:"delayMs"`
	MaxAttempts int               `json:"maxAttempts"`
	Key         string            `json:"key"`
	TimeoutMs   int               `json:"timeoutMs"`
	Task        string            `json:"task"`
	Call        int               `json:"call"`
	Slots       int               `json:"slots"`
	LeaseMs     int               `json:"leaseMs"`
	GraceMs     *int              `json:"graceMs"`

	KeyMode          codeq.KeyBinding `json:"keyMode"`
	CountInterrupted bool             `json:"countInterrupted"`
	DefaultStop      bool             `json:"defaultStop"`

	AttemptTimeoutMs int    `json:"attemptTimeoutMs"`
	TraceParent      string `json:"traceParent"`
	Name             string `json:"name"`
	IntervalMs       int    `json:"intervalMs"`
	Many             int    `json:"many"`

	Fresh     bool      `json:"fresh"`
	Owner     string    `json:"owner"`
	Schedules []command `json:"schedules"`
	Version   int       `json:"version"`
	secondVersion
}

func (c *command) schedule() codeq.NewSchedule {
	task := codeq.NewTask{Queue: c.Queue, Payload: c.Payload}
	return codeq.NewSchedule{Name: c.Name, Interval: milliseconds(c.IntervalMs), Task: task}
}

// firstVersion and secondVersion are the payloads of two versions of an application.
type firstVersion struct {
	Dry  bool `json:"dry"`
	Days int  `json:"days"`
}

type secondVersion struct {
	firstVersion
	Notify bool `json:"notify"`
}

// payload returns the payload of the task to create.
func (c *command) payload() any {
	switch c.Version {
	case 1:
		return c.firstVersion
	case 2:
		return c.secondVersion
	}
	return c.Payload
}

func (c *command) handler(queue string) codeq.WorkerOption {
	switch {
	case c.Version == 1:
		return codeq.Handle(queue, echo[firstVersion])
	case c.Version == 2:
		return codeq.Handle(queue, echo[secondVersion])
	case c.Many > 0:
		return codeq.HandleMany(queue, c.Many, time.Second, handleMany)
	}
	return codeq.Handle(queue, handle)
}

func echo[P any](_ context.Context, payload P) (P, error) { return payload, nil }

// An act is the payload of a task.
type act struct {
	Act      string          `json:"act"`
	Value    json.RawMessage `json:"value"`
	Error    string          `json:"error"`
	AfterMs  *int            `json:"afterMs"`
	Ms       int             `json:"ms"`
	Bytes    int             `json:"bytes"`
	InResult bool            `json:"inResult"`
	Log      []string        `json:"log"`
	Queue    string          `json:"queue"`
	Queues   []string        `json:"queues"`
	Payload  json.RawMessage `json:"payload"`
}

type members = map[string]any

var (
	client = codeq.New()
	worker *codeq.Worker
	// isStopped says that the runner has stopped the worker.
	isStopped *atomic.Bool
	// aborts contains the function that cancels each running command, by its id.
	aborts  sync.Map
	output  sync.Mutex
	reasons = map[error]string{
		codeq.ErrLeaseLost: "lease_lost", codeq.ErrTimeout: "lease_lost", codeq.ErrCancelled: "cancelled", codeq.ErrStopping: "stopping",
	}
)

func main() {
	lines := bufio.NewReader(os.Stdin)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		var command command
		if err := json.Unmarshal(line, &command); err != nil {
			panic(err)
		}
		if command.Command == "work" || command.Command == "stop" {
			// These commands share the worker.
			write(answer(&command))
			continue
		}
		go func() { write(answer(&command)) }()
	}
}

// write writes a reply or an event.
func write(message members) {
	output.Lock()
	defer output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(message); err != nil {
		panic(err)
	}
}

// answer runs a command and returns its reply.
func answer(command *command) members {
	reply, err := run(command)
	if err != nil {
		reply = describeError(err)
	}
	reply["id"] = command.ID
	return reply
}

func describeError(err error) members {
	found := members{"code": "unexpected", "definite": false, "error": err.Error()}
	if failure, ok := errors.AsType[*codeq.Error](err); ok {
		found["code"], found["definite"] = failure.Code, failure.Definite
	}
	return found
}

func run(command *command) (members, error) {
	ctx, abort := context.WithCancel(context.Background())
	aborts.Store(command.ID, abort)
	defer aborts.Delete(command.ID)
	if command.TimeoutMs > 0 {
		limited, cancel := context.WithTimeout(ctx, milliseconds(command.TimeoutMs))
		defer cancel()
		ctx = limited
	}
	switch command.Command {
	case "create", "createTyped":
		client := client
		if command.Fresh {
			client = codeq.New()
			defer client.Close()
		}
		ctx = codeq.WithTrace(ctx, codeq.Trace{Parent: command.TraceParent})
		task, err := client.Create(ctx, command.Queue, command.payload(), codeq.Priority(command.Priority),
			codeq.Delay(milliseconds(command.DelayMs)), codeq.MaxAttempts(command.MaxAttempts), codeq.Key(command.Key),
			codeq.KeyMode(command.KeyMode), codeq.AttemptTimeout(milliseconds(command.AttemptTimeoutMs)))
		if err != nil {
			return nil, err
		}
		return members{"task": task.ID}, nil
	case "abort":
		if abort, isRunning := aborts.Load(command.Call); isRunning {
			abort.(context.CancelFunc)()
		}
		return members{"ok": true}, nil
	case "createMany":
		return createMany(ctx, command)
	case "await":
		task, err := client.Wait(ctx, command.Task)
		if errors.Is(err, context.DeadlineExceeded) {
			return members{"state": nil}, nil
		} else if err != nil {
			return nil, err
		}
		return members{
			"state": task.State, "result": task.Result, "error": task.Error, "errorType": task.ErrorType, "errorStack": task.ErrorStack,
		}, nil
	case "cancel":
		task, err := client.Cancel(ctx, command.Task)
		if err != nil {
			return nil, err
		}
		return members{"state": task.State}, nil
	case "schedule":
		_, err := client.SetSchedule(ctx, command.schedule())
		return members{"ok": true}, err
	case "work":
		options := []codeq.WorkerOption{codeq.Slots(command.Slots), codeq.Lease(milliseconds(command.LeaseMs))}
		if !command.DefaultStop {
			options = append(options, codeq.Grace(time.Hour))
		}
		if command.CountInterrupted {
			options = append(options, codeq.CountInterrupted())
		}
		for _, queue := range command.Queues {
			options = append(options, command.handler(queue))
		}
		if command.Owner != "" {
			var schedules []codeq.NewSchedule
			for _, each := range command.Schedules {
				schedules = append(schedules, each.schedule())
			}
			options = append(options, codeq.Schedules(command.Owner, schedules...))
		}
		worker, isStopped = client.Worker(options...), new(atomic.Bool)
		go func(worker *codeq.Worker, isStopped *atomic.Bool) {
			if err := worker.Run(context.Background()); err != nil {
				event := describeError(err)
				event["event"] = "ended"
				write(event)
			} else if !isStopped.Load() {
				write(members{"event": "drained"})
			}
		}(worker, isStopped)
		return members{"ok": true}, nil
	case "stop":
		if command.GraceMs != nil {
			grace, cancel := context.WithTimeout(ctx, milliseconds(*command.GraceMs))
			defer cancel()
			ctx = grace
		}
		isStopped.Store(true)
		worker.Shutdown(ctx)
		return members{"ok": true}, nil
	}
	return nil, errors.New("unknown command " + command.Command)
}

func createMany(ctx context.Context, command *command) (members, error) {
	tasks := make([]codeq.NewTask, len(command.Payloads))
	for place, payload := range command.Payloads {
		tasks[place] = codeq.NewTask{Queue: command.Queue, Payload: payload}
	}
	created, err := client.CreateMany(ctx, tasks)
	var refused codeq.BatchError
	if err != nil && !errors.As(err, &refused) {
		return nil, err
	}
	if errors.Is(refused[0], codeq.Unavailable) || errors.Is(refused[0], codeq.OutcomeUnknown) {
		return nil, refused[0]
	}
	ids := make([]any, len(created))
	for place, task := range created {
		if task != nil {
			ids[place] = task.ID
		}
	}
	return members{"tasks": ids}, nil
}

// handle processes a task as its payload says, and reports events.
func handle(ctx context.Context, act act) (any, error) {
	if act.Act == "nothing" {
		return nil, nil
	}
	logLines(ctx, act)
	task := codeq.CurrentTask(ctx)
	write(members{"event": "started", "task": task.ID, "attempt": task.Attempt})
	defer write(members{"event": "finished", "task": task.ID})
	switch act.Act {
	case "fail":
		return nil, codeq.Fail(errors.New(act.Error))
	case "retry":
		if act.AfterMs != nil {
			return nil, codeq.RetryAfter(milliseconds(*act.AfterMs), errors.New(act.Error))
		}
		return nil, errors.New(act.Error)
	case "throw":
		panic(act.Error)
	case "release":
		return nil, codeq.ErrRelease
	case "hang":
		time.Sleep(milliseconds(act.Ms))
	case "large":
		return members{"text": strings.Repeat("x", act.Bytes)}, nil
	case "garble":
		const text = "before \xff after"
		if act.InResult {
			return members{"text": text}, nil
		}
		panic(text)
	case "describe", "":
		return describeTask(task), nil
	case "sleep":
		return act.Value, sleep(ctx, milliseconds(act.Ms))
	case "progress":
		for {
			_ = codeq.ReportProgress(ctx, 50, "") // The protocol ignores these errors.
			if err := sleep(ctx, 100*time.Millisecond); err != nil {
				return nil, err
			}
		}
	case "create":
		created, err := client.Create(ctx, act.Queue, act.Payload)
		if err != nil {
			return nil, err
		}
		return members{"task": created.ID}, nil
	case "inputs":
		inputs := members{}
		for _, input := range task.DependsOn {
			inputs[input.Name] = reading(input.DecodeResult)
		}
		return inputs, nil
	case "collect":
		return collect(ctx, act.Queues)
	}
	return act.Value, nil
}

// sleep waits for length, or reports an interruption and returns its cause.
func sleep(ctx context.Context, length time.Duration) error {
	select {
	case <-time.After(length):
		return nil
	case <-ctx.Done():
		write(members{"event": "interrupted", "task": codeq.CurrentTask(ctx).ID, "reason": reasons[context.Cause(ctx)]})
		return context.Cause(ctx)
	}
}

// reading returns the value that decode reads, or its error.
func reading(decode func(target any) error) members {
	var value json.RawMessage
	if err := decode(&value); err != nil {
		return members{"error": err.Error()}
	}
	return members{"value": value}
}

func collect(ctx context.Context, queues []string) (_ members, failure error) {
	rows := []members{}
	for result, err := range codeq.BatchResultsOf(ctx, queues...) {
		if failure = err; err == nil {
			row := reading(result.DecodeResult)
			row["queue"], row["parent"], row["state"] = result.Queue, result.Parent, result.State
			rows = append(rows, row)
		}
	}
	return members{"rows": rows}, failure
}

func logLines(ctx context.Context, act act) {
	for _, line := range act.Log {
		codeq.Log(ctx, line)
	}
}

func describeTask(task *codeq.Task) members {
	results := members{}
	for _, earlier := range task.DependsOn {
		results[earlier.Name] = earlier.Result
	}
	known := members{"dependsOn": results, "batchId": task.BatchID, "traceParent": task.TraceParent}
	if !task.ScheduledFor.IsZero() {
		known["scheduledForMs"] = task.ScheduledFor.UnixMilli()
	}
	return known
}

func handleMany(_ context.Context, items []*codeq.Item[act]) error {
	var ids []string
	for _, item := range items {
		logLines(item.Context, item.Payload)
		ids = append(ids, item.Task.ID)
		if item.Result = item.Payload.Value; item.Payload.Act == "fail" {
			item.Err = codeq.Fail(errors.New(item.Payload.Error))
		}
	}
	write(members{"event": "called", "tasks": ids})
	return nil
}

func milliseconds(count int) time.Duration { return time.Duration(count) * time.Millisecond }
