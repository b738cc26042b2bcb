package codeq

import (
	"cmp"
	"context"
	"net/url"
	"time"
)

const batchesPath = "/v1/codeq/batches"

// A NewBatch is a group of tasks that can depend on each other and have a common end.
type NewBatch struct {
	Tasks []BatchTask
	// Open allows [Client.AddToBatch], until [Client.SealBatch] is called.
	Open bool
	// Key is the idempotency key of the batch. Without a key, the client generates one.
	Key string
	// WhenEnded is created when no task runs or can start, WhenSucceeded when all tasks have completed, and WhenDied
	// when the first task has failed or is dead. Each can be nil.
	WhenEnded, WhenSucceeded, WhenDied *NewTask
}

// A BatchTask is a task of a new batch.
type BatchTask struct {
	// Name is the name by which later tasks of the batch depend on this one.
	Name string
	// DependsOn contains the names of earlier tasks that must complete first.
	DependsOn []string
	// Task cannot have an idempotency key.
	Task NewTask
}

// A Batch is a batch as a server returned it.
type Batch struct {
	ID        string      `json:"batchId"`
	Sealed    bool        `json:"sealed"`
	Cancelled bool        `json:"cancelled"`
	Counts    BatchCounts `json:"counts"`
	// Called contains the callback tasks that the batch has started.
	Called    []BatchCallback `json:"called"`
	CreatedAt time.Time       `json:"createdAt"`
	Warnings  []Warning       `json:"warnings"`
}

// BatchCounts are the numbers of tasks in a batch.
type BatchCounts struct {
	// Waiting tasks wait for others. Active ones are in their queues or with workers.
	Waiting, Active                    int
	Completed, Failed, Dead, Cancelled int
}

// A BatchCallback is a callback task that a batch has started.
type BatchCallback struct {
	// When is "ended", "succeeded" or "died".
	When   string `json:"when"`
	TaskID string `json:"taskId"`
}

// A BatchMember is a task of a batch.
type BatchMember struct {
	Number int    `json:"number"`
	Name   string `json:"name"`
	// State is "WAITING", "ACTIVE", or the state in which the task has ended.
	State State `json:"state"`
	// TaskID is empty until the task is in its queue.
	TaskID string `json:"taskId"`
}

type wireBatchTask struct {
	*wireTask
	Name      string   `json:"name,omitempty"`
	DependsOn []string `json:"dependsOn,omitempty"`
}

func wireBatchTasks(tasks []BatchTask) ([]wireBatchTask, *Error) {
	all := make([]wireBatchTask, len(tasks))
	for place, member := range tasks {
		wire, fault := member.Task.wire()
		if fault != nil {
			return nil, fault
		}
		all[place] = wireBatchTask{wire, member.Name, member.DependsOn}
	}
	return all, nil
}

func batchPath(id, action string) string { return batchesPath + "/" + url.PathEscape(id) + action }

// changeBatch sends a request that has no further effect if the client repeats it.
func (c *Client) changeBatch(ctx context.Context, path, key string, body any) (*Batch, error) {
	call := post(path, body)
	call.header = map[string]string{"Idempotency-Key": cmp.Or(key, randomHex(16))}
	return fetch[Batch](ctx, c, call)
}

// CreateBatch creates a batch with all its tasks, or with none.
func (c *Client) CreateBatch(ctx context.Context, batch NewBatch) (*Batch, error) {
	tasks, fault := wireBatchTasks(batch.Tasks)
	if fault != nil {
		return nil, fault
	}
	callbacks := map[string]*wireTask{}
	for when, task := range map[string]*NewTask{"ended": batch.WhenEnded, "succeeded": batch.WhenSucceeded, "died": batch.WhenDied} {
		if task == nil {
			continue
		}
		if callbacks[when], fault = task.wire(); fault != nil {
			return nil, fault
		}
	}
	return c.changeBatch(ctx, batchesPath, batch.Key, map[string]any{"tasks": tasks, "callbacks": callbacks, "open": batch.Open})
}

// AddToBatch adds tasks to an open batch.
func (c *Client) AddToBatch(ctx context.Context, id string, tasks []BatchTask) (*Batch, error) {
	wire, fault := wireBatchTasks(tasks)
	if fault != nil {
		return nil, fault
	}
	return c.changeBatch(ctx, batchPath(id, "/tasks"), "", map[string]any{"tasks": wire})
}

// SealBatch closes an open batch, so that it can end.
func (c *Client) SealBatch(ctx context.Context, id string) (*Batch, error) {
	return c.changeBatch(ctx, batchPath(id, "/tasks"), "", map[string]any{"seal": true})
}

// CancelBatch cancels a batch with its tasks.
func (c *Client) CancelBatch(ctx context.Context, id string) (*Batch, error) {
	return fetch[Batch](ctx, c, post(batchPath(id, "/cancel"), nil))
}

// Batch returns a batch.
func (c *Client) Batch(ctx context.Context, id string) (*Batch, error) {
	return fetch[Batch](ctx, c, get(batchPath(id, "")))
}

// BatchTasks lists the tasks of a batch.
func (c *Client) BatchTasks(ctx context.Context, id string, paging Paging) (*Page[BatchMember], error) {
	return list[BatchMember](ctx, c, batchPath(id, "/tasks"), "tasks", query{}, paging)
}
