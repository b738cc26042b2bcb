package codeq

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A BatchFilter selects batches. A batch must match all fields that are set.
type BatchFilter struct {
	States []BatchState
	// Name is the whole name, and Search a part of it in any case.
	Name, Search string
	Labels       map[string]string
	// ParentID selects the child batches of a batch.
	ParentID string
	// Outermost leaves out child batches.
	Outermost bool
}

// Batches lists batches, the newest first.
func (c *Client) Batches(ctx context.Context, filter BatchFilter, paging Paging) (*Page[*Batch], error) {
	if slices.Contains(filter.States, "") {
		return nil, invalid("the filter contains an empty state")
	}
	parameters := query{
		"name": {filter.Name}, "search": {filter.Search}, "label": pairTexts(filter.Labels), "parentId": {filter.ParentID},
	}
	for _, state := range filter.States {
		parameters["state"] = append(parameters["state"], string(state))
	}
	if filter.Outermost {
		parameters["outermost"] = []string{"true"}
	}
	if paging.Cursor == "" {
		parameters = parameters.current()
	}
	return list[*Batch](ctx, c, batchesPath, "batches", parameters, paging)
}

// AllBatches returns an iterator over all pages of [Client.Batches]. It ends after an error.
func (c *Client) AllBatches(ctx context.Context, filter BatchFilter) func(yield func(*Batch, error) bool) {
	return allPages(func(paging Paging) (*Page[*Batch], error) { return c.Batches(ctx, filter, paging) })
}

// A BatchMember is a task of a batch, or a child batch.
type BatchMember struct {
	Number int    `json:"number"`
	Name   string `json:"name"`
	// State is "WAITING", "ACTIVE", or the state in which the task has ended.
	State State `json:"state"`
	// TaskID is empty until the task is in its queue.
	TaskID       string `json:"taskId"`
	ChildBatchID string `json:"childBatchId"`
	// DependsOn contains the numbers of other members.
	DependsOn    []int  `json:"dependsOn"`
	DependsOnAll bool   `json:"dependsOnAll"`
	Queue        string `json:"command"`
	// Parent is the number of the task that has added it, or nil.
	Parent *int `json:"parent"`
	// HeldBy is the limit at which it waits for room, or empty.
	HeldBy string `json:"heldBy"`
	Error  string `json:"error"`
	// Skipped reports whether the batch continues without the task. Its state is [Cancelled].
	Skipped bool `json:"skipped"`
	// Outdated reports whether its inputs have changed since its start.
	Outdated   bool      `json:"outdated"`
	Reruns     int       `json:"reruns"`
	StartedAt  time.Time `json:"startedAt"`
	FinishedAt time.Time `json:"finishedAt"`
}

// BatchTasks lists the tasks of a batch.
func (c *Client) BatchTasks(ctx context.Context, id string, paging Paging) (*Page[BatchMember], error) {
	return list[BatchMember](ctx, c, batchPath(id, "/tasks"), "tasks", query{}, paging)
}

// A BatchResult is the outcome of a task of a batch, or of a child batch.
type BatchResult struct {
	Number int    `json:"number"`
	Name   string `json:"name"`
	// State is [Completed], [Failed], [Dead] or [Cancelled].
	State        State  `json:"state"`
	TaskID       string `json:"taskId"`
	ChildBatchID string `json:"childBatchId"`
	// Result is set for a completed task, and with [ResultOptions.Children] for a child batch.
	Result json.RawMessage `json:"result"`
	// ResultOmitted reports whether the task has completed, but the server no longer keeps its result.
	ResultOmitted bool `json:"resultOmitted"`
	// NoResult reports whether it is a child batch that has succeeded without a final task.
	NoResult bool   `json:"noResult"`
	Error    string `json:"error"`
	// Skipped reports whether the batch continues without the task. Its state is [Cancelled].
	Skipped bool `json:"skipped"`
	// Queue is empty for a child batch.
	Queue string `json:"command"`
	// Parent is the number of the task that has added it, or nil.
	Parent *int `json:"parent"`
}

// DecodeResult parses the result as [Task.DecodeResult] does. It fails if the result is missing, or with the task's
// error if the task has not completed. Without [ResultOptions.Children], it leaves target unchanged for a child batch.
func (r *BatchResult) DecodeResult(target any) error {
	switch {
	case r.Skipped:
		return fmt.Errorf("codeq: task number %d of the batch has no result: it was skipped", r.Number)
	case r.NoResult:
		return fmt.Errorf("codeq: the child batch %s has no result: it has no final task", r.ChildBatchID)
	case r.State != Completed:
		return fmt.Errorf("codeq: task number %d of the batch has no result: %s", r.Number, describeEnd(r.State, r.Error))
	case r.ResultOmitted:
		return fmt.Errorf("codeq: the server no longer keeps the result of task number %d of the batch", r.Number)
	}
	return decodeResult(r.TaskID, r.Result, target)
}

// BatchResults lists the ended tasks of a batch by number, except those with [BatchTask.DependsOnAll] and their
// dependents.
func (c *Client) BatchResults(ctx context.Context, id string, paging Paging) (*Page[BatchResult], error) {
	return list[BatchResult](ctx, c, batchPath(id, "/results"), "results", query{}, paging)
}

// AllBatchResults returns an iterator over all pages of [Client.BatchResults]. It ends after an error.
func (c *Client) AllBatchResults(ctx context.Context, id string) func(yield func(BatchResult, error) bool) {
	return c.AllBatchResultsWith(ctx, id, ResultOptions{})
}

// AllBatchResultsOf is [Client.AllBatchResults] with only the tasks of queues, and without child batches. It fails
// without a queue.
func (c *Client) AllBatchResultsOf(ctx context.Context, id string, queues ...string) func(yield func(BatchResult, error) bool) {
	return allPages(func(paging Paging) (*Page[BatchResult], error) {
		if len(queues) == 0 || slices.Contains(queues, "") {
			return nil, invalid("invalid queues %q: name the queues whose results you want", queues)
		}
		return list[BatchResult](ctx, c, batchPath(id, "/results"), "results", query{"command": queues}, paging)
	})
}

// ResultOptions extend the results of a batch.
type ResultOptions struct {
	// Children adds the results of child batches. Final adds the tasks with DependsOnAll and their dependents.
	Children, Final bool
}

// AllBatchResultsWith is [Client.AllBatchResults] with options.
func (c *Client) AllBatchResultsWith(ctx context.Context, id string, options ResultOptions) func(yield func(BatchResult, error) bool) {
	var include []string
	if options.Children {
		include = append(include, "children")
	}
	if options.Final {
		include = append(include, "final")
	}
	return allPages(func(paging Paging) (*Page[BatchResult], error) {
		return list[BatchResult](ctx, c, batchPath(id, "/results"), "results", query{"include": {strings.Join(include, ",")}}, paging)
	})
}
