package codeq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

const (
	defaultEndpoint = "http://localhost:8080"
	connectTimeout  = 3 * time.Second
	// answerTimeout is longer than a server takes to report an unknown outcome.
	answerTimeout = 15 * time.Second
	answerBytes   = 64 << 20
	firstPause    = 50 * time.Millisecond
	longestPause  = 2 * time.Second
	// silentTime is the time for which a call is repeated before the client logs the reason.
	silentTime = time.Second
)

// A Client sends calls to the servers of one cluster. It is safe for concurrent use. Create one per program with [New].
type Client struct {
	endpoints []string
	// preferred is the index of the server that answered last.
	preferred atomic.Int32
	token     string
	retryFor  time.Duration
	http      *http.Client
	producer  producer
	// isCut says that the client has logged an outage that has not ended yet.
	isCut atomic.Bool
	// fault is an invalid option. Each call returns it.
	fault *Error
}

// A ClientOption configures a [Client].
type ClientOption func(*Client)

// Endpoints sets the URLs of the servers. Pass all nodes of a cluster: the client uses another one if a node does not answer. Default: the
// environment variable CODEQ_ENDPOINTS, which separates URLs by commas, or http://localhost:8080.
func Endpoints(urls ...string) ClientOption {
	return func(c *Client) { c.endpoints = urls }
}

// Token sets the token that authenticates the client. Default: the environment variable CODEQ_TOKEN.
func Token(token string) ClientOption {
	return func(c *Client) { c.token = token }
}

// RetryFor sets how long the client repeats a call that no server accepts. A call also ends with its context. With 0, the client tries
// each server once. Default: 30 s.
func RetryFor(longest time.Duration) ClientOption {
	return func(c *Client) { c.retryFor = longest }
}

// Transport sets the transport for HTTP requests, for example with a client certificate, or to trace requests.
func Transport(transport http.RoundTripper) ClientOption {
	return func(c *Client) { c.http.Transport = transport }
}

