package codeq

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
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
	if _, err := client.do(context.Background(), post("/echo", sent).once(), &found); err != nil || found != sent {
		t.Fatalf("%d bytes came back as %d: %v", length, len(found), err)
	}
}

// TestConnectionsAreReusedWhileOpen uses calls that are not repeated, so a request on a closed connection would fail.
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
	expectEcho(t, client, 2*directBytes)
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
	client.http.Transport.(*directTransport).standard.TLSClientConfig.RootCAs = trusted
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
	client.http.Transport.(*directTransport).standard.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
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

func TestIdleConnectionsAreLimited(t *testing.T) {
	transport := newTransport()
	socket, other := net.Pipe()
	for number := range idleConnections + 1 {
		if isKept := transport.keep(origin{}, &connection{socket: socket}); isKept != (number < idleConnections) {
			t.Fatalf("connection %d is kept: %v", number, isKept)
		}
	}
	transport.closeIdle()
	if _, err := other.Read(make([]byte, 1)); err != io.EOF || transport.take(origin{}) != nil {
		t.Errorf("an idle connection is still open: %v", err)
	}
}
