package codeq

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"
)

// A State is the state of a task.
type State string

// The states of a task.
const (
	Ready     State = "READY"     // a worker can claim it
	Delayed   State = "DELAYED"   // not ready before its start time
	Leased    State = "LEASED"    // a worker processes it
	Completed State = "COMPLETED" // a worker completed it
	Failed    State = "FAILED"    // failed without a retry
	Dead      State = "DEAD"      // a dead letter: all attempts failed
	Cancelled State = "CANCELLED" // cancelled
	Waiting   State = "WAITING"   // waits in its batch; listed only if a filter has this state
)

// HasEnded reports whether a task in this state has ended.
func (s State) HasEnded() bool {
	return s == Completed || s == Failed || s == Dead || s == Cancelled
}

// A Task is a task as a server returned it.
type Task struct {
	ID    string `json:"id"`
	Queue string `json:"command"`
	State State  `json:"state"`
	// Payload is the payload as it was sent.
	Payload  json.RawMessage `json:"payload"`
	Priority int             `json:"priority"`
	// Attempt is the number of attempts, including the current one.
	Attempt     int `json:"attempts"`
	MaxAttempts int `json:"maxAttempts"`
	// Result is the result of a completed task, a JSON object. Set by [Client.Wait]; see [Task.DecodeResult].
	Result json.RawMessage `json:"result"`
	// Error is the reason why the task failed.
	Error string `json:"error"`
	// LastError is the error of the last failed attempt of a live task.
	LastError string `json:"lastError"`
	// ErrorType and ErrorStack describe Error or LastError, if the worker has sent them: for example "*fs.PathError",
	// and the stack of a panic.
	ErrorType  string `json:"errorType,omitempty"`
	ErrorStack string `json:"errorStack,omitempty"`

	Key      string `json:"idempotencyKey"`
	WorkerID string `json:"workerId"`
	// Instance is the process that holds a leased task.
	Instance string `json:"instance,omitempty"`
	// HasLogs reports whether [Client.Logs] has a log of the task.
	HasLogs bool `json:"hasLogs,omitempty"`
	// Redacted reports whether the token may not read the payload, the result, the saved state and the logs.
	Redacted bool `json:"redacted,omitempty"`
	// CancelRequested reports whether the worker is asked to stop.
	CancelRequested bool      `json:"cancelRequested"`
	CreatedAt       time.Time `json:"createdAt"`
	// RunAt is the time at which a delayed task becomes ready.
	RunAt time.Time `json:"runAt"`
	// FinishedAt is the time at which the task ended.
	FinishedAt time.Time `json:"finishedAt"`
	// ExpiresAt is the time from which no worker gets the task.
	ExpiresAt time.Time         `json:"expiresAt"`
	Labels    map[string]string `json:"labels"`
	// Progress is what a worker has reported last, in percent, with ProgressText as its remark. See [ReportProgress].
	Progress     int    `json:"progress"`
	ProgressText string `json:"progressText"`
	// Replayed reports whether an earlier call with the same idempotency key created the task. Set by [Client.Create].
	Replayed bool `json:"-"`
	// Warnings are the options that the server has changed or ignored. Set when the task is created or changed.
	Warnings []Warning `json:"warnings,omitempty"`
	// Artifacts are the files of the result. Set by [Client.Wait].
	Artifacts []Artifact `json:"artifacts,omitempty"`

	OrderingKey           string  `json:"orderingKey,omitempty"`
	FairnessKey           string  `json:"fairnessKey,omitempty"`
	Webhook               string  `json:"webhook,omitempty"`
	AttemptTimeoutSeconds float64 `json:"attemptTimeoutSeconds,omitempty"`
	// BatchID is the batch to which the task belongs, or whose callback it is.
	BatchID string `json:"batchId,omitempty"`
	// ParentTaskID is the task that has added this one to its batch.
	ParentTaskID string `json:"parentTaskId,omitempty"`
	// Waiting is set in the state [Waiting]. Then ID is a reference, which only [Client.Task] and [Client.Wait] accept.
	Waiting *WaitingFor `json:"waiting,omitempty"`
	// DependsOn contains the tasks of the batch for which this one has waited, with their results.
	DependsOn []Dependency `json:"dependsOn,omitempty"`
	// SavedState contains the values that earlier attempts have saved; see [Saved].
	SavedState map[string]json.RawMessage `json:"savedState,omitempty"`
	// SavedStateOmitted reports whether a list has left out SavedState. [Client.Task] reads it.
	SavedStateOmitted bool `json:"savedStateOmitted,omitempty"`
	// ScheduleID is the name of the schedule that created the task, and ScheduledFor the time of that run.
	ScheduleID   string    `json:"scheduleId,omitempty"`
	ScheduledFor time.Time `json:"scheduledFor"`
	// TraceParent and TraceState are the W3C trace context of the creation.
	TraceParent string `json:"traceParent,omitempty"`
	TraceState  string `json:"traceState,omitempty"`

	LeaseToken string `json:"leaseToken"`
	LeaseMs    int64  `json:"leaseMs"`
}

