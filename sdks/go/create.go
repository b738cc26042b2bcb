package codeq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"time"
)

// keyRenewals limits the new keys for one task, in case a server refuses them all.
const keyRenewals = 3

// A creation is a task on its way to the server.
type creation struct {
	wire *wireTask
	// body is wire with its current session key.
	body encoded
	// key is the zero value if the task has no key of a producer session.
	key      sessionKey
	renewals int
	// maybeDone says that a request may have created the task.
	maybeDone bool
	task      *Task
	err       *Error
}

// succeed records the task of an answer. A task without a payload has the one that was sent.
func (c *creation) succeed(task *Task) {
	if task.Payload == nil {
		task.Payload = c.wire.Payload
	}
	c.task, c.err = task, nil
}

// beginCreation gives a task the keys that it lacks, just before its first request. It sets body or err.
func (c *Client) beginCreation(item *creation) {
	if item.wire.Key == "" && item.wire.KeyMode != "" {
		c.warnOfMissingKey(item.wire)
		item.wire.Key = randomHex(16)
	}
	keyed := *item.wire
	switch {
	case keyed.Key == "":
		item.key = c.cluster.producer.begin()
		keyed.Key = item.key.text
	case keyed.KeyMode == Debounce:
		// Without a session, a late copy of this request would replace a newer task.
		item.key = c.cluster.producer.begin()
		keyed.SessionKey = item.key.text
	}
	item.body, item.err = keyed.encode()
}

// warnOfMissingKey logs once for each queue that the mode of a task without a key has no effect.
func (c *Client) warnOfMissingKey(task *wireTask) {
	if task.KeyMode == "window" {
		return
	}
	if _, hasWarned := c.keylessQueues.LoadOrStore(task.Queue, true); !hasWarned {
		slog.Warn("KeyMode has no effect without a Key, so each call creates a task", "queue", task.Queue, "mode", task.KeyMode)
	}
}

// showsCopy reports whether the server has refused the key because a copy of this process uses the same session.
func (c *creation) showsCopy() bool {
	return c.key.session != nil && c.err != nil && (c.err.Code == sequenceSettled || c.err.Code == IdempotencyConflict)
}

// renewKey gives a task a key of a new session if its refusal shows a copy and the task certainly does not exist. It
// returns whether it did.
func (c *Client) renewKey(item *creation) bool {
	if !item.showsCopy() || item.maybeDone || item.renewals == keyRenewals {
		return false
	}
	c.cluster.producer.end(item.key, false)
	item.renewals++
	c.beginCreation(item)
	return true
}

// endCreation records that the client sends no further request for a task.
func (c *Client) endCreation(item *creation) {
	if item.maybeDone && item.showsCopy() {
		text := "an earlier attempt may have created the task; a copy of this process uses the same producer session"
		item.err = &Error{Code: OutcomeUnknown, Message: text}
	} else if item.maybeDone && item.err != nil {
		item.err = item.err.indefinite()
	}
	if item.key.session != nil {
		c.cluster.producer.end(item.key, item.task != nil || item.err != nil && item.err.Definite && !item.showsCopy())
	}
}

// Create creates a task in a queue. The payload is any value that can be written as JSON.
//
// Concurrent calls share requests. Each call keeps its own result and context, and a single call does not wait for others.
func (c *Client) Create(ctx context.Context, queue string, payload any, options ...TaskOption) (*Task, error) {
	created, err := wrap(Creator(c.createEach), c.middleware)(ctx, []NewTask{newTask(queue, payload, options)})
	if err != nil {
		return nil, err
	} else if len(created) != 1 {
		return nil, invalid("a middleware has made %d tasks of one", len(created))
	}
	return created[0], nil
}

// createEach creates tasks one after the other, and stops at the first error.
func (c *Client) createEach(ctx context.Context, tasks []NewTask) ([]*Task, error) {
	var created []*Task
	for _, task := range tasks {
		item := new(creation)
		if item.wire, item.err = task.wire(); item.err == nil {
			c.createOne(ctx, item)
		}
		if item.err != nil {
			return nil, item.err
		}
		created = append(created, item.task)
	}
	return created, nil
}

func (c *Client) createOne(ctx context.Context, item *creation) {
	c.beginCreation(item)
	defer c.endCreation(item)
	if item.err == nil {
		c.createConcurrently(ctx, item)
	}
}

// createAlone creates a task with requests of its own.
func (c *Client) createAlone(ctx context.Context, item *creation, earlier earlierAttempt) {
	for isDue := true; isDue; isDue = c.renewKey(item) {
		created, call := new(Task), creationOfOne(item.body)
		call.earlier, earlier = earlier, earlierAttempt{}
		answer, err := c.do(ctx, call, created)
		item.maybeDone = answer.maybeDone
		if !errors.As(err, &item.err) {
			// After a lost answer, the replayed task is that of an earlier attempt of this call.
			created.Replayed = answer.replayed && !answer.maybeDone
			item.succeed(created)
		}
	}
}

// A BatchError contains the errors of the tasks that [Client.CreateMany] did not create, by index. [errors.As] and
// [errors.Is] examine each of them.
type BatchError map[int]error

