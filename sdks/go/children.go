package codeq

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
)

// A childrenRequest adds tasks or a batch.
type childrenRequest struct {
	LeaseToken string            `json:"leaseToken"`
	Key        string            `json:"key,omitempty"`
	BatchKey   string            `json:"batchKey,omitempty"`
	Tasks      []json.RawMessage `json:"tasks,omitempty"`
	Batch      *wireBatch        `json:"batch,omitempty"`
	WhenFull   FullRule          `json:"whenFull,omitempty"`
}

func (r *running) addChildren(ctx context.Context, request childrenRequest) (*Batch, error) {
	request.LeaseToken = r.task.LeaseToken
	batch := new(Batch)
	if err := r.send(ctx, post(taskPath(r.task.ID, "/children"), request), batch); err != nil {
		return nil, err
	}
	for _, warning := range batch.Warnings {
		if warning.Field == "key" || warning.Field == "tasks" {
			r.log.worker.log.Warn("the server warns about the children of a task", "task", r.task.ID, "detail", warning.Detail)
		}
	}
	return batch, nil
}

// AddTasks adds tasks to the batch of the handler to which ctx belongs, even if the batch is sealed. For a task without
// a batch, it fails with [NotInBatch].
//
// A later attempt adds only the tasks that are new, by their content or [BatchTask.Key]. Equal calls have one effect.
func AddTasks(ctx context.Context, tasks []BatchTask) error { return AddTasksWithKey(ctx, "", tasks) }

// AddTasksWithKey is [AddTasks] with a key for the whole call. Only the first call of this task with a key
// has an effect. The key has at most 120 bytes.
func AddTasksWithKey(ctx context.Context, key string, tasks []BatchTask) error {
	return AddTasksWith(ctx, tasks, AddOptions{Key: key})
}

// AddTasksWith is [AddTasks] with options. The key is that of [AddTasksWithKey].
func AddTasksWith(ctx context.Context, tasks []BatchTask, options AddOptions) error {
	current, err := runningOf(ctx, "AddTasks")
	if err != nil {
		return err
	}
	texts, fault := encodeTasks(tasks)
	if fault != nil {
		return fault
	}
	key := options.Key
	parts := partWriter{key: key}
	var numbers []int
	isLong := !isOnePart(texts)
	if key == "" {
		// Stored batches have recorded the key of each part, so it must not change.
		parts.key = digest(texts)
		hasKeys := slices.ContainsFunc(tasks, func(task BatchTask) bool { return task.Key != "" })
		numbers = current.children.number(texts, isLong || hasKeys)
	}
	parts.send = func(partKey string, part []json.RawMessage) error {
		if key == "" && !isLong {
			partKey = ""
		}
		for place := 0; numbers != nil && place < len(part); place++ {
			// One occurrence makes the server compare all tasks of a request that has a key.
			if at := parts.sent + place; tasks[at].Key == "" && (numbers[at] > 0 || isLong && place == 0) {
				part[place] = withOccurrence(part[place], numbers[at])
			}
		}
		_, err := current.addChildren(ctx, childrenRequest{Key: partKey, Tasks: part, WhenFull: options.WhenFull})
		return err
	}
	for place := 0; place < len(texts) && err == nil; place++ {
		err = parts.add(texts[place])
	}
	return parts.finish(err)
}

func digest(texts []json.RawMessage) string {
	hash := sha256.New()
	for _, text := range texts {
		hash.Write(text)
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// AddBatch creates a child batch, which counts as one task in the batch of the handler to which ctx belongs. It cannot
// be open. As with [AddTasks], this task creates it only once: for each [NewBatch.Key], or else for each content.
// Without a key, a later attempt extends it if it has the same name, labels and callbacks and shares a task with it.
func AddBatch(ctx context.Context, batch NewBatch) (*Batch, error) {
	return AddOrExtendBatch(ctx, "", batch)
}

// AddOrExtendBatch is [AddBatch] for a child batch that batchKey identifies. A later call adds the tasks that it lacks.
func AddOrExtendBatch(ctx context.Context, batchKey string, batch NewBatch) (*Batch, error) {
	current, err := runningOf(ctx, "AddBatch")
	if err != nil {
		return nil, err
	}
	if batch.Open {
		return nil, invalid("a child batch cannot be open; its tasks can add others with AddTasks")
	}
	if batch.OnRedrive != "" {
		return nil, invalid("a child batch cannot have OnRedrive; it follows its parent")
	}
	wire, fault := batch.wire()
	if fault != nil {
		return nil, fault
	}
	wire.WhenFull = "" // It belongs to the request.
	return current.addChildren(ctx, childrenRequest{Key: batch.Key, BatchKey: batchKey, Batch: wire, WhenFull: batch.WhenFull})
}

// BatchResults is [Client.AllBatchResults] for the batch of the handler to which ctx belongs.
func BatchResults(ctx context.Context) func(yield func(BatchResult, error) bool) {
	return BatchResultsWith(ctx, ResultOptions{})
}

// BatchResultsOf is [BatchResults] with only the tasks of queues; see [Client.AllBatchResultsOf].
func BatchResultsOf(ctx context.Context, queues ...string) func(yield func(BatchResult, error) bool) {
	current, err := runningInBatch(ctx)
	if err != nil {
		return func(yield func(BatchResult, error) bool) { yield(BatchResult{}, err) }
	}
	return current.client.AllBatchResultsOf(ctx, current.task.BatchID, queues...)
}

// BatchResultsWith is [BatchResults] with options.
func BatchResultsWith(ctx context.Context, options ResultOptions) func(yield func(BatchResult, error) bool) {
	current, err := runningInBatch(ctx)
	if err != nil {
		return func(yield func(BatchResult, error) bool) { yield(BatchResult{}, err) }
	}
	return current.client.AllBatchResultsWith(ctx, current.task.BatchID, options)
}

// runningInBatch returns the attempt to which ctx belongs, if its task has a batch.
func runningInBatch(ctx context.Context) (*running, error) {
	current, err := runningOf(ctx, "BatchResults")
	if err == nil && current.task.BatchID == "" {
		return nil, &Error{Code: NotInBatch, Message: "task " + current.task.ID + " belongs to no batch", Definite: true}
	}
	return current, err
}
