package codeq

import (
	"encoding/json"
	"time"
)

// A NewTask is a task to create. Only Queue is required.
type NewTask struct {
	Queue string
	// Payload is any value that can be written as JSON.
	Payload any
	// Priority is 0 to 9. Workers claim tasks with a higher priority first.
	Priority int
	// Delay postpones the task, with a precision of 1 ms.
	Delay time.Duration
	// RunAt postpones the task to a time. It overrides Delay.
	RunAt time.Time
	// MaxAttempts is the number of attempts after which the task becomes a dead letter. 0 uses the setting of the
	// server.
	MaxAttempts int
	// Key is the idempotency key. Creating a task again with the same key returns the first task. Without a key, the
	// client generates one, so that a repeated request creates no second task.
	Key string
	// KeyMode is how long Key is bound to the task. Default: for a day after its creation. Without Key, it has no
	// effect, and the client logs a warning.
	KeyMode KeyBinding
	// OrderingKey makes the tasks of the queue with the same ordering key run one after the other.
	OrderingKey string
	// FairnessKey is for example a customer. The fairness keys of a queue share its workers.
	FairnessKey string
	// Retry is the delays between the attempts. Default: those of the queue.
	Retry Backoff
	// ExpiresIn is the time after which the task is cancelled if no worker has it. 0 means never.
	ExpiresIn time.Duration
	// ExpiresAt is the time at which the task is cancelled if no worker has it. It overrides ExpiresIn.
	ExpiresAt time.Time
	// AttemptTimeout is the maximum duration of an attempt, 1 s to 30 days. 0 means no limit.
	AttemptTimeout time.Duration
	// Labels are up to 16 names with values, by which lists find the task.
	Labels map[string]string
	// Webhook is a URL that the server calls when the task has ended; see [ReadWebhook].
	Webhook string
}

// A KeyBinding is how long an idempotency key is bound to a task.
type KeyBinding string

const (
	// UntilEnded binds the key until the task has ended.
	UntilEnded KeyBinding = "untilEnded"
	// Replace does the same, but a new task replaces one that still waits. While the task runs, a new one is discarded.
	Replace KeyBinding = "replace"
	// Debounce is like Replace, but while the task runs, a new one waits for it. The key is also the ordering key.
	Debounce KeyBinding = "debounce"
)

// A Backoff is the delays between the attempts of a task. Fields that are not set have the values of the queue.
type Backoff struct {
	// Policy is "fixed", "linear", "exponential", "exp_equal_jitter" or "exp_full_jitter".
	Policy string
	// Base is the delay after the first failure.
	Base time.Duration
	// Max is the maximum delay.
	Max time.Duration
}

// A TaskOption sets an option of a task in [Client.Create].
type TaskOption func(*NewTask)

// Priority sets [NewTask.Priority].
func Priority(priority int) TaskOption { return func(t *NewTask) { t.Priority = priority } }

// Delay sets [NewTask.Delay].
func Delay(delay time.Duration) TaskOption { return func(t *NewTask) { t.Delay = delay } }

// RunAt sets [NewTask.RunAt].
func RunAt(time time.Time) TaskOption { return func(t *NewTask) { t.RunAt = time } }

// MaxAttempts sets [NewTask.MaxAttempts].
func MaxAttempts(attempts int) TaskOption { return func(t *NewTask) { t.MaxAttempts = attempts } }

// Key sets [NewTask.Key].
func Key(key string) TaskOption { return func(t *NewTask) { t.Key = key } }

// KeyMode sets [NewTask.KeyMode].
func KeyMode(mode KeyBinding) TaskOption { return func(t *NewTask) { t.KeyMode = mode } }

// OrderingKey sets [NewTask.OrderingKey].
func OrderingKey(key string) TaskOption { return func(t *NewTask) { t.OrderingKey = key } }

// FairnessKey sets [NewTask.FairnessKey].
func FairnessKey(key string) TaskOption { return func(t *NewTask) { t.FairnessKey = key } }

// Retry sets [NewTask.Retry].
func Retry(backoff Backoff) TaskOption { return func(t *NewTask) { t.Retry = backoff } }

