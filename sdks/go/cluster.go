package codeq

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// knownClusters is the most lists of endpoints that the process remembers.
	knownClusters = 1024
	// trustTime is the time after an answer for which a node gets requests without a probe.
	trustTime = 5 * time.Second
)

// A cluster is what all clients of the process with the same endpoints share. It outlasts them.
type cluster struct {
	producer producer
	// links serves the clients without a transport of their own, so that those that are never closed leave no
	// connections behind. users is the number of such clients that are open.
	links []*link
	users atomic.Int64

	mutex sync.Mutex
	// preferred is the index of the endpoint for the next request.
	preferred    int
	trustedUntil time.Time
}

var clusters = struct {
	sync.Mutex
	known map[string]*cluster
}{known: map[string]*cluster{}}

func clusterOf(endpoints []string) *cluster {
	key := strings.Join(endpoints, "\n")
	clusters.Lock()
	defer clusters.Unlock()
	if clusters.known[key] == nil {
		if len(clusters.known) == knownClusters {
			clear(clusters.known)
		}
		clusters.known[key] = &cluster{links: newLinks(endpoints, nil)}
	}
	return clusters.known[key]
}

// choose returns the index of the endpoint for a request. Unless the preferred one is trusted, it probes them through
// links, each for at most timeout. It fails if none answers.
func (c *cluster) choose(ctx context.Context, links []*link, timeout time.Duration) (int, *Error) {
	c.mutex.Lock()
	first, isTrusted := c.preferred, time.Now().Before(c.trustedUntil)
	c.mutex.Unlock()
	if isTrusted || len(links) == 1 {
		return first, nil
	}
	place, err := race(ctx, len(links), func(ctx context.Context, turn int) (int, error) {
		place := (first + turn) % len(links)
		return place, probe(ctx, links[place], timeout)
	}, func(int) {})
	if failure := new(Error); errors.As(err, &failure) {
		return first, failure
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.preferred, c.trustedUntil = place, time.Now().Add(trustTime)
	return place, nil
}

// probe returns an [*Error] unless the endpoint answers, with any status.
func probe(ctx context.Context, link *link, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, link.url+"/healthz", http.NoBody)
	if err != nil {
		return invalid("invalid request: %w", err)
	}
	request.Header.Set("User-Agent", userAgent)
	exchange := link.begin()
	defer exchange.end(ctx, 0)
	response, _, err := exchange.send(request)
	if err != nil {
		return unanswered(ctx, link.url, err, false)
	}
	defer response.Body.Close()
	// The body is read only to keep the connection.
	_, _ = io.CopyN(io.Discard, response.Body, answerBytes)
	return nil
}

// record notes the result of an attempt at an endpoint. failure is nil after a success.
func (c *cluster) record(ctx context.Context, place int, failure *Error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	switch {
	case place != c.preferred:
		// Another call has switched already.
	case failure == nil || failure.isAboutAll():
		c.trustedUntil = time.Now().Add(trustTime)
	case ctx.Err() != nil || failure.isFinal():
		// The caller has ended the attempt, so the node may be well.
		c.trustedUntil = time.Time{}
	default:
		c.preferred, c.trustedUntil = (place+1)%len(c.links), time.Time{}
	}
}
