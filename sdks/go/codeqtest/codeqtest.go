package codeqtest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"codeq"
)

const maxAttempts = 5

// A Server is a queue server that keeps its tasks in memory. Create it with [NewServer].
//
// It creates, reads, awaits, cancels and delivers tasks. They are ready at once, whatever their delay or backoff, and
// leases do not expire. Handlers can log, save state and add to their batches. Batches can be created, extended and
// read with their results. Neither batches nor logs have limits on their size. The server refuses the invalid options of
// a task as a real one does. It logs one warning for each option that it ignores, and for schedules. Other calls, such as
// those for lists, fail with the code route_not_found.
//
// It is also an [http.Handler], so that [net/http/httptest.NewServer] makes it available to other processes.
type Server struct {
	client *codeq.Client
	routes http.Handler
	// warned contains the ignored options that the server has logged.
	warned sync.Map

	mutex sync.Mutex
	tasks map[string]*task
	// ready contains the tasks that workers can claim, by priority and then in the order in which they became ready.
	ready []*task
	keys  map[string]*task
	// sessions contains the producer sessions by their ids.
	sessions map[string]*session
	// batches contains the batches in the order of their creation.
	batches []*batch
	// applied contains the batch that a request has created or extended, by the identity of the request.
	applied map[string]*batch
	// worked contains the queues from which a worker has claimed tasks.
	worked map[string]bool
	// claims is the number of claims so far.
	claims int
	// changed is closed when a task changes or a worker claims tasks.
	changed chan struct{}
}

// NewServer returns a server without tasks.
func NewServer() *Server {
	server := &Server{tasks: map[string]*task{}, keys: map[string]*task{}, worked: map[string]bool{}, changed: make(chan struct{})}
	server.sessions, server.applied = map[string]*session{}, map[string]*batch{}
	server.routes = server.mux()
	server.client = server.NewClient()
	return server
}

// Client returns the client of this server.
func (s *Server) Client() *codeq.Client { return s.client }

// NewClient returns another client of this server, for example one with middleware.
func (s *Server) NewClient(options ...codeq.ClientOption) *codeq.Client {
	return codeq.New(slices.Concat(options, []codeq.ClientOption{
		codeq.Endpoints("http://memory"), codeq.Token(""), codeq.Transport(transport{s}),
	})...)
}

// Start starts a worker, which runs until the test ends. The test fails if the worker cannot start or does not stop.
func (s *Server) Start(t testing.TB, options ...codeq.WorkerOption) *codeq.Worker {
	t.Helper()
	s.mutex.Lock()
	before := s.claims
	s.mutex.Unlock()
	worker := s.client.Worker(options...)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		ended <- worker.Run(ctx)
		stop()
	}()
	if !s.until(ctx, nil, func() bool { return s.claims > before }) {
		t.Fatalf("the worker failed: %v", <-ended)
	}
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the worker failed: %v", err)
		}
	})
	return worker
}

// Tasks returns the tasks of a queue, in the order of their creation.
func (s *Server) Tasks(queue string) []*codeq.Task {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	var found []*codeq.Task
	for number := range len(s.tasks) {
		if kept := s.tasks[taskID(number)]; kept.Queue == queue {
			found = append(found, &codeq.Task{
				ID: kept.ID, Queue: kept.Queue, State: kept.State, Payload: kept.Payload, Priority: kept.Priority, Attempt: kept.Attempts,
				MaxAttempts: kept.MaxAttempts, Result: kept.result, Error: kept.Error, LastError: kept.LastError, Key: kept.Key,
				CancelRequested: kept.CancelRequested, CreatedAt: kept.CreatedAt, Labels: kept.Labels, Progress: kept.Progress,
				ProgressText: kept.ProgressText, TraceParent: kept.TraceParent, TraceState: kept.TraceState,
				ErrorType: kept.ErrorType, ErrorStack: kept.ErrorStack, BatchID: kept.BatchID, SavedState: kept.SavedState,
				HasLogs: kept.HasLogs,
			})
		}
	}
	return found
}

