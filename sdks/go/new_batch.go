package codeq

import (
	"encoding/json"
	"fmt"
	"slices"
)

const (
	// partTasks is the largest number of tasks that one request adds to a batch.
	partTasks = 10_000
	// partBytes leaves room for the other fields of the request.
	partBytes = batchBytes - 4<<10
	// partKeyBytes leaves room for the number of the part in the server's limit of 128 bytes.
	partKeyBytes = 120
)

// A NewBatch is a group of tasks that can depend on each other and have a common end.
type NewBatch struct {
	// Name and Labels find the batch in a [BatchFilter]. The name need not be unique.
	Name   string
	Labels map[string]string
	// Tasks has at most 10,000 elements. [Client.AddToBatch] adds more.
	Tasks []BatchTask
	// Open allows [Client.AddToBatch], until [Client.SealBatch] is called.
	Open bool
	// Key is the idempotency key of the batch. Without a key, the client generates one.
	Key string
	// WhenEnded is created when no task runs or can start, WhenSucceeded when all tasks have completed, and WhenDied
	// when the first task has failed or is dead. Each can be nil.
	WhenEnded, WhenSucceeded, WhenDied *NewTask
	// OnRedrive also applies to the child batches, which cannot have a rule of their own.
	OnRedrive RedriveRule
	// WhenFull applies to Tasks, and not to the tasks that are added later.
	WhenFull FullRule
}

// A RedriveRule is what a redrive in a batch does with the tasks and callbacks that followed from the failure.
// Default: [RepeatOnRedrive].
type RedriveRule string

// The rules for redrives in a batch.
const (
	RepeatOnRedrive RedriveRule = "repeat" // they run again
	KeepOnRedrive   RedriveRule = "keep"   // they do not run again, and the batch creates each callback once
)

// A FullRule is what happens to tasks at [PolicyLimits.MaxPending] or at a quota. Default: [WaitWhenFull].
type FullRule string

// The rules for full queues.
const (
	WaitWhenFull   FullRule = "wait"   // the tasks wait for free capacity
	RefuseWhenFull FullRule = "refuse" // the server refuses new tasks with status 429, and a bulk redrive skips a task
)

// AddOptions contains the options of [Client.AddToBatchWith] and [AddTasksWith].
type AddOptions struct {
	// Key identifies the whole call. It can be empty, and has at most 120 bytes.
	Key      string
	WhenFull FullRule
}

// A BatchTask is a task of a new batch.
type BatchTask struct {
	// Name is the name by which later tasks of the batch depend on this one.
	Name string
	// DependsOn contains the names of up to 100 earlier tasks that must complete first.
	DependsOn []string
	// DependsOnAll makes the task wait until the batch is sealed and its other tasks have completed, including those
	// that handlers add. It does not wait for tasks with DependsOnAll or their dependents. See [BatchResults].
	DependsOnAll bool
	// IfFailed applies to all dependencies. Default: [WaitForRedrive].
	IfFailed FailureRule
	// IfFailedByName replaces IfFailed for some names of DependsOn.
	IfFailedByName map[string]FailureRule
	// Task cannot have an idempotency key.
	Task NewTask
	// Key identifies a task that a handler adds in all its attempts, in place of the content.
	Key string
}

// A FailureRule is what happens to a task if one of its dependencies fails, is dead or is cancelled.
type FailureRule string

// The rules for failed dependencies.
const (
	WaitForRedrive  FailureRule = "wait"   // the task waits until the dependency is redriven and completes
	CancelDependent FailureRule = "cancel" // the task is cancelled
	RunAnyway       FailureRule = "run"    // the task starts, and finds the failure in [Dependency.State]
)

type wireBatch struct {
	Name      string               `json:"name,omitempty"`
	Labels    map[string]string    `json:"labels,omitempty"`
	Tasks     []json.RawMessage    `json:"tasks"`
	Callbacks map[string]*wireTask `json:"callbacks,omitempty"`
	Open      bool                 `json:"open,omitempty"`
	OnRedrive RedriveRule          `json:"onRedrive,omitempty"`
	WhenFull  FullRule             `json:"whenFull,omitempty"`
}

type wireBatchTask struct {
	*wireTask
	Name string `json:"name,omitempty"`
	// DependsOn contains names, and a wireDependency for each dependency with a rule of its own.
	DependsOn    []any       `json:"dependsOn,omitempty"`
	DependsOnAll bool        `json:"dependsOnAll,omitempty"`
	IfFailed     FailureRule `json:"ifFailed,omitempty"`
	ChildKey     string      `json:"key,omitempty"`
}