// ExpiresIn sets [NewTask.ExpiresIn].
func ExpiresIn(length time.Duration) TaskOption { return func(t *NewTask) { t.ExpiresIn = length } }

// ExpiresAt sets [NewTask.ExpiresAt].
func ExpiresAt(time time.Time) TaskOption { return func(t *NewTask) { t.ExpiresAt = time } }

// AttemptTimeout sets [NewTask.AttemptTimeout].
func AttemptTimeout(longest time.Duration) TaskOption {
	return func(t *NewTask) { t.AttemptTimeout = longest }
}

// Label adds a label to [NewTask.Labels].
func Label(name, value string) TaskOption {
	return func(t *NewTask) {
		if t.Labels == nil {
			t.Labels = map[string]string{}
		}
		t.Labels[name] = value
	}
}

// Webhook sets [NewTask.Webhook].
func Webhook(url string) TaskOption { return func(t *NewTask) { t.Webhook = url } }

// A wireTask is a new task in the format of the API.
type wireTask struct {
	Queue       string          `json:"command,omitempty"`
	Payload     json.RawMessage `json:"payload"`
	Priority    int             `json:"priority,omitempty"`
	Delay       float64         `json:"delaySeconds,omitempty"`
	RunAt       *time.Time      `json:"runAt,omitempty"`
	MaxAttempts int             `json:"maxAttempts,omitempty"`
	Key         string          `json:"idempotencyKey,omitempty"`

	KeyMode        KeyBinding        `json:"idempotencyMode,omitempty"`
	SessionKey     string            `json:"sessionKey,omitempty"`
	OrderingKey    string            `json:"orderingKey,omitempty"`
	FairnessKey    string            `json:"fairnessKey,omitempty"`
	Retry          *wireBackoff      `json:"retry,omitempty"`
	ExpiresIn      float64           `json:"expiresInSeconds,omitempty"`
	ExpiresAt      *time.Time        `json:"expiresAt,omitempty"`
	AttemptTimeout float64           `json:"attemptTimeoutSeconds,omitempty"`
	Labels         map[string]string `json:"labels,omitempty"`
	Webhook        string            `json:"webhook,omitempty"`
}

type wireBackoff struct {
	Policy string  `json:"policy,omitempty"`
	Base   float64 `json:"baseSeconds,omitempty"`
	Max    float64 `json:"maxSeconds,omitempty"`
}

func (t *NewTask) wire() (*wireTask, *Error) {
	payload, err := marshal(t.Payload)
	switch {
	case err != nil:
		return nil, invalid("cannot write the payload for queue %q as JSON: %w", t.Queue, err)
	case t.Priority < 0 || t.Priority > 9:
		return nil, invalid("invalid priority %d: expected 0 to 9", t.Priority)
	case t.Delay < 0:
		return nil, invalid("invalid delay %v: it is negative", t.Delay)
	case t.MaxAttempts < 0:
		return nil, invalid("invalid maximum of attempts %d: it is negative", t.MaxAttempts)
	}
	wire := &wireTask{
		Queue: t.Queue, Payload: payload, Priority: t.Priority, MaxAttempts: t.MaxAttempts, Key: t.Key, KeyMode: t.KeyMode,
		OrderingKey: t.OrderingKey, FairnessKey: t.FairnessKey, ExpiresIn: seconds(t.ExpiresIn), AttemptTimeout: seconds(t.AttemptTimeout),
		Labels: t.Labels, Webhook: t.Webhook,
	}
	if t.Retry != (Backoff{}) {
		wire.Retry = &wireBackoff{t.Retry.Policy, seconds(t.Retry.Base), seconds(t.Retry.Max)}
	}
	if !t.ExpiresAt.IsZero() {
		wire.ExpiresAt = &t.ExpiresAt
	}
	if t.RunAt.IsZero() {
		wire.Delay = seconds(t.Delay)
	} else {
		wire.RunAt = &t.RunAt
	}
	return wire, nil
}

func newTask(queue string, payload any, options []TaskOption) NewTask {
	task := NewTask{Queue: queue, Payload: payload}
	for _, option := range options {
		option(&task)
	}
	return task
}
