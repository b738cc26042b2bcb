package codeqtest

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"codeq"
)

// The limits of a real server.
const (
	payloadBytes        = 1 << 20
	idempotencyKeyBytes = 256
	shortTextBytes      = 128
	webhookBytes        = 2048
	labelsMax           = 16
	daySeconds          = 86_400
	attemptSecondsMax   = 30 * daySeconds
	backoffSecondsMax   = 7 * daySeconds
	expirySecondsMax    = 3650 * daySeconds
)

var (
	queueName  = regexp.MustCompile(`^[A-Za-z0-9._:-]{1,128}$`)
	labelName  = regexp.MustCompile(`^[A-Za-z0-9._/-]{1,128}$`)
	webhookURL = regexp.MustCompile(`^(?i:https?)://[^/?#\\@ \p{Cc}]+([/?#\\][^ \p{Cc}]*)?$`)
	keyModes   = []codeq.KeyBinding{"", "window", codeq.UntilEnded, codeq.Replace, codeq.Debounce}
	policies   = []string{"fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter"}
)

// ignoredOptions contains the options of a new task that the server in memory checks, but does not apply.
type ignoredOptions struct {
	OrderingKey string     `json:"orderingKey,omitempty"`
	FairnessKey string     `json:"fairnessKey,omitempty"`
	Webhook     string     `json:"webhook,omitempty"`
	Delay       float64    `json:"delaySeconds,omitempty"`
	RunAt       *time.Time `json:"runAt,omitempty"`
	ExpiresIn   float64    `json:"expiresInSeconds,omitempty"`
	ExpiresAt   *time.Time `json:"expiresAt,omitempty"`
	Retry       *struct {
		Policy                  string
		BaseSeconds, MaxSeconds float64
	} `json:"retry,omitempty"`
}

// A fault is a field of a request that breaks a rule of the real server.
type fault struct {
	status int
	code   string
	// field is empty if rule is the whole message. Otherwise, rule continues the words "FIELD must".
	field, rule string
}

func invalidField(field, rule string) *fault {
	return &fault{http.StatusBadRequest, "invalid_field", field, rule}
}

// refusal returns the answer to the request. prefix is the path of the task in the request.
func (f *fault) refusal(prefix string) (int, any) {
	if f.field == "" {
		return refuse(f.status, f.code, f.rule)
	}
	status, body := refuse(f.status, f.code, prefix+f.field+" must "+f.rule)
	body.(object)["field"] = prefix + f.field
	return status, body
}

// checkInBatch returns the fault of a new task of a batch, or nil.
func (t *task) checkInBatch() *fault {
	if t.Key != "" {
		return invalidField("idempotencyKey", "be omitted: a batch creates each of its tasks once")
	}
	return t.check()
}

// check returns the fault of a new task, or nil.
func (t *task) check() *fault {
	switch {
	case !queueName.MatchString(t.Queue):
		return &fault{http.StatusBadRequest, "invalid_command", "", fmt.Sprintf("invalid queue name %q", t.Queue)}
	case len(t.Payload) > payloadBytes:
		return &fault{http.StatusRequestEntityTooLarge, "payload_too_large", "payload", fmt.Sprintf("have at most %d bytes", payloadBytes)}
	case t.Webhook != "" && (!webhookURL.MatchString(t.Webhook) || len(t.Webhook) > webhookBytes):
		rule := "be an http or https URL with a host, without user information, and at most 2048 bytes long"
		return &fault{http.StatusBadRequest, "invalid_webhook_url", "webhook", rule}
	case t.AttemptTimeout != 0 && (t.AttemptTimeout < 1 || t.AttemptTimeout > attemptSecondsMax):
		return invalidField("attemptTimeoutSeconds", "be between 1 second and 30 days")
	}
	return cmp.Or(t.checkKeys(), t.checkExpiry(), t.checkBackoff(), checkLabels(t.Labels))
}

func (t *task) checkKeys() *fault {
	const shortText = "have at most 128 bytes and no control characters"
	switch {
	case len(t.Key) > idempotencyKeyBytes:
		return &fault{http.StatusBadRequest, "invalid_idempotency_key", "idempotencyKey", "have at most 256 bytes"}
	case !slices.Contains(keyModes, t.KeyMode):
		return invalidField("idempotencyMode", "be window, untilEnded, replace or debounce")
	case t.KeyMode != "" && t.KeyMode != "window" && strings.TrimSpace(t.Key) == "":
		return invalidField("idempotencyMode", "have an idempotencyKey")
	case t.KeyMode == codeq.Debounce && t.OrderingKey != "" && t.OrderingKey != t.Key:
		return invalidField("orderingKey", "be omitted: a debounced task is ordered by its idempotencyKey")
	case !isShortText(t.OrderingKey):
		return invalidField("orderingKey", shortText)
	case !isShortText(t.FairnessKey):
		return invalidField("fairnessKey", shortText)
	}
	return nil
}

func (t *task) checkExpiry() *fault {
	field, expiry, start := "expiresInSeconds", t.ExpiresIn, t.Delay
	if t.ExpiresAt != nil {
		field, expiry = "expiresAt", time.Until(*t.ExpiresAt).Seconds()
	} else if expiry == 0 {
		return nil
	}
	if t.RunAt != nil {
		start = max(time.Until(*t.RunAt).Seconds(), 0)
	}
	if expiry <= start || expiry > expirySecondsMax {
		return invalidField(field, "be after the task becomes ready, and within ten years")
	}
	return nil
}

func (t *task) checkBackoff() *fault {
	switch retry := t.Retry; {
	case retry == nil:
	case retry.Policy != "" && !slices.Contains(policies, retry.Policy):
		return invalidField("retry.policy", "be one of "+strings.Join(policies, ", "))
	case retry.BaseSeconds < 0 || retry.BaseSeconds > backoffSecondsMax:
		return invalidField("retry.baseSeconds", "be between 0 and 7 days")
	case retry.MaxSeconds != 0 && (retry.MaxSeconds < retry.BaseSeconds || retry.MaxSeconds > backoffSecondsMax):
		return invalidField("retry.maxSeconds", "be between baseSeconds and 7 days")
	}
	return nil
}

func checkLabels(labels map[string]string) *fault {
	if len(labels) > labelsMax {
		return invalidField("labels", "have at most 16 members")
	}
	for name, value := range labels {
		if !labelName.MatchString(name) || value == "" || !isShortText(value) {
			return invalidField("labels", "have names of 1 to 128 letters, digits and . _ - /, and values of 1 to 128 bytes "+
				"without control characters")
		}
	}
	return nil
}

func isShortText(text string) bool {
	return len(text) <= shortTextBytes && !strings.ContainsFunc(text, unicode.IsControl)
}