type wireDependency struct {
	Name     string      `json:"name"`
	IfFailed FailureRule `json:"ifFailed"`
}

func (b *NewBatch) wire() (*wireBatch, *Error) {
	tasks, fault := encodeTasks(b.Tasks)
	if fault != nil {
		return nil, fault
	}
	callbacks := map[string]*wireTask{}
	for when, task := range map[string]*NewTask{"ended": b.WhenEnded, "succeeded": b.WhenSucceeded, "died": b.WhenDied} {
		if task == nil {
			continue
		}
		if callbacks[when], fault = task.wire(); fault != nil {
			return nil, fault
		}
	}
	return &wireBatch{b.Name, b.Labels, tasks, callbacks, b.Open, b.OnRedrive, b.WhenFull}, nil
}

// encode returns the task in the format of the API. Equal tasks have the same text, because maps are written sorted.
func (t *BatchTask) encode() (json.RawMessage, *Error) {
	task, fault := t.Task.wire()
	if fault != nil {
		return nil, fault
	}
	for name := range t.IfFailedByName {
		if !slices.Contains(t.DependsOn, name) {
			return nil, invalid("IfFailedByName has a rule for %q, which is not in DependsOn", name)
		}
	}
	wire := wireBatchTask{wireTask: task, Name: t.Name, DependsOnAll: t.DependsOnAll, IfFailed: t.IfFailed, ChildKey: t.Key}
	for _, name := range t.DependsOn {
		if rule := t.IfFailedByName[name]; rule != "" {
			wire.DependsOn = append(wire.DependsOn, wireDependency{name, rule})
		} else {
			wire.DependsOn = append(wire.DependsOn, name)
		}
	}
	text, err := marshal(wire)
	if err != nil {
		return nil, invalid("cannot write the task for queue %q as JSON: %w", t.Task.Queue, err)
	}
	return text, nil
}

func encodeTasks(tasks []BatchTask) ([]json.RawMessage, *Error) {
	texts := make([]json.RawMessage, len(tasks))
	for place := range tasks {
		var fault *Error
		if texts[place], fault = tasks[place].encode(); fault != nil {
			return nil, fault
		}
	}
	return texts, nil
}

// A partWriter sends a list of tasks in as many requests as it needs. The same list always has the same parts.
type partWriter struct {
	// key identifies the list. The key of a part is this one with the number of the part.
	key  string
	send func(key string, tasks []json.RawMessage) error

	tasks []json.RawMessage
	bytes int
	// parts and sent are the numbers of requests and tasks that a server has accepted.
	parts, sent int
}

// isOnePart reports whether a partWriter sends the tasks in one request.
func isOnePart(tasks []json.RawMessage) bool {
	bytes := len(tasks) - 1
	for _, task := range tasks {
		bytes += len(task)
	}
	return len(tasks) == 1 || len(tasks) <= partTasks && bytes <= partBytes
}

func (w *partWriter) add(task json.RawMessage) error {
	if len(w.tasks) == partTasks || w.bytes+len(task) > partBytes {
		if err := w.flush(); err != nil {
			return err
		}
	}
	w.tasks, w.bytes = append(w.tasks, task), w.bytes+len(task)+len(",")
	return nil
}

func (w *partWriter) flush() error {
	if len(w.key) > partKeyBytes {
		return invalid("the key has %d bytes, the limit is %d", len(w.key), partKeyBytes)
	}
	if len(w.tasks) == 0 {
		return nil
	}
	if err := w.send(fmt.Sprintf("%s/%d", w.key, w.parts), w.tasks); err != nil {
		return err
	}
	w.parts, w.sent, w.tasks, w.bytes = w.parts+1, w.sent+len(w.tasks), nil, 0
	return nil
}

// finish sends the last part, unless the list has ended with an error. It returns the error of the whole list.
func (w *partWriter) finish(err error) error {
	if err == nil {
		err = w.flush()
	}
	failure, hasFailed := err.(*Error)
	if !hasFailed || w.sent == 0 {
		return err
	}
	partial := *failure
	partial.Definite, partial.Message = false, fmt.Sprintf("the first %d tasks were added; then: %s", w.sent, failure.Message)
	return &partial
}
