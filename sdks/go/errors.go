package codeq

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
)

// A Code is the stable code of an error. All codes of the server can be used, not only the constants of this package. Compare with
// [errors.Is]:
//
//	if errors.Is(err, codeq.TaskNotFound) { … }
type Code string

// Error codes that programs often handle.
const (
	// Unavailable: no server answered in time. The call had no effect.
	Unavailable Code = "unavailable"
	// OutcomeUnknown: the request was sent, but no usable answer arrived. It may have had an effect.
	OutcomeUnknown Code = "outcome_unknown"
	// InvalidArgument: the client did not send the request, because an option, a payload or another argument is invalid.
	InvalidArgument Code = "invalid_argument"
	// UnexpectedResponse: a proxy or another program refused or redirected the request. The call had no effect.
	UnexpectedResponse Code = "unexpected_response"

	AlreadyFinished     Code = "already_finished"
	IdempotencyConflict Code = "idempotency_conflict"
	InvalidCommand      Code = "invalid_command"
	NoSpace             Code = "no_space"
	NotInBatch          Code = "not_in_batch"
	Overloaded          Code = "overloaded"
	PayloadTooLarge     Code = "payload_too_large"
	QueueNotEmpty       Code = "queue_not_empty"
	QuotaExceeded       Code = "quota_exceeded"
	StateTooLarge       Code = "state_too_large"
	TaskNotFound        Code = "task_not_found"

	batchTooLarge   Code = "batch_too_large"
	leaseLost       Code = "lease_lost"
	notInProgress   Code = "not_in_progress"
	notOwner        Code = "not_owner"
	queueFull       Code = "queue_full"
	resultNotFound  Code = "result_not_found"
	resultTooLarge  Code = "result_too_large"
	sequenceSettled Code = "sequence_settled"
	tooManyWaiters  Code = "too_many_waiters"
	workerDraining  Code = "worker_draining"
)

// Error returns the code, so that a Code can be the target of [errors.Is].
func (c Code) Error() string { return string(c) }

// An Error describes a failed call.
type Error struct {
	// Code is the stable code of the server's error, or [Unavailable], [OutcomeUnknown] or [InvalidArgument].
	Code Code
	// Message describes the cause and the remedy, for people.
	Message string
	// Definite reports whether the call certainly had no effect.
	Definite bool
	// Status is the HTTP status. 0 if no server answered.
	Status int
	// Field is the invalid input, as a dotted path. Often empty.
	Field string
	// TaskID is the task to which the idempotency key is bound. Often empty.
	TaskID string
	// RequestID identifies the request in the server's log. Often empty.
	RequestID string

	retryAfter time.Duration
	// isSettled says that the client repeated the call for as long as it may.
	isSettled bool
	// isLocal says that the fault lies in the token source, a certificate or a proxy. Another server may work. Waiting
	// helps only after a repair, so only workers do it.
	isLocal bool
	// releasesTask says that the server had no capacity for the saved state or the children of a leased task.
	releasesTask bool
	cause        error
}

// Error returns the message and the code.
func (e *Error) Error() string {
	text := "codeq: " + e.Message + " (" + string(e.Code)
	if e.Field != "" {
		text += ", field " + e.Field
	}
	return text + ")"
}

// Is reports whether target is the [Code] of this error.
func (e *Error) Is(target error) bool {
	code, ok := target.(Code)
	return ok && code == e.Code || e.releasesTask && target == errNoCapacity
}

// Unwrap returns the cause, for example [context.DeadlineExceeded].
func (e *Error) Unwrap() error { return e.cause }

// indefinite returns the error for a call of which an earlier request may have had an effect. The refusal of a later
// request says nothing about that one.
func (e *Error) indefinite() *Error {
	open := *e
	open.Definite = false
	return &open
}

// isFinal reports whether the server would refuse the same request again, regardless of its current state.
func (e *Error) isFinal() bool {
	if !e.Definite || e.isLocal || e.Code == Unavailable {
		return false
	}
	switch e.Status {
	case 404:
		// A proxy can lack its route for a moment.
		return e.Code != UnexpectedResponse
	case 408, 429, 503, 507:
		return false
	}
	return true
}

// isUnknown reports whether the outcome is unknown, as after the loss of a leader, and no server asks for a pause.
func (e *Error) isUnknown() bool {
	return !e.Definite && e.Status != 429 && e.Status != 503 && e.Status != 507
}

// isLoss reports whether the connection has failed or the outcome is unknown.
func (e *Error) isLoss() bool {
	return e.isUnknown() || e.Code == Unavailable && e.Status == 0 && !e.isLocal
}

// isAboutAll reports whether every server of the cluster would give the same answer.
func (e *Error) isAboutAll() bool {
	return e.Status == 429 || e.Status == 507 || e.Status != 0 && e.isFinal()
}

func invalid(format string, arguments ...any) *Error {
	text := fmt.Errorf(format, arguments...)
	return &Error{Code: InvalidArgument, Message: text.Error(), Definite: true, cause: errors.Unwrap(text)}
}

// A problem is the body of an error response.
type problem struct {
	Code         Code   `json:"code"`
	Detail       string `json:"detail"`
	Text         string `json:"error"`
	Definite     bool   `json:"definite"`
	Field        string `json:"field"`
	TaskID       string `json:"taskId"`
	RequestID    string `json:"requestId"`
	Status       int    `json:"status"`
	RetryAfterMs int64  `json:"retryAfterMs"`
}

func (p *problem) err() *Error {
	text := p.Detail
	if text == "" {
		text = p.Text
	}
	return &Error{
		Code: p.Code, Message: text, Definite: p.Definite, Status: p.Status, Field: p.Field, TaskID: p.TaskID, RequestID: p.RequestID,
		retryAfter: time.Duration(p.RetryAfterMs) * time.Millisecond,
	}
}

// readProblem parses an error response. It returns nil if the response is not from a codeq server.
func readProblem(status int, body []byte) *Error {
	var found problem
	if json.Unmarshal(body, &found) != nil || found.Code == "" {
		return nil
	}
	found.Status = status
	return found.err()
}

// A TaskError reports that a task ended without a result: it failed, used up its attempts, or was cancelled.
type TaskError struct {
	// Task is the task that ended, with [Task.ErrorType] and [Task.ErrorStack].
	Task *Task
}

// Error returns the task's id, state and error.
func (e *TaskError) Error() string {
	text := fmt.Sprintf("codeq: task %s is %s", e.Task.ID, strings.ToLower(string(e.Task.State)))
	if e.Task.Error != "" {
		text += ": " + e.Task.Error
	}
	return text
}