// Error returns the number of errors and the first one.
func (e BatchError) Error() string {
	first := -1
	for place := range e {
		if first < 0 || place < first {
			first = place
		}
	}
	return fmt.Sprintf("%d tasks were not created; task %d: %v", len(e), first, e[first])
}

// Unwrap returns all errors.
func (e BatchError) Unwrap() []error {
	all := make([]error, 0, len(e))
	for _, err := range e {
		all = append(all, err)
	}
	return all
}

// CreateMany creates tasks, up to 100 per request. It returns one task for each element of tasks, in the same order. If
// some tasks were not created, their elements are nil and the error is a [BatchError].
//
// [RetryFor] applies to each request. If no server accepts one in that time, the remaining tasks are not sent.
func (c *Client) CreateMany(ctx context.Context, tasks []NewTask) ([]*Task, error) {
	if len(c.middleware) > 0 {
		// Middleware must not change the tasks of the caller.
		tasks = slices.Clone(tasks)
		for place := range tasks {
			tasks[place].Labels = maps.Clone(tasks[place].Labels)
		}
	}
	return wrap(Creator(c.createMany), c.middleware)(ctx, tasks)
}

func (c *Client) createMany(ctx context.Context, tasks []NewTask) ([]*Task, error) {
	items := make([]creation, len(tasks))
	var request []*creation
	var outage *Error
	bytes := 0
	for place := range tasks {
		item := &items[place]
		if item.wire, item.err = tasks[place].wire(); item.err != nil {
			continue
		}
		length := len(item.wire.Payload) + 300
		if len(request) == batchTasks || len(request) > 0 && bytes+length > batchBytes {
			outage = c.createAll(ctx, request, outage)
			request, bytes = nil, 0
		}
		request, bytes = append(request, item), bytes+length
	}
	c.createAll(ctx, request, outage)

	created, failed := make([]*Task, len(tasks)), BatchError{}
	for place, item := range items {
		if created[place] = item.task; item.task == nil {
			failed[place] = item.err
		}
	}
	if len(failed) > 0 {
		return created, failed
	}
	return created, nil
}

// createAll creates the tasks of one request, and repeats those that no server accepted yet. It returns the error for
// all later tasks if no server accepts requests. After such an outage, it sends nothing.
func (c *Client) createAll(ctx context.Context, items []*creation, outage *Error) *Error {
	if outage != nil {
		for _, item := range items {
			item.wire, item.err = nil, outage
		}
		return outage
	}
	for _, item := range items {
		c.beginCreation(item)
	}
	defer func() {
		for _, item := range items {
			c.endCreation(item)
			item.wire, item.body = nil, nil
		}
	}()
	end := time.Now().Add(c.retryFor)
	left := slices.DeleteFunc(slices.Clone(items), func(item *creation) bool { return item.err != nil })
	for tries := 1; len(left) > 0; tries++ {
		if failure := c.createOnce(ctx, left, time.Until(end)); failure != nil {
			text := "the task was not sent, because an earlier request failed: " + failure.Message
			return &Error{Code: Unavailable, Message: text, Definite: true, cause: failure.cause}
		}
		left = slices.DeleteFunc(left, func(item *creation) bool { return item.task != nil || item.err.isFinal() })
		var wait time.Duration
		for _, item := range left {
			wait = max(wait, itemPause(item.err, tries))
		}
		if len(left) > 0 && (time.Now().Add(wait).After(end) || !sleep(ctx, wait)) {
			break
		}
	}
	return nil
}

// createOnce sends one request, and sets the task or the error of each item. It returns an error if no server accepted
// or refused the request in time.
func (c *Client) createOnce(ctx context.Context, items []*creation, longest time.Duration) *Error {
	bodies := make([]encoded, len(items))
	for place, item := range items {
		bodies[place] = item.body
	}
	call := creationOfMany(bodies)
	call.retryFor = max(longest, time.Nanosecond)
	var answers createdTasks
	answer, err := c.do(ctx, call, &answers)
	var failure *Error
	if !errors.As(err, &failure) {
		failure = answers.checkCount(len(items))
	}
	var renewed []*creation
	for place, item := range items {
		item.maybeDone = item.maybeDone || answer.maybeDone
		if failure != nil {
			item.err = failure
		} else if task := answers.task(place, item.maybeDone); task != nil {
			item.succeed(task)
		} else {
			item.err = answers.Results[place].err()
		}
		item.maybeDone = item.maybeDone || item.err != nil && !item.err.Definite
		if c.renewKey(item) {
			renewed = append(renewed, item)
		}
	}
	switch {
	case len(renewed) > 0:
		return c.createOnce(ctx, renewed, longest)
	case failure == nil:
		return nil
	case len(items) > 1 && (failure.Code == batchTooLarge || failure.Status == http.StatusRequestEntityTooLarge):
		// The server accepts fewer or smaller tasks in a request than by default.
		half := len(items) / 2
		if outage := c.createOnce(ctx, items[:half], longest); outage != nil {
			return outage
		}
		return c.createOnce(ctx, items[half:], longest)
	case failure.isFinal():
		return nil
	}
	return failure
}
