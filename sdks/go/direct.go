package codeq

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"time"
)

const (
	// directBytes is the largest body of a direct request. A server may refuse a larger one before it has read it.
	directBytes = 16 << 10
	// idleConnections is the most connections that a client keeps open for each server, for at most idleTime.
	idleConnections = 256
	idleTime        = 30 * time.Second
)

// A directTransport sends small POST requests on the goroutine of the caller. [http.Transport] passes each request
// through two further goroutines, and waking them costs more than the request. It carries all other requests, and
// those through a proxy.
type directTransport struct {
	standard *http.Transport

	mutex sync.Mutex
	// idle contains the unused connections, the latest last. While it is not nil, a timer for closeIdle runs.
	idle map[origin][]*connection
}

type origin struct{ scheme, host string }

type connection struct {
	net.Conn
	// socket is the connection below TLS.
	socket net.Conn
	reader *bufio.Reader
	writer *bufio.Writer
}

func newTransport() *directTransport {
	return &directTransport{standard: &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:     new(tls.Config),
		TLSHandshakeTimeout: connectTimeout,
		MaxIdleConnsPerHost: idleConnections,
		IdleConnTimeout:     idleTime,
	}}
}

// RoundTrip implements [http.RoundTripper].
func (t *directTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	proxy, err := t.standard.Proxy(request)
	if !canPeek || proxy != nil || err != nil || request.Method != http.MethodPost || request.ContentLength > directBytes {
		return t.standard.RoundTrip(request)
	}
	ctx, server := request.Context(), origin{request.URL.Scheme, request.URL.Host}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	link := t.take(server)
	if link == nil {
		if link, err = t.connect(ctx, request.URL); err != nil {
			return nil, err
		}
	}
	if trace := httptrace.ContextClientTrace(ctx); trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{Conn: link.Conn})
	}
	keepOpen := context.AfterFunc(ctx, func() { link.socket.Close() })
	response, err := link.exchange(request)
	if !keepOpen() || err != nil || response.Close || !t.keep(server, link) {
		link.socket.Close()
	}
	return response, err
}

func (t *directTransport) connect(ctx context.Context, server *url.URL) (*connection, error) {
	socket, err := t.standard.DialContext(ctx, "tcp", net.JoinHostPort(server.Hostname(), cmp.Or(server.Port(), server.Scheme)))
	if err != nil {
		return nil, err
	}
	stream := socket
	if server.Scheme == "https" {
		config := t.standard.TLSClientConfig.Clone()
		config.ServerName = server.Hostname()
		secure := tls.Client(socket, config)
		limited, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		if err := secure.HandshakeContext(limited); err != nil {
			socket.Close()
			return nil, err
		}
		stream = secure
	}
	return &connection{stream, socket, bufio.NewReader(stream), bufio.NewWriter(stream)}, nil
}

// take returns an idle connection that the server has not closed, or nil. On a closed one, the outcome of the request
// would be unknown.
func (t *directTransport) take(server origin) *connection {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	for last := len(t.idle[server]) - 1; last >= 0; last-- {
		link := t.idle[server][last]
		t.idle[server] = t.idle[server][:last]
		if link.reader.Buffered() == 0 && isQuiet(link.socket) {
			return link
		}
		link.socket.Close()
	}
	return nil
}

// keep stores a connection for later requests. It returns false if there are too many.
func (t *directTransport) keep(server origin, link *connection) bool {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if len(t.idle[server]) == idleConnections {
		return false
	}
	if t.idle == nil {
		t.idle = map[origin][]*connection{}
		time.AfterFunc(idleTime, t.closeIdle)
	}
	t.idle[server] = append(t.idle[server], link)
	return true
}

func (t *directTransport) closeIdle() {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	for _, links := range t.idle {
		for _, link := range links {
			link.socket.Close()
		}
	}
	t.idle = nil
}

// exchange sends a request and reads the whole response.
func (c *connection) exchange(request *http.Request) (*http.Response, error) {
	if err := request.Write(c.writer); err != nil {
		return nil, err
	}
	if err := c.writer.Flush(); err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(c.reader, request)
	for err == nil && response.StatusCode < http.StatusOK {
		response, err = http.ReadResponse(c.reader, request)
	}
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, answerBytes))
	if err != nil {
		return nil, err
	}
	response.Close = response.Close || len(body) == answerBytes
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, nil
}