// WaitingFor is what a task waits for in its batch.
type WaitingFor struct {
	// Name is its own name in the batch.
	Name string `json:"name"`
	// Limit is "maxPending", "maxTasks" or "maxBytes" if it waits for room.
	Limit string `json:"limit"`
	// DependsOn contains the references of its dependencies.
	DependsOn    []string `json:"dependsOn"`
	DependsOnAll bool     `json:"dependsOnAll"`
}

// A Warning is a part of an accepted request that the server has changed or ignored.
type Warning struct {
	// Field is the field, as a dotted path.
	Field  string `json:"field"`
	Detail string `json:"detail"`
}

// A Dependency is an ended task on which another task of its batch depends.
type Dependency struct {
	// Name is its name in the batch.
	Name string `json:"name"`
	// State is [Completed], unless the rule for the dependency is [RunAnyway].
	State State `json:"state,omitempty"`
	// TaskID is empty if the task was cancelled before it was created.
	TaskID string          `json:"taskId"`
	Result json.RawMessage `json:"result"`
	// ResultOmitted reports whether the result is too large to be included. [BatchResults] reads it.
	ResultOmitted bool   `json:"resultOmitted"`
	Error         string `json:"error,omitempty"`
	// Skipped reports whether the batch continues without the task. Its state is [Cancelled].
	Skipped bool `json:"skipped,omitempty"`
	// ChildBatchID is the child batch whose failure has started [NewBatch.WhenDied].
	ChildBatchID string `json:"childBatchId,omitempty"`
}

// UnmarshalJSON sets the state of a completed task, which the server leaves out.
func (d *Dependency) UnmarshalJSON(text []byte) error {
	type plain Dependency
	d.State = Completed
	return json.Unmarshal(text, (*plain)(d))
}

// DecodeResult parses the result as [Task.DecodeResult] does. It fails if the result is omitted, or with the task's
// error if the task has not completed.
func (d *Dependency) DecodeResult(target any) error {
	if d.Skipped {
		return fmt.Errorf("codeq: the dependency %q has no result: it was skipped", d.Name)
	}
	if d.State.HasEnded() && d.State != Completed {
		return fmt.Errorf("codeq: the dependency %q has no result: %s", d.Name, describeEnd(d.State, d.Error))
	}
	if d.ResultOmitted {
		return fmt.Errorf("codeq: the result of %q is too large to be included; read it from task %s or with BatchResults", d.Name, d.TaskID)
	}
	return decodeResult(d.TaskID, d.Result, target)
}

// describeEnd returns why a task that has not completed has no result.
func describeEnd(state State, reason string) string {
	if reason == "" {
		return "it is " + string(state)
	}
	return "it is " + string(state) + ": " + reason
}

// DecodeResult parses the result of a completed task into the value to which target points.
//
// The server stores results as JSON objects. The SDK stores another value v as {"value": v}, and DecodeResult unwraps it if target does not
// match the object. An empty interface matches every object; see [Task.ResultValue].
func (t *Task) DecodeResult(target any) error { return decodeResult(t.ID, t.Result, target) }

// ResultValue returns the result of a completed task without a type: v for {"value": v}, nil for {}, and otherwise the
// object as a map.
func (t *Task) ResultValue() (any, error) {
	var object map[string]any
	if err := t.DecodeResult(&object); err != nil || object == nil {
		return nil, err
	}
	if value, isWrapped := object["value"]; isWrapped && len(object) == 1 {
		return value, nil
	}
	return object, nil
}

func decodeResult(id string, result json.RawMessage, target any) error {
	text := bytes.TrimSpace(result)
	if len(text) == 0 || bytes.Equal(text, []byte("{}")) {
		return nil
	}
	unwrap := func() bool {
		var wrapped map[string]json.RawMessage
		return json.Unmarshal(text, &wrapped) == nil && len(wrapped) == 1 && json.Unmarshal(wrapped["value"], target) == nil
	}
	if err := json.Unmarshal(text, target); err != nil && !unwrap() {
		return fmt.Errorf("codeq: the result of task %s does not match %T: %w", id, target, err)
	}
	return nil
}

// wrapResult converts the return value of a handler to a JSON object.
func wrapResult(value any) (json.RawMessage, error) {
	text, err := marshal(value)
	switch {
	case err != nil:
		return nil, err
	case text[0] == '{':
		return text, nil
	case string(text) == "null":
		return json.RawMessage("{}"), nil
	}
	return json.RawMessage(`{"value":` + string(text) + `}`), nil
}
