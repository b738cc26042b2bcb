package codeq

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// pageItems is the largest [Paging.Limit].
const pageItems = 500

// Paging selects a page of a list. The zero value is the first page.
type Paging struct {
	// Limit is the maximum number of items, up to 500. 0 uses the default of the server.
	Limit int
	// Cursor is [Page.NextCursor] of the previous page.
	Cursor string
}

// A Page is a part of a list.
type Page[T any] struct {
	Items []T
	// NextCursor is empty on the last page. Other pages can be short or empty.
	NextCursor string
	// Partial reports whether the time for the page was over before it was full. The search continues at NextCursor.
	Partial bool
	// Scanned is the number of tasks that the server has examined for a page of tasks.
	Scanned int
}

// A query contains the parameters of a request. Empty values are not sent.
type query map[string][]string

func (q query) withoutEmpty() url.Values {
	values := url.Values{}
	for name, texts := range q {
		if texts = slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return text == "" }); len(texts) > 0 {
			values[name] = texts
		}
	}
	return values
}

// current makes a search include all earlier changes. By default, a node can omit those of the last moment. It can
// wait for that time before it answers, so only the first page of a list asks for this.
func (q query) current() query {
	q["consistency"], q["wait"] = []string{"linearizable"}, []string{"10s"}
	return q
}

// list reads a page whose items are in the member of the answer with this name.
func list[T any](ctx context.Context, client *Client, path, name string, parameters query, paging Paging) (*Page[T], error) {
	parameters["cursor"] = []string{paging.Cursor}
	if paging.Limit != 0 {
		parameters["limit"] = []string{strconv.Itoa(paging.Limit)}
	}
	members, err := fetch[map[string]json.RawMessage](ctx, client, get(path+"?"+parameters.withoutEmpty().Encode()))
	if err != nil {
		return nil, err
	}
	page := new(Page[T])
	err = json.Unmarshal((*members)[name], &page.Items)
	for member, target := range map[string]any{"nextCursor": &page.NextCursor, "partial": &page.Partial, "scanned": &page.Scanned} {
		if text := (*members)[member]; err == nil && text != nil {
			err = json.Unmarshal(text, target)
		}
	}
	if err != nil {
		return nil, &Error{Code: UnexpectedResponse, Message: fmt.Sprintf("invalid list of %s: %v", name, err), Definite: true, cause: err}
	}
	return page, nil
}

// allPages returns an iterator over the items of a list. It reads each page when it is needed, and ends after an error.
func allPages[T any](read func(Paging) (*Page[T], error)) func(yield func(T, error) bool) {
	return func(yield func(T, error) bool) {
		for paging := (Paging{Limit: pageItems}); ; {
			page, err := read(paging)
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
			if paging.Cursor = page.NextCursor; paging.Cursor == "" {
				return
			}
		}
	}
}

// A Filter selects tasks. A task must match all fields that are set.
//
// A field with its zero value is no condition. If Queues or States is empty but not nil, the filter selects no task. An
// operation refuses Labels or PayloadFields that are empty but not nil.
type Filter struct {
	Queues []string
	// States does not apply to dead letters, except to their groups.
	States []State
	// ShortID is an id as the dashboard and the command line abbreviate it. It can match one task per shard.
	ShortID string
	Labels  map[string]string
	// PayloadContains is a text of 2 to 200 characters in the payload, in any case.
	PayloadContains string
	// PayloadFields contains dotted paths in the payload with their values, such as "order.id": "100015". A value equals
	// a string, or the JSON text of a number, a boolean or null. A path through an array matches any item.
	PayloadFields map[string]string
	// Instance selects the tasks that a process holds now.
	Instance string
	// Key is an idempotency key.
	Key                  string
	WorkerID, ScheduleID string
	// BatchID selects the tasks of a batch and of its descendants.
	BatchID       string
	ErrorContains string
	// Fingerprint selects the dead letters of a [DeadLetterGroup].
	Fingerprint                   string
	CreatedAfter, CreatedBefore   time.Time
	FinishedAfter, FinishedBefore time.Time

	// ids is nil unless WithIDs has set it.
	ids []string
}

// WithIDs returns a copy of the filter that selects only the tasks with these ids. Without ids, also if the slice is
// nil, it selects no task.
func (f Filter) WithIDs(ids []string) Filter {
	f.ids = append([]string{}, ids...)
	return f
}

// conditions returns the filter of an operation. It keeps an empty map, so that the server refuses it.
func (f Filter) conditions() url.Values {
	values := f.query().withoutEmpty()
	for name, pairs := range map[string]map[string]string{"label": f.Labels, "payloadField": f.PayloadFields} {
		if pairs != nil && len(pairs) == 0 {
			values[name] = []string{}
		}
	}
	return values
}

