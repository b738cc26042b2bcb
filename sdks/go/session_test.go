package codeq_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"codeq"
	"codeq/codeqtest"
)

// An interceptor answers a request in place of the server, or calls pass.
type interceptor func(writer http.ResponseWriter, request *http.Request, body string, pass func())

// intercepted returns a server in memory, and a client whose requests reach it through intercept.
func intercepted(t *testing.T, intercept interceptor, options ...codeq.ClientOption) (*codeqtest.Server, *codeq.Client) {
	server := codeqtest.NewServer()
	// An earlier test may have had the same port. The prefix keeps its producer session apart.
	prefix := fmt.Sprint("/", rand.Uint64())
	handler := http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		request.Body = io.NopCloser(bytes.NewReader(body))
		intercept(writer, request, string(body), func() { server.ServeHTTP(writer, request) })
	})
	web := httptest.NewServer(http.StripPrefix(prefix, handler))
	t.Cleanup(web.Close)
	return server, codeq.New(append(options, codeq.Endpoints(web.URL+prefix))...)
}

// sessionKeys records the session keys of requests.
type sessionKeys struct {
	mutex sync.Mutex
	// texts contains the keys, sessions their sessions, and numbers the counts in their "sequence:floor".
	texts, sessions, numbers []string
}

var sessionKey = regexp.MustCompile(`"codeq-session:([0-9a-f]{32}):(\d+):(\d+)"`)

// note returns the number of keys so far.
func (k *sessionKeys) note(body string) int {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	for _, parts := range sessionKey.FindAllStringSubmatch(body, -1) {
		sequence, floor := must(strconv.ParseUint(parts[2], 10, 53)), must(strconv.ParseFloat(parts[3], 64))
		k.texts, k.sessions = append(k.texts, strings.Trim(parts[0], `"`)), append(k.sessions, parts[1])
		k.numbers = append(k.numbers, fmt.Sprint(sequence>>32, ":", floor/(1<<32)))
	}
	return len(k.texts)
}

func mustCreate(t *testing.T, client *codeq.Client, queue string, payload any, options ...codeq.TaskOption) *codeq.Task {
	t.Helper()
	task, err := client.Create(context.Background(), queue, payload, options...)
	if err != nil {
		t.Fatal(err)
	}
	return task
}

func TestFloorWaitsForTheOldestCreation(t *testing.T) {
	var keys sessionKeys
	arrived, proceed, done := make(chan struct{}), make(chan struct{}), make(chan error)
	_, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, body string, pass func()) {
		keys.note(body)
		if strings.Contains(body, "slow") {
			close(arrived)
			<-proceed
		}
		pass()
	})
	if task := mustCreate(t, client, "a", 1); task.Key != "" {
		t.Errorf("the task shows the key %s", task.Key)
	}
	go func() {
		_, err := client.Create(context.Background(), "slow", 2)
		done <- err
	}()
	<-arrived
	mustCreate(t, client, "b", 3)
	if _, err := client.Create(context.Background(), "no spaces", 4); !errors.Is(err, codeq.InvalidCommand) {
		t.Errorf("expected a refusal, found %v", err)
	}
	close(proceed)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	mustCreate(t, client, "a", 5, codeq.Key("own"))
	mustCreate(t, client, "a", 6, codeq.KeyMode(codeq.UntilEnded))
	mustCreate(t, client, "a", 7)
	if expected := []string{"1:1", "2:2", "3:2", "4:2", "5:5"}; !slices.Equal(keys.numbers, expected) {
		t.Errorf("expected %v, found %v", expected, keys.numbers)
	}
	if len(slices.Compact(keys.sessions)) != 1 {
		t.Errorf("expected one session, found %v", keys.sessions)
	}
}

func TestUnknownOutcomeStartsANewSession(t *testing.T) {
	var keys sessionKeys
	_, client := intercepted(t, func(writer http.ResponseWriter, _ *http.Request, body string, pass func()) {
		switch keys.note(body) {
		case 1:
			panic(http.ErrAbortHandler)
		case 2:
			http.Error(writer, `{"code":"missing_scope","definite":true}`, http.StatusForbidden)
		default:
			pass()
		}
	})
	var failure *codeq.Error
	if _, err := client.Create(context.Background(), "a", 1); !errors.As(err, &failure) || failure.Definite {
		t.Errorf("expected an unknown outcome, found %v", err)
	}
	mustCreate(t, client, "a", 2)
	if !slices.Equal(keys.numbers, []string{"1:1", "1:1", "1:1"}) ||
		keys.sessions[0] != keys.sessions[1] || keys.sessions[1] == keys.sessions[2] {
		t.Errorf("expected a repeat and then a new session, found %v, %v", keys.sessions, keys.numbers)
	}
}

