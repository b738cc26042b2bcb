package codeq

import (
	"context"
	"net/http"
	"net/url"
)

// A Policy contains the rules of a queue. A field that is not set leaves the decision to the settings of the server.
type Policy struct {
	// MaxAttempts is the default for new tasks, and the most that they can have.
	MaxAttempts int `json:"maxAttempts,omitempty"`
	// MaxConsumers is the maximum number of workers that hold tasks at one time; see [Instance].
	MaxConsumers int `json:"maxConsumers,omitempty"`
	// MaxRunSeconds is the maximum duration of an attempt.
	MaxRunSeconds            float64 `json:"maxRunSeconds,omitempty"`
	IdempotencyWindowSeconds float64 `json:"idempotencyWindowSeconds,omitempty"`
	// RetentionSeconds is how long ended tasks are kept. Retention takes precedence.
	RetentionSeconds int   `json:"retentionSeconds,omitempty"`
	PriorityTiers    []int `json:"priorityTiers,omitempty"`
	// FairnessWeights is how many tasks of a fairness key workers get in a round.
	FairnessWeights map[string]int `json:"fairnessWeights,omitempty"`
	// DeadLetterTopic is the label of the queue's dead letters.
	DeadLetterTopic string           `json:"deadLetterTopicRef,omitempty"`
	Backoff         *PolicyBackoff   `json:"backoff,omitempty"`
	Lease           *PolicyLease     `json:"lease,omitempty"`
	Limits          *PolicyLimits    `json:"limits,omitempty"`
	Retention       *PolicyRetention `json:"retention,omitempty"`
	// Spread spreads the queue over all shards. False, and each limit except MaxPayloadBytes, keep it in one shard.
	Spread *bool `json:"spread,omitempty"`
}

// PolicyBackoff is the delays between attempts; see [Backoff].
type PolicyBackoff struct {
	Policy      string  `json:"policy,omitempty"`
	BaseSeconds float64 `json:"baseSeconds,omitempty"`
	MaxSeconds  float64 `json:"maxSeconds,omitempty"`
}

// PolicyLease limits the length of leases.
type PolicyLease struct {
	DefaultSeconds float64 `json:"defaultSeconds,omitempty"`
	MinSeconds     float64 `json:"minSeconds,omitempty"`
	MaxSeconds     float64 `json:"maxSeconds,omitempty"`
}

// PolicyLimits are the limits of a queue. The fields that end in PerKey apply to each fairness key.
type PolicyLimits struct {
	MaxInFlight           int `json:"maxInFlight,omitempty"`
	MaxInFlightPerKey     int `json:"maxInFlightPerKey,omitempty"`
	ClaimsPerMinute       int `json:"claimsPerMinute,omitempty"`
	ClaimsPerMinutePerKey int `json:"claimsPerMinutePerKey,omitempty"`
	ClaimBurst            int `json:"claimBurst,omitempty"`
	ClaimBurstPerKey      int `json:"claimBurstPerKey,omitempty"`
	MaxPending            int `json:"maxPending,omitempty"`
	MaxPendingPerKey      int `json:"maxPendingPerKey,omitempty"`
	MaxPayloadBytes       int `json:"maxPayloadBytes,omitempty"`
	// ClaimIntervalSeconds is the average time between two starts. It replaces ClaimsPerMinute for slow rates, and
	// also needs ClaimBurst.
	ClaimIntervalSeconds       int `json:"claimIntervalSeconds,omitempty"`
	ClaimIntervalSecondsPerKey int `json:"claimIntervalSecondsPerKey,omitempty"`
}

// PolicyRetention is how long ended tasks are kept, by state.
type PolicyRetention struct {
	CompletedSeconds    int `json:"completedSeconds,omitempty"`
	FailedSeconds       int `json:"failedSeconds,omitempty"`
	DeadLetteredSeconds int `json:"deadLetteredSeconds,omitempty"`
}

// A QueuePolicy is a policy as a server returned it.
type QueuePolicy struct {
	Queue  string `json:"topicName"`
	Policy Policy `json:"policy"`
	// Version grows with each change.
	Version  int       `json:"version"`
	Warnings []Warning `json:"warnings"`
}

func policyPath(queue string) string { return "/v1/codeq/admin/topics/" + url.PathEscape(queue) }

// SetPolicy replaces the policy of a queue.
func (c *Client) SetPolicy(ctx context.Context, queue string, policy Policy) (*QueuePolicy, error) {
	return fetch[QueuePolicy](ctx, c, write(http.MethodPut, policyPath(queue), policy))
}

// Policy returns the policy of a queue.
func (c *Client) Policy(ctx context.Context, queue string) (*QueuePolicy, error) {
	return fetch[QueuePolicy](ctx, c, get(policyPath(queue)))
}

// DeletePolicy deletes the policy of a queue. Its tasks remain.
func (c *Client) DeletePolicy(ctx context.Context, queue string) error {
	call := write(http.MethodDelete, policyPath(queue), nil)
	call.path += "&deletionPolicy=Delete"
	_, err := c.do(ctx, call, nil)
	return err
}
