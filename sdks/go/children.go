package codeq

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
)

// A childrenRequest adds tasks or a batch. The server applies it once for each key, or without one for each content.
type childrenRequest struct {
	LeaseToken string            `json:"leaseToken"`
	Key        string            `json:"key,omitempty"`
	Tasks      []json.RawMessage `json:"tasks,omitempty"`
	Batch      *wireBatch        `json:"batch,omitempty"`
}

func (r *running) addChildren(ctx context.Context, request childrenRequest) (*Batch, error) {
	request.LeaseToken = r.task.LeaseToken
	return fetch[Batch](ctx, r.client, post(taskPath(r.task.ID, "/children"), request))
}

// AddTasks adds tasks to the batch of the handler to which ctx belongs, even if the batch is sealed. For a task without
// a batch, it fails with [NotInBatch].
//
// The same tasks are added only once, however many calls and attempts of this task pass them. They must therefore not
// contain the current time or random values; see [AddTasksWithKey]. More than 10,000 tasks or 4 MiB need several
// requests, and must then also have the same order in each attempt.
func AddTasks(ctx context.Context, tasks []BatchTask) error { return AddTasksWithKey(ctx, "", tasks) }

// AddTasksWithKey is [AddTasks] for tasks that can differ between attempts. Only the first call of this task with a key
// has an effect. The key has at most 120 bytes.
func AddTasksWithKey(ctx context.Context, key string, tasks []BatchTask) error {
	current, err := runningOf(ctx, "AddTasks")
	if err != nil {
		return err
	}
	texts, fault := encodeTasks(tasks)
	if fault != nil {
		return fault
	}
	parts := partWriter{key: key}
	if key == "" {
		// Two parts can have the same content, so each one needs a key.
		parts.key = digest(texts)
	}
	parts.send = func(partKey string, part []json.RawMessage) error {
		if key == "" && len(part) == len(texts) {
			// The server recognises the tasks of a single request in any order.
			partKey = ""
		}
		_, err := current.addChildren(ctx, childrenRequest{Key: partKey, Tasks: part})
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
func AddBatch(ctx context.Context, batch NewBatch) (*Batch, error) {
	current, err := runningOf(ctx, "AddBatch")
	if err != nil {
		return nil, err
	}
	if batch.Open {
		return nil, invalid("a child batch cannot be open; its tasks can add others with AddTasks")
	}
	wire, fault := batch.wire()
	if fault != nil {
		return nil, fault
	}
	return current.addChildren(ctx, childrenRequest{Key: batch.Key, Batch: wire})
}

// BatchResults is [Client.AllBatchResults] for the batch of the handler to which ctx belongs.
func BatchResults(ctx context.Context) func(yield func(BatchResult, error) bool) {
	current, err := runningOf(ctx, "BatchResults")
	if err == nil && current.task.BatchID == "" {
		err = &Error{Code: NotInBatch, Message: "task " + current.task.ID + " belongs to no batch", Definite: true}
	}
	if err != nil {
		return func(yield func(BatchResult, error) bool) { yield(BatchResult{}, err) }
	}
	return current.client.AllBatchResults(ctx, current.task.BatchID)
}