// Wait waits until the workers have nothing to do: none of them processes a task, and no task waits in their queues.
func (s *Server) Wait() {
	s.until(context.Background(), nil, func() bool {
		for _, kept := range s.tasks {
			if kept.State == codeq.Leased || kept.State == codeq.Ready && s.worked[kept.Queue] {
				return false
			}
		}
		return true
	})
}

// ServeHTTP answers a request of a client.
func (s *Server) ServeHTTP(writer http.ResponseWriter, request *http.Request) {
	s.routes.ServeHTTP(writer, request)
}

// A task is a task in the format of the API.
type task struct {
	ID              string          `json:"id"`
	Queue           string          `json:"command"`
	Payload         json.RawMessage `json:"payload"`
	State           codeq.State     `json:"state"`
	Priority        int             `json:"priority"`
	Attempts        int             `json:"attempts"`
	MaxAttempts     int             `json:"maxAttempts"`
	Key             string          `json:"idempotencyKey,omitempty"`
	Error           string          `json:"error,omitempty"`
	LastError       string          `json:"lastError,omitempty"`
	ErrorType       string          `json:"errorType,omitempty"`
	ErrorStack      string          `json:"errorStack,omitempty"`
	CancelRequested bool            `json:"cancelRequested,omitempty"`
	CreatedAt       time.Time       `json:"createdAt"`
	LeaseToken      string          `json:"leaseToken,omitempty"`
	LeaseMs         int64           `json:"leaseMs,omitempty"`

	KeyMode      codeq.KeyBinding  `json:"idempotencyMode,omitempty"`
	SessionKey   string            `json:"sessionKey,omitempty"`
	Labels       map[string]string `json:"labels,omitempty"`
	Progress     int               `json:"progress,omitempty"`
	ProgressText string            `json:"progressText,omitempty"`

	AttemptTimeout float64 `json:"attemptTimeoutSeconds,omitempty"`
	TraceParent    string  `json:"traceParent,omitempty"`
	TraceState     string  `json:"traceState,omitempty"`

	BatchID    string                     `json:"batchId,omitempty"`
	DependsOn  []object                   `json:"dependsOn,omitempty"`
	SavedState map[string]json.RawMessage `json:"savedState,omitempty"`
	HasLogs    bool                       `json:"hasLogs,omitempty"`

	ignoredOptions

	// follows is the previous debounced task with the same key.
	follows *task

	result json.RawMessage
	logs   []attemptLog
	// instance and claimedAt describe the last claim.
	instance  string
	claimedAt time.Time
	// batch is the batch of which the task is a member. It is nil for a callback task.
	batch *batch
}

// A replayedTask answers the creation of one task with an earlier task.
type replayedTask struct{ task }

type object = map[string]any

// transport calls a handler in place of a connection.
type transport struct{ http.Handler }

func (t transport) RoundTrip(request *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	t.ServeHTTP(recorder, request)
	if err := request.Context().Err(); err != nil && recorder.Code != http.StatusOK {
		return nil, err
	}
	return recorder.Result(), nil
}

// DeliversEveryAnswer tells a stopping worker that it can cancel its claims without losing tasks.
func (transport) DeliversEveryAnswer() {}

