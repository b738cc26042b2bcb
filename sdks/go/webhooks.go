package codeq

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// webhookAge limits the difference between the time of a call and the receiver's clock.
	webhookAge = 5 * time.Minute
	// webhookBytes is more than the largest result and error together.
	webhookBytes = 4 << 20
)

// ErrSignature is the error of [ReadWebhook] for a request that is not signed with the secret, or is too old.
var ErrSignature = errors.New("codeq: the webhook call has no valid signature")

// A WebhookCall tells the [Webhook] of a task that the task has ended.
type WebhookCall struct {
	// ID is the same for all tries of a call. Ignore an ID that the program has processed.
	ID       string          `json:"-"`
	TaskID   string          `json:"taskId"`
	Queue    string          `json:"eventType"`
	State    State           `json:"state"`
	Result   json.RawMessage `json:"result"`
	Error    string          `json:"error"`
	Attempts int             `json:"attempts"`
}

// ReadWebhook checks that a request is signed with the server's webhook.hmacSecret and at most 5 minutes old, and
// returns its content.
func ReadWebhook(request *http.Request, secret string) (*WebhookCall, error) {
	if secret == "" {
		return nil, invalid("the secret of the webhook is empty")
	}
	body, err := io.ReadAll(http.MaxBytesReader(nil, request.Body, webhookBytes))
	if err != nil {
		return nil, fmt.Errorf("codeq: cannot read the webhook call: %w", err)
	}
	call, stamp := &WebhookCall{ID: request.Header.Get("Webhook-Id")}, request.Header.Get("Webhook-Timestamp")
	if sent, err := strconv.ParseInt(stamp, 10, 64); err != nil || time.Since(time.Unix(sent, 0)).Abs() > webhookAge {
		return nil, fmt.Errorf("%w: its time %q is not within %v of this clock", ErrSignature, stamp, webhookAge)
	}
	expected := []byte(signature(secret, call.ID, stamp, body))
	matches := func(found string) bool { return hmac.Equal([]byte(found), expected) }
	if !slices.ContainsFunc(strings.Fields(request.Header.Get("Webhook-Signature")), matches) {
		return nil, ErrSignature
	}
	if err := json.Unmarshal(body, call); err != nil {
		return nil, fmt.Errorf("codeq: invalid webhook call: %w", err)
	}
	return call, nil
}

// signature signs a call as Standard Webhooks specifies.
func signature(secret, id, stamp string, body []byte) string {
	key := []byte(secret)
	if encoded, isEncoded := strings.CutPrefix(secret, "whsec_"); isEncoded {
		if decoded, err := base64.StdEncoding.DecodeString(encoded); err == nil {
			key = decoded
		}
	}
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + stamp + "."))
	mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}