// New creates a client. Without options, it reads the environment variables CODEQ_ENDPOINTS and CODEQ_TOKEN. If an option is invalid, each
// call returns an [*Error] with the code [InvalidArgument].
func New(options ...ClientOption) *Client {
	client := &Client{
		endpoints: []string{defaultEndpoint},
		token:     os.Getenv("CODEQ_TOKEN"),
		retryFor:  30 * time.Second,
		http: &http.Client{
			// Each node forwards requests that another node must process.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	if named := os.Getenv("CODEQ_ENDPOINTS"); named != "" {
		client.endpoints = strings.Split(named, ",")
	}
	for _, option := range options {
		option(client)
	}
	if client.http.Transport == nil {
		client.http.Transport = &http.Transport{
			Proxy:               http.ProxyFromEnvironment,
			DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
			TLSHandshakeTimeout: connectTimeout,
			MaxIdleConnsPerHost: 256,
			IdleConnTimeout:     30 * time.Second,
		}
	}
	client.token = strings.TrimSpace(client.token)
	if strings.ContainsFunc(client.token, func(letter rune) bool { return letter <= ' ' || letter > '~' }) {
		client.fault = invalid("the token contains a space, a control character or a letter outside ASCII")
	}
	client.endpoints, client.fault = checkEndpoints(client.endpoints, client.fault)
	return client
}

func checkEndpoints(endpoints []string, fault *Error) ([]string, *Error) {
	var checked []string
	for _, endpoint := range endpoints {
		text := strings.TrimRight(strings.TrimSpace(endpoint), "/")
		if text == "" {
			continue
		}
		if !strings.Contains(text, "://") {
			text = "http://" + text
		}
		parsed, err := url.Parse(text)
		if err != nil || parsed.Host == "" || parsed.Scheme != "http" && parsed.Scheme != "https" {
			return nil, invalid("invalid endpoint %q: expected a URL such as %s", endpoint, defaultEndpoint)
		}
		checked = append(checked, text)
	}
	if len(checked) == 0 && fault == nil {
		fault = invalid("the client has no endpoint; pass at least one server URL")
	}
	return checked, fault
}

// A call is one request with its retry policy.
type call struct {
	method, path string
	body         any
	// repeatable says that the call may be repeated after a lost answer.
	repeatable bool
	// wait is the time that the server may hold the request, in addition to the answer timeout.
	wait time.Duration
	// timeout limits the time for each answer. 0 uses answerTimeout.
	timeout time.Duration
	// retryFor limits the time for all attempts. 0 uses the client's limit, a negative value tries each server once.
	retryFor time.Duration
	// isQuiet says that the caller logs outages itself, as a worker does.
	isQuiet bool
	// keepAnswer reads an answer that has begun to arrive even if the context ends.
	keepAnswer bool
}

// within limits the time for a call. A server that does not answer leaves time to ask another one.
func (c call) within(longest time.Duration) call {
	c.timeout, c.retryFor = min(max(longest, 100*time.Millisecond), answerTimeout), max(longest, time.Millisecond)
	c.isQuiet = true
	return c
}

// An answer describes how the client got an answer.
type answer struct {
	status   int
	replayed bool
	// maybeDone says that an earlier attempt of the call may have had an effect.
	maybeDone bool
}

// do sends a request until a server answers, the error is final or the time is over, and parses the answer into result.
func (c *Client) do(ctx context.Context, call call, result any) (answer, error) {
	if c.fault != nil {
		return answer{}, c.fault
	}
	var body []byte
	if call.body != nil {
		var err error
		if body, err = marshal(call.body); err != nil {
			return answer{}, invalid("cannot write the request as JSON: %w", err)
		}
	}
	retryFor := call.retryFor
	if retryFor == 0 {
		retryFor = c.retryFor
	}
	begun := time.Now()
	end := begun.Add(retryFor)
	deadline, isLimited := ctx.Deadline()
	var maybeDone bool
	var said *Error
	for tries := 1; ; tries++ {
		if err := ctx.Err(); err != nil && tries == 1 {
			return answer{}, &Error{Code: Unavailable, Message: "the request was not sent: " + err.Error(), Definite: true, cause: err}
		}
		place, sent := c.preferred.Load(), time.Now()
		found, failure := c.attempt(ctx, c.endpoints[place], &call, body, result)
		if failure == nil {
			if c.isCut.Load() {
				c.isCut.Store(false)
			}
			found.maybeDone = maybeDone
			return found, nil
		}
		if failure.isFinal() && failure.Code != Unavailable {
			return answer{maybeDone: maybeDone}, failure
		}
		// The time for which the server held the request does not count.
		end = end.Add(min(time.Since(sent), call.wait))
		maybeDone = maybeDone || !failure.Definite
		if failure.Status != 0 && failure.Definite {
			said = failure
		}
		isOver := ctx.Err() != nil
		if !failure.isAboutAll() && !isOver {
			// Another call may have switched to the next server already.
			c.preferred.CompareAndSwap(place, (place+1)%int32(len(c.endpoints)))
		}
		wait := max(failure.retryAfter, pause(tries-len(c.endpoints)+1))
		if tries < len(c.endpoints) && !failure.isAboutAll() {
			wait = 0
		}
		next := time.Now().Add(wait)
		isOver = isOver || !failure.Definite && !call.repeatable || wait > 0 && (next.After(end) || isLimited && next.After(deadline))
		if !isOver && !call.isQuiet && time.Since(begun) > silentTime && c.isCut.CompareAndSwap(false, true) {
			slog.Warn("a call failed and is repeated", "for", retryFor, "error", failure)
		}
		if !isOver {
			isOver = !sleep(ctx, wait)
		}
		if !isOver {
			continue
		}
		switch {
		case maybeDone && failure.Code != OutcomeUnknown:
			text := "an earlier attempt may have taken effect; the last one failed: " + failure.Message
			failure = &Error{Code: OutcomeUnknown, Message: text, cause: failure}
		case !maybeDone && said != nil:
			failure = said
		}
		return answer{maybeDone: maybeDone}, failure
	}
}

// attempt sends a request to one server.
func (c *Client) attempt(ctx context.Context, endpoint string, call *call, body []byte, result any) (answer, *Error) {
	timeout := call.timeout
	if timeout == 0 {
		timeout = answerTimeout
	}
	own, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout+call.wait)
	defer cancel()
	unhook := context.AfterFunc(ctx, cancel)
	defer unhook()
	var isConnected atomic.Bool
	traced := httptrace.WithClientTrace(own, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { isConnected.Store(true) }})
	lost := func(err error) *Error {
		var inner *url.Error
		if errors.As(err, &inner) {
			err = inner.Err
		}
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		if !isConnected.Load() {
			return &Error{Code: Unavailable, Message: fmt.Sprintf("no server answers: %s: %v", endpoint, err), Definite: true, cause: err}
		}
		return &Error{Code: OutcomeUnknown, Message: fmt.Sprintf("the request may have taken effect: %s: %v", endpoint, err), cause: err}
	}
	request, err := http.NewRequestWithContext(traced, call.method, endpoint+call.path, bytes.NewReader(body))
	if err != nil {
		return answer{}, invalid("invalid request: %w", err)
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	// A server that is set up for codeQ's clients sends payloads as JSON text to the others.
	request.Header.Set("Codeq-Payload", "json")
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return answer{}, lost(err)
	}
	defer response.Body.Close()
	isConnected.Store(true)
	if call.keepAnswer {
		unhook()
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, answerBytes))
	if err != nil {
		return answer{}, lost(err)
	}
	if response.StatusCode >= 300 {
		if failure := readProblem(response.StatusCode, text); failure != nil {
			return answer{}, failure
		}
		return answer{}, lost(fmt.Errorf("status %d, but the response is not from a codeq server", response.StatusCode))
	}
	if result != nil && response.StatusCode != http.StatusNoContent {
		if err := json.Unmarshal(text, result); err != nil {
			return answer{}, lost(fmt.Errorf("invalid response: %w", err))
		}
	}
	return answer{status: response.StatusCode, replayed: response.Header.Get("Idempotency-Replayed") == "true"}, nil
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

// pause returns the pause after a number of failed attempts. It doubles with each attempt, and a random part spreads the clients.
func pause(tries int) time.Duration {
	whole := min(firstPause<<min(max(tries-1, 0), 10), longestPause)
	return whole - time.Duration(rand.Int64N(int64(whole)/2+1))
}

// sleep waits. It returns false if ctx ended before.
func sleep(ctx context.Context, length time.Duration) bool {
	if length <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(length)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
