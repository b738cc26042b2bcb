package codeq

import (
	"context"
	"time"
)

const deadLettersPath = "/v1/codeq/dlq"

// DeadLetters lists the tasks whose attempts have all failed.
func (c *Client) DeadLetters(ctx context.Context, filter Filter, paging Paging) (*Page[*Task], error) {
	return c.listTasks(ctx, deadLettersPath, filter, paging)
}

// AllDeadLetters returns an iterator over all pages of [Client.DeadLetters]. It ends after an error.
func (c *Client) AllDeadLetters(ctx context.Context, filter Filter) func(yield func(*Task, error) bool) {
	return allPages(func(paging Paging) (*Page[*Task], error) { return c.DeadLetters(ctx, filter, paging) })
}

// A DeadLetterGroup is the dead letters of one queue that have the same error.
type DeadLetterGroup struct {
	Queue string `json:"command"`
	Error string `json:"error"`
	Count int    `json:"count"`
	// Fingerprint selects the group in a [Filter].
	Fingerprint string    `json:"fingerprint"`
	FirstAt     time.Time `json:"firstAt"`
	LastAt      time.Time `json:"lastAt"`
	SampleIDs   []string  `json:"sampleIds"`
	// Title is the type and the message, with <*> where the messages differ.
	Title string `json:"title"`
	// Location is the application's innermost frame.
	Location string `json:"location"`
	// Variants has up to 10 messages, if they differ. OtherCount is the number of tasks with further ones.
	Variants   []ErrorVariant `json:"variants"`
	OtherCount int            `json:"otherCount"`
}

// An ErrorVariant is the tasks of a group that have the same message.
type ErrorVariant struct {
	Message     string `json:"message"`
	Count       int    `json:"count"`
	Fingerprint string `json:"fingerprint"`
}

// DeadLetterGroups are groups of dead letters, the largest first.
type DeadLetterGroups struct {
	Groups []DeadLetterGroup `json:"groups"`
	// Partial reports whether the groups count only a part of the dead letters.
	Partial bool `json:"partial"`
}

// DeadLetterGroups groups dead letters by queue and error, and with [Filter.States] also failed tasks.
func (c *Client) DeadLetterGroups(ctx context.Context, filter Filter) (*DeadLetterGroups, error) {
	if err := filter.check(); err != nil {
		return nil, err
	}
	return fetch[DeadLetterGroups](ctx, c, get(deadLettersPath+"/groups?"+filter.query().current().withoutEmpty().Encode()))
}

// Redrive returns a dead letter, or another ended task, to its queue with new attempts.
func (c *Client) Redrive(ctx context.Context, id string) (*Task, error) {
	return fetch[Task](ctx, c, post(taskPath(id, "/redrive"), nil).once())
}

// RedriveWith is [Client.Redrive] with a rule for the saved state.
func (c *Client) RedriveWith(ctx context.Context, id string, saved SavedStateRule) (*Task, error) {
	return c.RedriveTask(ctx, id, TaskRedrive{SavedState: saved})
}

// A TaskRedrive contains the options of [Client.RedriveTask].
type TaskRedrive struct {
	// SavedState can clear the steps of the task.
	SavedState SavedStateRule `json:"savedState,omitempty"`
	// Force ignores unique keys, the order, the size limit and the state of the batch. Default: false.
	Force *bool `json:"force,omitempty"`
}

// RedriveTask is [Client.Redrive] with options.
func (c *Client) RedriveTask(ctx context.Context, id string, options TaskRedrive) (*Task, error) {
	return fetch[Task](ctx, c, post(taskPath(id, "/redrive"), options).once())
}

// RedriveDeadLetters starts an operation that returns dead letters to their queues.
func (c *Client) RedriveDeadLetters(ctx context.Context, bulk Bulk) (*Operation, error) {
	return c.startOperation(ctx, deadLettersPath+"/redrive", bulk, "")
}

// PurgeDeadLetters starts an operation that deletes dead letters. Without a condition, the server requires [Bulk.All].
func (c *Client) PurgeDeadLetters(ctx context.Context, bulk Bulk) (*Operation, error) {
	return c.startOperation(ctx, deadLettersPath+"/purge", bulk, "purge")
}
