package codeq

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

const answerBytes = 64 << 20

// A download is the result of a call whose answer is not JSON.
type download []byte

// attempt sends a request to one server.
func (c *Client) attempt(ctx context.Context, via *exchange, call *call, body []byte, result any) (answer, *Error) {
	if call.answerUntil != nil {
		ctx = call.answerUntil
	}
	limited, cancel := context.WithTimeout(ctx, call.timeout+call.wait)
	defer cancel()
	defer via.end(limited, call.wait)
	response, failure := c.send(limited, via, call, body)
	if failure != nil {
		return answer{}, failure
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, answerBytes))
	if err != nil {
		return answer{}, unanswered(limited, via.url, err, true)
	}
	if content, isDownload := result.(*download); isDownload {
		*content = text
	} else if result != nil && response.StatusCode != http.StatusNoContent {
		if err := json.Unmarshal(text, result); err != nil {
			return answer{}, unanswered(limited, via.url, fmt.Errorf("invalid response: %w", err), true)
		}
	}
	return answer{replayed: response.Header.Get("Idempotency-Replayed") == "true"}, nil
}

// send returns the response of a server that has accepted a request. The caller closes its body.
func (c *Client) send(ctx context.Context, via *exchange, call *call, body []byte) (*http.Response, *Error) {
	token, failure := c.credentials.token(ctx)
	if failure != nil {
		return nil, failure
	}
	request, err := http.NewRequestWithContext(ctx, call.method, via.url+call.path, bytes.NewReader(body))
	if err != nil {
		return nil, invalid("invalid request: %w", err)
	}
	set := func(name, value string) {
		if value != "" {
			request.Header.Set(name, value)
		}
	}
	if body != nil {
		set("Content-Type", "application/json")
	}
	if token != "" {
		set("Authorization", "Bearer "+token)
	}
	// A server that is set up for codeQ's clients sends payloads as JSON text to the others.
	set("Codeq-Payload", "json")
	set("User-Agent", userAgent)
	trace := CurrentTrace(ctx)
	set("Traceparent", trace.Parent)
	set("Tracestate", trace.State)
	for name, value := range call.header {
		set(name, value)
	}
	response, maybeSent, err := via.send(request)
	if err != nil {
		return nil, unanswered(ctx, via.url, err, maybeSent)
	}
	if response.StatusCode >= 300 {
		defer response.Body.Close()
		return nil, c.refusal(ctx, via.url, response)
	}
	return response, nil
}

// refusal reads an error response, which may come from a proxy.
func (c *Client) refusal(ctx context.Context, endpoint string, response *http.Response) *Error {
	status := response.StatusCode
	text, err := io.ReadAll(io.LimitReader(response.Body, answerBytes))
	if err != nil {
		return unanswered(ctx, endpoint, err, true)
	}
	failure := readProblem(status, text)
	if failure == nil {
		err := fmt.Errorf("status %d, but the response is not from a codeq server", status)
		if location := response.Header.Get("Location"); location != "" {
			err = fmt.Errorf("status %d redirects to %s; use that server as an endpoint", status, location)
		}
		if status >= 500 {
			return unanswered(ctx, endpoint, err, true)
		}
		failure = &Error{Code: UnexpectedResponse, Message: fmt.Sprintf("%s: %v", endpoint, err), Definite: true, Status: status}
		// A smaller request helps after 413, and patience after 404, 408 and 429.
		failure.isLocal = failure.isFinal() && status != http.StatusRequestEntityTooLarge
	}
	if status == http.StatusUnauthorized && c.credentials.refused() {
		failure.isLocal = true
	}
	return failure
}

// unanswered describes a request without a usable answer.
func unanswered(ctx context.Context, endpoint string, err error, maybeSent bool) *Error {
	if inner, ok := errors.AsType[*url.Error](err); ok {
		err = inner.Err
	}
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if maybeSent {
		return &Error{Code: OutcomeUnknown, Message: fmt.Sprintf("the request may have taken effect: %s: %v", endpoint, err), cause: err}
	}
	failure := &Error{Code: Unavailable, Message: fmt.Sprintf("no server answers: %s: %v", endpoint, err), Definite: true, cause: err}
	_, failure.isLocal = errors.AsType[*tls.CertificateVerificationError](err)
	return failure
}

// marshal writes JSON without escaping <, > and &, so that payloads arrive as they were written.
func marshal(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), nil
}
