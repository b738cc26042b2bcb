package codeq

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// encoded is JSON that the client has written. It is sent as it is, whereas encoding/json parses a RawMessage again.
type encoded []byte

// minimalAnswer asks the server not to repeat payloads and results.
var minimalAnswer = map[string]string{"Prefer": "return=minimal"}

// encode writes a task as JSON. It inserts the payload afterwards, so that encoding/json does not parse it again.
func (t wireTask) encode() (encoded, *Error) {
	const name, placeholder = `"payload":`, "null"
	payload := t.Payload
	t.Payload = nil
	text, err := marshal(&t)
	if err != nil {
		return nil, invalid("cannot write the request as JSON: %w", err)
	}
	// Only the queue precedes the payload, and the quotation marks in a string are escaped.
	start := bytes.Index(text, []byte(name)) + len(name)
	return slices.Concat[encoded](text[:start], encoded(payload), text[start+len(placeholder):]), nil
}

func creationOfOne(task encoded) call {
	call := post(tasksPath, task)
	call.header = minimalAnswer
	return call
}

// creationOfMany returns the call that creates at least one task. Its answer is a createdTasks.
func creationOfMany(tasks []encoded) call {
	const start, end = `{"tasks":[`, `]}`
	length := len(start) + len(end)
	for _, task := range tasks {
		length += len(task) + 1
	}
	body := append(make(encoded, 0, length), start...)
	for _, task := range tasks {
		body = append(append(body, task...), ',')
	}
	call := post(tasksPath+"/batch", append(body[:len(body)-1], end...))
	call.header = minimalAnswer
	return call
}

// createdTasks contains a task or a problem for each task of a request.
type createdTasks struct {
	Results []struct {
		problem
		Task     *Task `json:"task"`
		Replayed bool  `json:"replayed"`
	} `json:"results"`
	Warnings []Warning `json:"warnings"`
}

// checkCount returns an error unless the answer has count results.
func (c *createdTasks) checkCount(count int) *Error {
	if len(c.Results) == count {
		return nil
	}
	return &Error{Code: OutcomeUnknown, Message: fmt.Sprintf("the server returned %d results for %d tasks", len(c.Results), count)}
}

// task returns the task at place with its warnings, or nil if the server has not created it. maybeDone says that an
// earlier attempt of the same call may have created it.
func (c *createdTasks) task(place int, maybeDone bool) *Task {
	task := c.Results[place].Task
	if task == nil {
		return nil
	}
	task.Replayed = c.Results[place].Replayed && !maybeDone
	for _, warning := range c.Warnings {
		if field, isOwn := strings.CutPrefix(warning.Field, "tasks["+strconv.Itoa(place)+"]."); isOwn {
			task.Warnings = append(task.Warnings, Warning{field, warning.Detail})
		}
	}
	return task
}