func (s *Server) mux() http.Handler {
	mux := http.NewServeMux()
	route := func(pattern string, answer func(request *http.Request) (int, any)) {
		mux.HandleFunc(pattern, func(writer http.ResponseWriter, request *http.Request) {
			if strings.HasPrefix(pattern, "POST ") {
				request = s.warnOfBody(request)
			}
			status, body := answer(request)
			if _, isReplayed := body.(replayedTask); isReplayed {
				writer.Header().Set("Idempotency-Replayed", "true")
			}
			writer.WriteHeader(status)
			if status != http.StatusNoContent {
				// A recorder accepts every write.
				_ = json.NewEncoder(writer).Encode(body)
			}
		})
	}
	const tasks, batches = "/v1/codeq/tasks", "/v1/codeq/batches"
	route("POST "+tasks, s.create)
	route("POST "+tasks+"/batch", s.createMany)
	route("POST "+tasks+"/claim/batch", s.claim)
	route("POST "+tasks+"/batch/heartbeat", s.extend)
	route("POST "+tasks+"/batch/results", s.settle)
	route("POST "+tasks+"/{id}/heartbeat", s.extendOne)
	route("POST "+tasks+"/{id}/abandon", s.release)
	route("POST "+tasks+"/{id}/cancel", s.cancel)
	route("POST "+tasks+"/{id}/save", s.save)
	route("POST "+tasks+"/{id}/children", s.addChildren)
	route("POST "+tasks+"/{id}/logs", s.addLog)
	route("GET "+tasks+"/{id}", s.find)
	route("GET "+tasks+"/{id}/logs", s.findLogs)
	route("GET "+tasks+"/{id}/result", s.wait)
	route("POST "+batches, s.createBatch)
	route("POST "+batches+"/{id}/tasks", s.addToBatch)
	route("GET "+batches+"/{id}", s.findBatch)
	route("GET "+batches+"/{id}/results", s.batchResults)
	route("PUT /v1/codeq/schedules/{queue}/{name}", s.ignoreSchedule)
	route("PUT /v1/codeq/schedule-owners/{owner}", s.ignoreDeclaration)
	route("/", func(request *http.Request) (int, any) {
		return refuse(404, "route_not_found", "the server in memory only runs tasks and batches; "+
			request.Method+" "+request.URL.Path+" needs a real server, such as codeqtest.StartServer or `codeq dev`")
	})
	return mux
}

func refuse(status int, code, text string) (int, any) {
	return status, object{"status": status, "code": code, "error": text, "definite": true}
}

func read[T any](request *http.Request) (body T) {
	// The client wrote the body itself.
	_ = json.NewDecoder(request.Body).Decode(&body)
	return body
}

// change advances the batches and wakes the requests that wait for a task. The caller holds the mutex.
func (s *Server) change() {
	// A batch depends on the states of its children, which are newer.
	for _, batch := range slices.Backward(s.batches) {
		s.advance(batch)
	}
	close(s.changed)
	s.changed = make(chan struct{})
}

// makeReady puts a task behind the others of its priority.
func (s *Server) makeReady(t *task) {
	t.State, t.LeaseToken = codeq.Ready, ""
	place := slices.IndexFunc(s.ready, func(other *task) bool { return other.Priority < t.Priority })
	if place < 0 {
		place = len(s.ready)
	}
	s.ready = slices.Insert(s.ready, place, t)
}

// taskID returns the id of the task with a number, from 0.
func taskID(number int) string { return "task-" + strconv.Itoa(number+1) }

// store gives a new task its id and makes it ready. The caller holds the mutex.
func (s *Server) store(new *task) {
	new.ID, new.CreatedAt = taskID(len(s.tasks)), time.Now()
	new.ignoredOptions = ignoredOptions{}
	if new.MaxAttempts == 0 {
		new.MaxAttempts = maxAttempts
	}
	s.tasks[new.ID] = new
	s.makeReady(new)
}

func (s *Server) add(new *task, header http.Header) (int, any, bool) {
	new.TraceParent, new.TraceState = header.Get("Traceparent"), header.Get("Tracestate")
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if fault := new.check(); fault != nil {
		status, refusal := fault.refusal("")
		return status, refusal, false
	}
	first, bind, isSettled := s.lookUpKey(new)
	if isSettled {
		status, body := refuse(409, "sequence_settled", "the producer has settled this sequence number")
		return status, body, false
	}
	replaces := new.KeyMode == codeq.Replace || new.KeyMode == codeq.Debounce
	isBoundByEnd := replaces || new.KeyMode == codeq.UntilEnded
	switch {
	case first == nil || isBoundByEnd && first.State.HasEnded():
	case replaces && first.State == codeq.Ready:
		s.end(first, "REPLACED")
	case new.KeyMode == codeq.Debounce:
		// The new task takes over the key of the running one.
	case isBoundByEnd:
		return http.StatusAccepted, *first, true
	default:
		if string(first.Payload) != string(new.Payload) {
			status, body := refuse(409, "idempotency_conflict", "the idempotency key was already used with a different body")
			return status, body, false
		}
		if first.Priority != new.Priority || first.MaxAttempts != cmp.Or(new.MaxAttempts, maxAttempts) ||
			first.AttemptTimeout != new.AttemptTimeout || !maps.Equal(first.Labels, new.Labels) {
			s.warn("changed options under the same idempotencyKey")
		}
		return http.StatusAccepted, *first, true
	}
	if first != nil && first.KeyMode == codeq.Debounce && new.KeyMode == codeq.Debounce {
		new.follows = first
	}
	s.store(new)
	bind()
	s.change()
	return http.StatusAccepted, *new, false
}