// TestCopyOfTheProcess lets a copy raise the floor of the session before a request arrives.
func TestCopyOfTheProcess(t *testing.T) {
	for _, each := range []struct {
		count  int
		isLost bool
	}{{1, false}, {3, false}, {1, true}, {3, true}} {
		var keys sessionKeys
		server, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, body string, pass func()) {
			if keys.note(body) == 1+each.count && each.isLost {
				panic(http.ErrAbortHandler)
			}
			pass()
		})
		mustCreate(t, client, "before", nil)
		ahead := fmt.Sprintf("codeq-session:%s:%d:%[2]d", keys.sessions[0], uint64(9<<32))
		mustCreate(t, server.Client(), "copy", nil, codeq.Key(ahead))
		var err error
		if each.count == 1 {
			_, err = client.Create(context.Background(), "a", nil)
		} else {
			_, err = client.CreateMany(context.Background(), manyTasks(each.count))
		}
		if each.isLost {
			expect(t, fmt.Sprint(err), errors.Is(err, codeq.OutcomeUnknown), true)
			expect(t, "tasks", len(server.Tasks("a")), 0)
		} else {
			expect(t, "error", err, nil)
			expect(t, "tasks", len(server.Tasks("a")), each.count)
		}
		mustCreate(t, client, "after", nil)
		expect(t, "sessions", len(slices.Compact(keys.sessions)), 2)
	}
}

var debounced = []codeq.TaskOption{codeq.Key("document"), codeq.KeyMode(codeq.Debounce)}

func TestALateCopyOfADebouncedCreationChangesNothing(t *testing.T) {
	var keys sessionKeys
	var bodies []string
	server, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, body string, pass func()) {
		keys.note(body)
		bodies = append(bodies, body)
		pass()
	})
	replay := func(body string) *httptest.ResponseRecorder {
		answer := httptest.NewRecorder()
		server.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/v1/codeq/tasks", strings.NewReader(body)))
		return answer
	}
	first := mustCreate(t, client, "a", 1, debounced...)
	expect(t, "key", first.Key, "document")
	// This change of another producer leaves the floor of the session where it is.
	mustCreate(t, server.Client(), "a", 2, debounced...)
	repeat := replay(bodies[0])
	expect(t, "repeat", repeat.Header().Get("Idempotency-Replayed") == "true" && strings.Contains(repeat.Body.String(), first.ID), true)
	mustCreate(t, client, "a", 3, debounced...)
	expect(t, "below the floor", strings.Contains(replay(bodies[0]).Body.String(), "sequence_settled"), true)
	tasks := server.Tasks("a")
	expect(t, "tasks", fmt.Sprint(len(tasks), tasks[2].State), "3READY")
	mustCreate(t, client, "b", 4, codeq.Key("document"), codeq.KeyMode(codeq.Replace))
	mustCreate(t, client, "b", 5)
	expect(t, "keys", fmt.Sprint(keys.numbers, len(slices.Compact(keys.sessions))), "[1:1 2:2 3:3] 1")
}

func TestADebouncedCreationLeavesTheSessionOfACopy(t *testing.T) {
	var keys sessionKeys
	server, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, body string, pass func()) {
		keys.note(body)
		pass()
	})
	mustCreate(t, client, "a", 1, debounced...)
	mustCreate(t, server.Client(), "copy", nil, codeq.Key(fmt.Sprintf("codeq-session:%s:%d:%[2]d", keys.sessions[0], uint64(9<<32))))
	expect(t, "key", mustCreate(t, client, "a", 2, debounced...).Key, "document")
	expect(t, "keys", fmt.Sprint(keys.numbers), "[1:1 2:2 1:1]")
	expect(t, "the first change", server.Tasks("a")[0].State, codeq.Cancelled)
}

func manyTasks(count int) []codeq.NewTask {
	tasks := make([]codeq.NewTask, count)
	for place := range tasks {
		tasks[place] = codeq.NewTask{Queue: "a", Payload: place}
	}
	return tasks
}

func TestCreateManyMakesKeysRequestByRequest(t *testing.T) {
	var keys sessionKeys
	server, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, body string, pass func()) {
		keys.note(body)
		pass()
	})
	if _, err := client.CreateMany(context.Background(), manyTasks(250)); err != nil {
		t.Fatal(err)
	}
	found := []string{keys.numbers[99], keys.numbers[100], keys.numbers[249]}
	if !slices.Equal(found, []string{"100:1", "101:101", "250:201"}) {
		t.Errorf("unexpected keys %v", found)
	}
	repeat := func(place int) error {
		_, err := client.Create(context.Background(), "a", 249, codeq.Key(keys.texts[place]))
		return err
	}
	if err := repeat(249); err != nil || len(server.Tasks("a")) != 250 {
		t.Errorf("expected the first task, found %v", err)
	}
	if err := repeat(99); !errors.Is(err, codeq.Code("sequence_settled")) {
		t.Errorf("expected a late duplicate, found %v", err)
	}
}

func TestCreateManyEndsAtAnOutage(t *testing.T) {
	var keys sessionKeys
	_, client := intercepted(t, func(_ http.ResponseWriter, _ *http.Request, body string, pass func()) {
		if keys.note(body) > 100 {
			panic(http.ErrAbortHandler)
		}
		pass()
	}, codeq.RetryFor(0))
	tasks, err := client.CreateMany(context.Background(), manyTasks(400))
	// A closed connection does not synchronize the test with the handler.
	keys.mutex.Lock()
	defer keys.mutex.Unlock()
	var failed codeq.BatchError
	if !errors.As(err, &failed) || len(failed) != 300 || tasks[99] == nil || len(keys.numbers) != 200 {
		t.Fatalf("expected two requests and 300 errors, found %d keys and %v", len(keys.numbers), err)
	}
	if !errors.Is(failed[100], codeq.OutcomeUnknown) || !errors.Is(failed[200], codeq.Unavailable) {
		t.Errorf("expected an unknown outcome and a task that was not sent, found %v and %v", failed[100], failed[200])
	}
}
