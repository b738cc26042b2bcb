package codeq

import (
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

const (
	defaultEndpoint = "http://localhost:8080"
	connectTimeout  = 3 * time.Second
)

// A Client sends calls to the servers of one cluster. It is safe for concurrent use. Create one per program with [New].
type Client struct {
	endpoints []string
	// preferred is the index of the server that answered last.
	preferred   atomic.Int32
	credentials credentials
	middleware  []CreateMiddleware
	retryFor    time.Duration
	http        *http.Client
	producer    producer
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

// RetryFor sets how long the client repeats a call that no server accepts. A call also ends with its context. With 0, the client tries
// each server once. The limit includes the wait for an answer, but each server gets at least 1 s. Default: 30 s.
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
		endpoints:   []string{defaultEndpoint},
		credentials: credentials{fixed: os.Getenv("CODEQ_TOKEN")},
		retryFor:    30 * time.Second,
		http: &http.Client{
			// Each node forwards requests that another node must process.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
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
	if client.http.Transport == nil {
		client.http.Transport = newTransport()
	}
	client.endpoints, client.fault = checkEndpoints(client.endpoints)
	return client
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