func (s *Server) create(request *http.Request) (int, any) {
	status, body, replayed := s.add(read[*task](request), request.Header)
	if replayed {
		return status, replayedTask{body.(task)}
	}
	return status, body
}

func (s *Server) createMany(request *http.Request) (int, any) {
	var results []any
	for _, new := range read[struct{ Tasks []*task }](request).Tasks {
		if status, body, replayed := s.add(new, request.Header); status < 300 {
			results = append(results, object{"task": body, "replayed": replayed})
		} else {
			results = append(results, body)
		}
	}
	return http.StatusOK, object{"results": results}
}

// until calls look under the mutex after each change, until it returns true, the time is over or ctx ends.
func (s *Server) until(ctx context.Context, over <-chan time.Time, look func() bool) bool {
	for {
		s.mutex.Lock()
		found, changed := look(), s.changed
		s.mutex.Unlock()
		if found {
			return true
		}
		select {
		case <-changed:
		case <-over:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

func after(seconds float64) <-chan time.Time {
	return time.After(time.Duration(seconds * float64(time.Second)))
}

func (s *Server) claim(request *http.Request) (int, any) {
	body := read[struct {
		Commands     []string
		Instance     string
		Count        int
		LeaseSeconds float64
		WaitSeconds  float64
	}](request)
	s.mutex.Lock()
	for _, queue := range body.Commands {
		s.worked[queue] = true
	}
	s.claims++
	s.change()
	s.mutex.Unlock()
	var claimed []task
	look := func() bool {
		if request.Context().Err() != nil {
			return false
		}
		s.ready = slices.DeleteFunc(s.ready, func(t *task) bool {
			if len(claimed) == body.Count || !slices.Contains(body.Commands, t.Queue) || t.isHeldBack() {
				return false
			}
			t.State, t.LeaseMs = codeq.Leased, int64(body.LeaseSeconds*1000)
			t.instance, t.claimedAt = body.Instance, time.Now()
			t.Attempts++
			t.LeaseToken = fmt.Sprintf("%s/%d/%d", t.ID, t.Attempts, time.Now().UnixNano())
			claimed = append(claimed, *t)
			return true
		})
		return len(claimed) > 0
	}
	if !s.until(request.Context(), after(body.WaitSeconds), look) {
		return http.StatusNoContent, nil
	}
	return http.StatusOK, object{"tasks": claimed}
}

// leased returns a task if token is its current lease.
func (s *Server) leased(id, token string) *task {
	if found := s.tasks[id]; found != nil && found.State == codeq.Leased && found.LeaseToken == token {
		return found
	}
	return nil
}

func lost() any {
	_, body := refuse(409, "lease_lost", "the lease token is not the current one")
	return body
}

func (s *Server) extend(request *http.Request) (int, any) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	var results []any
	for _, beat := range read[struct {
		Heartbeats []struct{ TaskID, LeaseToken string }
	}](request).Heartbeats {
		if found := s.leased(beat.TaskID, beat.LeaseToken); found != nil {
			results = append(results, object{"ok": true, "leaseMs": found.LeaseMs, "cancelRequested": found.CancelRequested})
		} else {
			results = append(results, lost())
		}
	}
	return http.StatusOK, object{"results": results}
}

func (s *Server) extendOne(request *http.Request) (int, any) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	beat := read[struct {
		LeaseToken, ProgressText string
		Progress                 int
	}](request)
	if beat.Progress < 0 || beat.Progress > 100 {
		return invalidField("progress", "be between 0 and 100").refusal("")
	}
	if found := s.leased(request.PathValue("id"), beat.LeaseToken); found != nil {
		found.Progress, found.ProgressText = beat.Progress, beat.ProgressText
		return http.StatusOK, object{"ok": true, "leaseMs": found.LeaseMs, "cancelRequested": found.CancelRequested}
	}
	return http.StatusConflict, lost()
}

func (s *Server) settle(request *http.Request) (int, any) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	var results []any
	for _, outcome := range read[struct {
		Results []struct {
			TaskID, LeaseToken, Status, Error string
			ErrorType, ErrorStack             string
			Result                            json.RawMessage
			Retryable                         bool
		}
	}](request).Results {
		found := s.leased(outcome.TaskID, outcome.LeaseToken)
		if found == nil {
			results = append(results, lost())
			continue
		}
		status := outcome.Status
		found.Error, found.ErrorType, found.ErrorStack = outcome.Error, outcome.ErrorType, outcome.ErrorStack
		switch {
		case outcome.Status == string(codeq.Completed):
			found.State, found.result, found.SavedState = codeq.Completed, outcome.Result, nil
		case found.CancelRequested:
			found.State, status = codeq.Cancelled, "cancelled"
		case !outcome.Retryable:
			found.State = codeq.Failed
		case found.Attempts >= found.MaxAttempts:
			found.State, status = codeq.Dead, "dlq"
		default:
			found.Error, found.LastError, status = "", outcome.Error, "requeued"
			s.makeReady(found)
		}
		results = append(results, object{"result": object{"status": status}})
	}
	s.change()
	return http.StatusOK, object{"results": results}
}

