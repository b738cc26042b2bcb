package codeq

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// echoServer returns a server that is not started yet, and the number of connections that it has accepted.
func echoServer(t *testing.T) (*httptest.Server, *atomic.Int32) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(answer http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		answer.WriteHeader(http.StatusEarlyHints)
		answer.Write(body)
	}))
	accepted := new(atomic.Int32)
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			accepted.Add(1)
		}
	}
	t.Cleanup(server.Close)
	return server, accepted
}

func expectEcho(t *testing.T, client *Client, length int) {
	t.Helper()
	sent, found := strings.Repeat("x", length), ""
	if _, err := client.do(context.Background(), post("/echo", sent), &found); err != nil || found != sent {
		t.Fatalf("%d bytes came back as %d: %v", length, len(found), err)
	}
}

func TestConnectionsAreReusedWhileOpen(t *testing.T) {
	server, accepted := echoServer(t)
	server.Start()
	client := New(Endpoints(server.URL))
	expectEcho(t, client, 10)
	expectEcho(t, client, 10_000) // This answer comes in chunks.
	expectEcho(t, client, 10)
	if accepted.Load() != 1 {
		t.Errorf("three calls needed %d connections", accepted.Load())
	}
	server.CloseClientConnections()
	expectEcho(t, client, 10)
	expectEcho(t, client, 32<<10)
}

func TestCertificatesAreVerified(t *testing.T) {
	server, _ := echoServer(t)
	server.StartTLS()
	client := New(Endpoints(server.URL))
	var failure *Error
	_, err := client.do(context.Background(), post("/echo", 1), nil)
	if !errors.As(err, &failure) || !failure.Definite || !strings.Contains(failure.Message, "certificate") {
		t.Fatalf("an unknown certificate gave %v", err)
	}
	trusted := server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	client.links = newLinks(client.endpoints, nil)
	client.links[0].http.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: trusted}
	expectEcho(t, client, 10)
	server.CloseClientConnections()
	expectEcho(t, client, 10)
}

func TestProxiesAreUsed(t *testing.T) {
	server, direct := echoServer(t)
	proxy, _ := echoServer(t)
	server.Start()
	proxy.Start()
	client := New(Endpoints(server.URL))
	client.links = newLinks(client.endpoints, nil)
	client.links[0].http.Transport.(*http.Transport).Proxy = func(*http.Request) (*url.URL, error) {
		return url.Parse(proxy.URL)
	}
	expectEcho(t, client, 10)
	if direct.Load() != 0 {
		t.Error("the request has passed the proxy by")
	}
}

func TestContextEndsTheWaitForAnAnswer(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		io.ReadAll(request.Body)
		cancel()
		<-request.Context().Done()
	}))
	defer server.Close()
	_, err := New(Endpoints(server.URL)).do(ctx, post("/", 1), nil)
	if !errors.Is(err, OutcomeUnknown) || !errors.Is(err, context.Canceled) {
		t.Errorf("the cancelled call gave %v", err)
	}
}

func TestClientsShareConnectionsUntilTheLastOneCloses(t *testing.T) {
	server, accepted := echoServer(t)
	count, closed := server.Config.ConnState, make(chan struct{}, 100)
	server.Config.ConnState = func(connection net.Conn, state http.ConnState) {
		if count(connection, state); state == http.StateClosed {
			closed <- struct{}{}
		}
	}
	server.Start()
	endpoint := server.URL + "/" + t.Name()
	clusterOf([]string{endpoint}).links[0].http.Transport.(*http.Transport).IdleConnTimeout = time.Hour
	var clients [20]*Client
	for place := range clients {
		clients[place] = New(Endpoints(endpoint))
		expectEcho(t, clients[place], 10)
	}
	for _, client := range clients {
		expectEcho(t, client, 10)
		client.Close()
		client.Close()
	}
	<-closed
	// On a busy machine, net/http gives up a connection now and then.
	if accepted.Load() > 5 {
		t.Errorf("20 clients needed %d connections", accepted.Load())
	}
	if _, err := clients[0].Task(context.Background(), "a"); !errors.Is(err, InvalidArgument) {
		t.Errorf("a closed client gave %v", err)
	}
}

// TestRacePassesHungAndFailedCandidates covers the choice among nodes and among the addresses of a name.
func TestRacePassesHungAndFailedCandidates(t *testing.T) {
	discarded := make(chan int)
	winner, err := race(context.Background(), 3, func(ctx context.Context, candidate int) (int, error) {
		switch candidate {
		case 0:
			<-ctx.Done()
		case 1:
			return 1, io.EOF
		}
		return candidate, nil
	}, func(late int) { discarded <- late })
	if late := <-discarded; winner != 2 || err != nil || late != 0 {
		t.Errorf("%d won with %v, and %d was discarded", winner, err, late)
	}
}

func TestSessionEndsBeforeItsCountOverflows(t *testing.T) {
	var keys producer
	first := keys.begin()
	first.session.next = 1<<21 - 1
	if last, next := keys.begin(), keys.begin(); last.session != first.session || next.session == first.session {
		t.Errorf("the keys are %s, %s and %s", first.text, last.text, next.text)
	}
}
