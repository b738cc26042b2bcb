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
	// workers contains the queues of the workers that have not stopped.
	workers queueCounts

	producer producer
	// links serves the clients without a transport of their own, so that those that are never closed leave no
	// connections behind. users is the number of such clients that are open.
	links []*link
	users atomic.Int64
	// preferred is the index of the endpoint for the next request.
	preferred atomic.Int32
}

// A trust lets one client use an endpoint without a probe. It is not shared, so a new client waits for no hung node.
type trust struct {
	place int
	until time.Time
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

// choose returns the index of the endpoint for a request. Unless the client trusts the preferred one, it probes them,
// each for at most timeout. It fails if none answers.
func (c *Client) choose(ctx context.Context, timeout time.Duration) (int, *Error) {
	links, first, trusted := c.links, int(c.cluster.preferred.Load()), c.trust.Load()
	if len(links) == 1 || trusted != nil && trusted.place == first && time.Now().Before(trusted.until) {
		return first, nil
	}
	probing, stop := context.WithCancel(ctx)
	defer stop()
	// fallback is the first endpoint with a 5xx. A proxy may lack only the route of the probe.
	var fallback atomic.Pointer[int]
	place, err := race(probing, len(links), func(ctx context.Context, turn int) (int, error) {
		place := (first + turn) % len(links)
		err := probe(ctx, links[place], timeout)
		if errors.Is(err, errProbeStatus) && fallback.CompareAndSwap(nil, &place) {
			timer := time.AfterFunc(time.Duration(len(links))*headStart, stop)
			context.AfterFunc(probing, func() { timer.Stop() })
		}
		return place, err
	}, func(int) {})
	if last := fallback.Load(); err != nil && last != nil {
		place = *last
	} else if failure, ok := errors.AsType[*Error](err); ok {
		return first, failure
	}
	c.cluster.preferred.Store(int32(place))
	c.noteResult(ctx, place, nil)
	return place, nil
}

var errProbeStatus = errors.New("the answer to the probe is a 5xx")

// probe returns an [*Error] unless the endpoint answers, and errProbeStatus for a 5xx.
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
	if response.StatusCode >= http.StatusInternalServerError {
		return errProbeStatus
	}
	return nil
}

// noteResult records the result of an attempt at an endpoint. failure is nil after a success.
func (c *Client) noteResult(ctx context.Context, place int, failure *Error) {
	switch {
	case place != int(c.cluster.preferred.Load()):
	// Another call has switched already.
	case failure == nil || failure.isAboutAll():
		c.trust.Store(&trust{place, time.Now().Add(trustTime)})
	case ctx.Err() != nil || failure.isFinal():
		// The caller has ended the attempt, so the node may be well.
		c.trust.Store(nil)
	default:
		c.trust.Store(nil)
		c.cluster.preferred.CompareAndSwap(int32(place), int32((place+1)%len(c.links)))
	}
}