func (s *Server) release(request *http.Request) (int, any) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := s.leased(request.PathValue("id"), read[struct{ LeaseToken string }](request).LeaseToken)
	if found == nil {
		return http.StatusConflict, lost()
	}
	defer s.change()
	if found.CancelRequested {
		found.State = codeq.Cancelled
		return http.StatusOK, object{"status": "cancelled"}
	}
	found.Attempts--
	s.makeReady(found)
	return http.StatusOK, object{"status": "requeued"}
}

func (s *Server) cancel(request *http.Request) (int, any) {
	body := read[struct {
		Reason string
		Force  bool
	}](request)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := s.tasks[request.PathValue("id")]
	switch {
	case found == nil:
		return refuse(404, "task_not_found", "there is no task "+request.PathValue("id"))
	case found.State.HasEnded():
		return refuse(409, "already_finished", "the task has finished")
	case found.State == codeq.Leased && !body.Force:
		found.CancelRequested = true
	default:
		s.end(found, body.Reason)
	}
	s.change()
	return http.StatusOK, *found
}

// end cancels a task at once.
func (s *Server) end(t *task, reason string) {
	t.State, t.Error, t.ErrorType, t.ErrorStack = codeq.Cancelled, reason, "", ""
	s.ready = slices.DeleteFunc(s.ready, func(other *task) bool { return other == t })
}

func (s *Server) find(request *http.Request) (int, any) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if found := s.tasks[request.PathValue("id")]; found != nil {
		return http.StatusOK, *found
	}
	return refuse(404, "task_not_found", "there is no task "+request.PathValue("id"))
}

func (s *Server) wait(request *http.Request) (int, any) {
	status, body := s.find(request)
	if status != http.StatusOK {
		return status, body
	}
	seconds, _ := strconv.ParseFloat(request.URL.Query().Get("waitSeconds"), 64)
	var answer any
	hasEnded := s.until(request.Context(), after(seconds), func() bool {
		found := *s.tasks[request.PathValue("id")]
		answer = object{"task": found, "result": object{"status": found.State, "result": found.result, "error": found.Error}}
		return found.State.HasEnded()
	})
	if !hasEnded {
		return refuse(404, "result_not_found", "the task has not finished")
	}
	return http.StatusOK, answer
}
