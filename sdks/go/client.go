package codeq

import (
	"context"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const defaultEndpoint = "http://localhost:8080"

// A Client sends calls to the servers of one cluster. It is safe for concurrent use. Create it with [New].
//
// The clients of a process with the same endpoints share their connections, their preferred server and their producer
// session.
type Client struct {
	endpoints   []string
	credentials credentials
	middleware  []CreateMiddleware
	retryFor    time.Duration
	// transport is nil unless the program has set one.
	transport http.RoundTripper
	cluster   *cluster
	// links has an element for each endpoint.
	links []*link
	lanes lanes
	// trust is nil if the next attempt needs a probe.
	trust atomic.Pointer[trust]
	// open ends with Close.
	open     context.Context
	endCalls context.CancelFunc
	isClosed atomic.Bool
	// isCut says that the client has logged an outage that has not ended yet.
	isCut atomic.Bool
	// keylessQueues contains the queues for which the client has warned of a KeyMode without a key.
	keylessQueues sync.Map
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

// RetryFor sets how long the client repeats a call that no server accepts. A call also ends with its context. With 0, the client tries
// each server once. The limit includes the wait for an answer, but each server gets at least 1 s. Default: 30 s.
func RetryFor(longest time.Duration) ClientOption {
	return func(c *Client) { c.retryFor = longest }
}

// Transport sets the transport for HTTP requests, for example with a client certificate, or to trace requests.
// Unless it is an [*http.Transport], only calls of [Client.Create] with the same context share a request.
func Transport(transport http.RoundTripper) ClientOption {
	return func(c *Client) { c.transport = transport }
}

// New creates a client. Without options, it reads the environment variables CODEQ_ENDPOINTS and CODEQ_TOKEN. If an option is invalid, each
// call returns an [*Error] with the code [InvalidArgument].
func New(options ...ClientOption) *Client {
	client := &Client{
		endpoints:   []string{defaultEndpoint},
		credentials: credentials{fixed: os.Getenv("CODEQ_TOKEN")},
		retryFor:    30 * time.Second,
		lanes:       lanes{busy: map[laneKey]*lane{}},
	}
	if named := os.Getenv("CODEQ_ENDPOINTS"); named != "" {
		client.endpoints = strings.Split(named, ",")
	}
	if path := os.Getenv("CODEQ_TOKEN_FILE"); path != "" && client.credentials.fixed == "" {
		TokenFile(path)(client)
	}
	for _, option := range options {
		option(client)
	}
	client.endpoints, client.fault = checkEndpoints(client.endpoints)
	client.open, client.endCalls = context.WithCancel(context.Background())
	client.cluster = clusterOf(client.endpoints)
	if client.transport == nil {
		client.links = client.cluster.links
		client.cluster.users.Add(1)
	} else {
		client.links = newLinks(client.endpoints, client.transport)
	}
	return client
}

// Close ends the calls of the client and closes its connections, except those that other open clients share. Later
// calls fail with [InvalidArgument], so stop the client's workers first. The error is always nil.
func (c *Client) Close() error {
	if c.isClosed.Swap(true) {
		return nil
	}
	c.endCalls()
	if c.transport != nil || c.cluster.users.Add(-1) == 0 {
		for _, link := range c.links {
			link.http.CloseIdleConnections()
		}
	}
	return nil
}

// beginCall returns a context that also ends with the client, and a function to call afterwards.
func (c *Client) beginCall(ctx context.Context) (context.Context, func(), *Error) {
	if c.fault != nil {
		return nil, nil, c.fault
	} else if c.isClosed.Load() {
		return nil, nil, invalid("the client is closed")
	}
	ctx, cancel := context.WithCancel(ctx)
	unhook := context.AfterFunc(c.open, cancel)
	return ctx, func() { unhook(); cancel() }, nil
}

func checkEndpoints(endpoints []string) ([]string, *Error) {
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
	if len(checked) == 0 {
		return nil, invalid("the client has no endpoint; pass at least one server URL")
	}
	return checked, nil
}
