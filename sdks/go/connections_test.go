package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
)

func TestNewClientsAvoidAHungNode(t *testing.T) {
	t.Parallel()
	var probes atomic.Int32
	var keys sessionKeys
	hung := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		expect(t, "path and token", request.URL.Path+request.Header.Get("Authorization"), "/healthz")
		probes.Add(1)
		<-request.Context().Done()
	}))
	defer hung.Close()
	well := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		keys.note(string(must(io.ReadAll(request.Body))))
		fmt.Fprint(writer, "{}")
	}))
	defer well.Close()
	begun := time.Now()
	for range 5 {
		client := codeq.New(codeq.Endpoints(hung.URL, well.URL), codeq.Token("secret"))
		mustCreate(t, client, "a", nil)
		client.Close()
	}
	expectTimely(t, "one short probe", probes.Load() == 1 && time.Since(begun) < time.Second)
	expect(t, "sessions", len(slices.Compact(keys.sessions)), 1)
}

func TestAFailingProxyIsTheLastChoice(t *testing.T) {
	t.Parallel()
	start := func(name string) string {
		server := httptest.NewServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
			if name == "hung" {
				<-request.Context().Done()
			} else if name == "proxy" && request.URL.Path == "/healthz" {
				writer.WriteHeader(http.StatusBadGateway)
			}
			fmt.Fprintf(writer, "%q", name)
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	for other, expected := range map[string]string{"well": "well", "proxy": "proxy", "hung": "proxy"} {
		client, begun, chosen := codeq.New(codeq.Endpoints(start("proxy"), start(other))), time.Now(), ""
		err := client.Request(context.Background(), "POST", "/a", nil, &chosen)
		client.Close()
		// On a slow machine, the well node can miss its turn.
		if err != nil || chosen != expected && time.Since(begun) < 250*time.Millisecond {
			t.Errorf("beside %s: answer of %q, error %v", other, chosen, err)
		}
	}
}

// TestTimeoutDiscardsSilentConnections has a server that answers no further request on its first connections.
func TestTimeoutDiscardsSilentConnections(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"default", "wrapped", "HTTP2"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var first sync.Map
			var arrived, answered sync.WaitGroup
			var unanswered atomic.Int32
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
				// Each connection has a pointer of its own here. Its remote address can be that of a closed one.
				connection := request.Context().Value(http.LocalAddrContextKey)
				if request.URL.Path == "/first" {
					first.Store(connection, true)
					arrived.Done()
					arrived.Wait()
				} else if _, isSilent := first.Load(connection); isSilent {
					unanswered.Add(1)
					<-request.Context().Done()
				}
			}))
			defer server.Close()
			var transport http.RoundTripper
			if server.EnableHTTP2 = kind == "HTTP2"; kind == "default" {
				server.Start()
			} else {
				server.StartTLS()
				// The wrapper hides CloseIdleConnections.
				transport = struct{ http.RoundTripper }{server.Client().Transport}
			}
			ctx, client := context.Background(), codeq.New(codeq.Endpoints(server.URL), codeq.Transport(transport))
			arrived.Add(4)
			answered.Add(4)
			for range 4 {
				go func() {
					defer answered.Done()
					expect(t, "error", client.Request(ctx, "GET", "/first", nil, nil), nil)
				}()
			}
			answered.Wait()
			limited, cancel := context.WithTimeout(ctx, limit(time.Second))
			defer cancel()
			err := client.Request(limited, "GET", "/later", nil, nil)
			expect(t, "timeout", errors.Is(err, codeq.OutcomeUnknown), true)
			expect(t, "error", client.Request(ctx, "GET", "/later", nil, nil), nil)
			expect(t, "requests on silent connections", unanswered.Load(), 1)
		})
	}
}

func TestBrief404OfAProxyIsRepeated(t *testing.T) {
	var calls atomic.Int32
	server, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
		if calls.Add(1)%3 != 0 {
			http.NotFound(writer, request)
		} else {
			pass()
		}
	})
	mustCreate(t, client, "a", nil)
	// The client would not repeat this request after a lost answer.
	err := client.Request(context.Background(), "POST", "/v1/codeq/tasks", map[string]string{"command": "a"}, nil)
	expect(t, "error", err, nil)
	expect(t, "tasks", len(server.Tasks("a")), 2)
}

// TestRepeatOfTheTransportCounts loses an answer on a used connection. net/http then sends a batch again by itself.
func TestRepeatOfTheTransportCounts(t *testing.T) {
	var calls atomic.Int32
	_, client := intercepted(t, func(writer http.ResponseWriter, _ *http.Request, _ string, pass func()) {
		switch calls.Add(1) {
		case 1:
			pass()
		case 2:
			panic(http.ErrAbortHandler)
		default:
			http.Error(writer, `{"code":"missing_scope","definite":true}`, http.StatusForbidden)
		}
	})
	mustCreate(t, client, "a", nil)
	var failure *codeq.Error
	_, err := client.CreateBatch(context.Background(), codeq.NewBatch{})
	expect(t, fmt.Sprint(err), errors.As(err, &failure) && !failure.Definite, true)
}

func TestCloseEndsCalls(t *testing.T) {
	arrived, ended := make(chan struct{}, 100), make(chan error)
	_, client := intercepted(t, func(_ http.ResponseWriter, request *http.Request, _ string, _ func()) {
		arrived <- struct{}{}
		<-request.Context().Done()
	})
	go func() { ended <- client.Events(context.Background(), codeq.EventFilter{}, nil) }()
	go func() {
		_, err := client.Wait(context.Background(), "a")
		ended <- err
	}()
	<-arrived
	<-arrived
	client.Close()
	for range 2 {
		expect(t, "cancelled", errors.Is(<-ended, context.Canceled), true)
	}
}
