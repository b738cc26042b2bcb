package codeq

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"
)

const (
	connectTimeout = 3 * time.Second
	// idleConnections is the most connections that stay open for each server, for at most idleTime.
	idleConnections = 256
	idleTime        = 30 * time.Second
	// shortestSilence is the shortest time without an answer that counts as a timeout.
	shortestSilence = 50 * time.Millisecond
)

// A link contains the connections to one endpoint.
type link struct {
	url  string
	http http.Client
	// isCustom says that the transport is that of the program.
	isCustom bool

	// mutex also guards the exchanges of the link.
	mutex                  sync.Mutex
	answeredAt, timedOutAt time.Time
}

// newLinks returns a link for each endpoint. If custom is nil, each has a transport of its own.
func newLinks(endpoints []string, custom http.RoundTripper) []*link {
	links := make([]*link, len(endpoints))
	for place, url := range endpoints {
		transport := custom
		if custom == nil {
			transport = &http.Transport{
				Proxy:               http.ProxyFromEnvironment,
				DialContext:         dial,
				TLSHandshakeTimeout: connectTimeout,
				MaxIdleConnsPerHost: idleConnections,
				IdleConnTimeout:     idleTime,
			}
		}
		links[place] = &link{url: url, isCustom: custom != nil, http: http.Client{
			Transport: transport,
			// Each node forwards requests that another node must process.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		}}
	}
	return links
}

// dial connects to the first address of a name that accepts. [net.Dialer] alone waits at least 2 s for each.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: connectTimeout}
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return dialer.DialContext(ctx, network, address)
	}
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	addresses, err := net.DefaultResolver.LookupHost(limited, host)
	if err != nil {
		return nil, err
	}
	return race(ctx, len(addresses), func(ctx context.Context, place int) (net.Conn, error) {
		return dialer.DialContext(ctx, network, net.JoinHostPort(addresses[place], port))
	}, func(unused net.Conn) { unused.Close() })
}

// An exchange is one request on a link.
type exchange struct {
	*link
	begun time.Time
	// connection carries the request. It is nil until the transport has one.
	connection net.Conn
	// isResent says that the transport has repeated a request that may have had an effect.
	isResent bool
}

func (l *link) begin() *exchange { return &exchange{link: l, begun: time.Now()} }

// send sends the request. After an error, maybeSent says whether its last transmission may have reached the server.
func (e *exchange) send(request *http.Request) (response *http.Response, maybeSent bool, err error) {
	// Without this header, net/http repeats a write only if it has sent none of it.
	mayResend := request.Method != http.MethodGet && (e.isCustom || request.Header.Get("Idempotency-Key") != "")
	trace := &httptrace.ClientTrace{GotConn: e.onConnection, GetConn: func(string) {
		e.mutex.Lock()
		defer e.mutex.Unlock()
		e.isResent, e.connection = e.isResent || mayResend && e.connection != nil, nil
	}}
	response, err = e.http.Do(request.WithContext(httptrace.WithClientTrace(request.Context(), trace)))
	e.mutex.Lock()
	defer e.mutex.Unlock()
	if err == nil {
		e.answeredAt = time.Now()
	}
	return response, e.connection != nil, err
}

func (e *exchange) onConnection(info httptrace.GotConnInfo) {
	e.mutex.Lock()
	isStale := info.WasIdle && info.IdleTime > time.Since(e.timedOutAt)
	if !isStale {
		e.connection = info.Conn
	}
	e.mutex.Unlock()
	if isStale {
		// A transport that wraps another one, as for tracing, may lack CloseIdleConnections.
		info.Conn.Close()
	}
}

// end discards the connections if the time of ctx is over. wait is the time that the server may hold the request. A
// caller's deadline that leaves the server almost no time beyond it says nothing about the connections.
func (e *exchange) end(ctx context.Context, wait time.Duration) {
	deadline, _ := ctx.Deadline()
	if ctx.Err() == context.DeadlineExceeded && deadline.Sub(e.begun) > wait+shortestSilence {
		e.discardConnections()
	}
}

// discardConnections makes the next request use a new connection. After the failover of a load balancer, all existing
// ones can be silent.
func (e *exchange) discardConnections() {
	e.mutex.Lock()
	e.timedOutAt = time.Now()
	used, isSilent := e.connection, e.answeredAt.Before(e.begun.Add(time.Since(e.begun)/2))
	e.mutex.Unlock()
	// With HTTP/2, the connection outlasts the request and may never be idle. It stays if other requests got answers in
	// the second half of the wait, because closing it fails them all.
	if used != nil && isSilent {
		used.Close()
	}
	e.http.CloseIdleConnections()
}