func (f Filter) query() query {
	parameters := query{
		"command": f.Queues, "ids": f.ids, "idempotencyKey": {f.Key}, "workerId": {f.WorkerID}, "scheduleId": {f.ScheduleID},
		"errorContains": {f.ErrorContains}, "fingerprint": {f.Fingerprint}, "batchId": {f.BatchID}, "label": pairTexts(f.Labels),
		"shortId": {f.ShortID}, "payloadContains": {f.PayloadContains}, "payloadField": pairTexts(f.PayloadFields), "instance": {f.Instance},
	}
	for _, state := range f.States {
		parameters["state"] = append(parameters["state"], string(state))
	}
	for name, at := range map[string]time.Time{
		"createdAfter": f.CreatedAfter, "createdBefore": f.CreatedBefore,
		"finishedAfter": f.FinishedAfter, "finishedBefore": f.FinishedBefore,
	} {
		if !at.IsZero() {
			parameters[name] = []string{at.UTC().Format(time.RFC3339Nano)}
		}
	}
	if isEmptyList(f.Queues) || isEmptyList(f.States) || isEmptyList(f.ids) {
		// A URL cannot contain an empty list. No task meets this condition.
		parameters["createdBefore"] = []string{"1970-01-01T00:00:00Z"}
	}
	return parameters
}

func isEmptyList[T any](list []T) bool { return list != nil && len(list) == 0 }

// pairTexts returns "name:value" for each pair.
func pairTexts(pairs map[string]string) []string {
	var texts []string
	for name, value := range pairs {
		texts = append(texts, name+":"+value)
	}
	// A cursor belongs to one filter, so the order must be the same for each page.
	slices.Sort(texts)
	return texts
}

// check refuses an empty name or id. Leaving it out would select the tasks of all queues.
func (f Filter) check() error {
	if slices.Contains(f.Queues, "") || slices.Contains(f.ids, "") || slices.Contains(f.States, "") {
		return invalid("the filter contains an empty queue, id or state")
	}
	return nil
}

func (c *Client) listTasks(ctx context.Context, path string, filter Filter, paging Paging) (*Page[*Task], error) {
	if err := filter.check(); err != nil {
		return nil, err
	}
	parameters := filter.query()
	if paging.Cursor == "" {
		parameters = parameters.current()
	}
	parameters["include"] = []string{"payload,result"}
	return list[*Task](ctx, c, path, "tasks", parameters, paging)
}

// Tasks lists tasks with their payloads and results.
func (c *Client) Tasks(ctx context.Context, filter Filter, paging Paging) (*Page[*Task], error) {
	return c.listTasks(ctx, tasksPath, filter, paging)
}

// AllTasks returns an iterator over all pages of [Client.Tasks]. It ends after an error.
func (c *Client) AllTasks(ctx context.Context, filter Filter) func(yield func(*Task, error) bool) {
	return allPages(func(paging Paging) (*Page[*Task], error) { return c.Tasks(ctx, filter, paging) })
}

// A Change is an entry in the history of a task.
type Change struct {
	// Type is for example "created", "claimed", "retry" or "completed".
	Type    string    `json:"type"`
	At      time.Time `json:"at"`
	From    State     `json:"from"`
	To      State     `json:"to"`
	Attempt int       `json:"attempt"`
	// Reason is the reason or the error.
	Reason string `json:"reason"`
	Actor  Actor  `json:"actor"`
}

// An Actor is the cause of a [Change].
type Actor struct {
	// Instance is the process whose attempt the change has ended without completing the task.
	Instance string `json:"instance"`
}

// History lists the changes of a task, the oldest first.
func (c *Client) History(ctx context.Context, id string, paging Paging) (*Page[Change], error) {
	return list[Change](ctx, c, taskPath(id, "/history"), "entries", query{}, paging)
}

// A WorkerInfo is what the servers know about a worker.
type WorkerInfo struct {
	ID string `json:"workerId"`
	// Agent is the program that sent its last claim.
	Agent  string   `json:"agent"`
	Queues []string `json:"commands"`
	// Tasks is the number of tasks that it holds.
	Tasks       int       `json:"tasks"`
	LastClaimAt time.Time `json:"lastClaimAt"`
}

// Workers lists the workers of a queue, or of all queues if queue is empty.
func (c *Client) Workers(ctx context.Context, queue string, paging Paging) (*Page[WorkerInfo], error) {
	return list[WorkerInfo](ctx, c, "/v1/codeq/workers", "workers", query{"command": {queue}}, paging)
}
