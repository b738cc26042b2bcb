package codeqtest

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"codeq"
)

// exitTime is the time after which a server that does not end is killed.
const exitTime = 30 * time.Second

// A RealServer is a process of `codeq test-server`. It needs no token and keeps no data. Start it with [StartServer].
type RealServer struct {
	url    string
	client *codeq.Client
	// stop ends the process. It can be called again.
	stop func()

	mutex   sync.Mutex
	input   io.Writer
	answers *bufio.Scanner
	// stopWorkers contains a function for each worker of Start.
	stopWorkers []func()
}

type settings struct {
	program string
	flags   []string
}

// An Option configures [StartServer].
type Option func(*settings)

// Program sets the path of the program. Default: the environment variable CODEQ_PROGRAM, or else codeq on the PATH.
func Program(path string) Option { return func(s *settings) { s.program = path } }

// Flags adds flags of `codeq serve`.
func Flags(flags ...string) Option { return func(s *settings) { s.flags = append(s.flags, flags...) } }

// StartServer starts a server, which runs until the test ends. The test fails if the program does not start.
// A test that fails shows the log of the server.
func StartServer(t testing.TB, options ...Option) *RealServer {
	t.Helper()
	var chosen settings
	for _, option := range options {
		option(&chosen)
	}
	program := cmp.Or(chosen.program, os.Getenv("CODEQ_PROGRAM"), "codeq")
	var log strings.Builder
	server, err := launch(program, chosen.flags, &log)
	if err != nil {
		t.Fatalf("cannot start `%s test-server`: %v; it needs codeq 0.7 or later on the PATH or in CODEQ_PROGRAM\n%s",
			program, err, &log)
	}
	t.Cleanup(func() {
		if server.Close(); t.Failed() && log.Len() > 0 {
			t.Logf("log of the server:\n%s", &log)
		}
	})
	return server
}

func launch(program string, flags []string, log io.Writer) (*RealServer, error) {
	command := exec.Command(program, append([]string{"test-server"}, flags...)...)
	command.Stderr = log
	input, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	server := &RealServer{input: input, answers: bufio.NewScanner(output), stop: sync.OnceFunc(func() {
		input.Close()
		// The process is gone afterwards, whatever these calls return.
		defer time.AfterFunc(exitTime, func() { _ = command.Process.Kill() }).Stop()
		_ = command.Wait()
	})}
	if !server.answers.Scan() || !strings.HasPrefix(server.answers.Text(), "http") {
		server.stop()
		return nil, fmt.Errorf("it printed no URL (%v)", command.ProcessState)
	}
	server.url = server.answers.Text()
	server.client = server.NewClient()
	return server, nil
}

// URL returns the endpoint of the server.
func (s *RealServer) URL() string { return s.url }

// Client returns the client of this server.
func (s *RealServer) Client() *codeq.Client { return s.client }

// NewClient returns another client of this server, for example one with middleware.
func (s *RealServer) NewClient(options ...codeq.ClientOption) *codeq.Client {
	return codeq.New(slices.Concat(options, []codeq.ClientOption{codeq.Endpoints(s.url), codeq.Token("")})...)
}

// Start starts a worker, which runs until the test ends or the server is closed. The test fails if the worker does.
func (s *RealServer) Start(t testing.TB, options ...codeq.WorkerOption) *codeq.Worker {
	worker, ended := s.client.Worker(options...), make(chan struct{})
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer close(ended)
		if err := worker.Run(ctx); err != nil {
			t.Errorf("the worker failed: %v", err)
		}
	}()
	stop := func() {
		cancel()
		<-ended
	}
	t.Cleanup(stop)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.stopWorkers = append(s.stopWorkers, stop)
	return worker
}

// Advance moves the clock of the server forward, and returns when all that became due is applied.
//
// The step also ends leases. So Advance first waits until the workers in this process have finished their running and
// ready tasks. After 10 s, it logs a warning and advances nevertheless.
func (s *RealServer) Advance(t testing.TB, length time.Duration) {
	t.Helper()
	s.AdvanceWith(t, length, idleWait)
}

// AdvanceWith is [RealServer.Advance] with another limit for its wait. With 0, it neither waits nor warns.
func (s *RealServer) AdvanceWith(t testing.TB, length, wait time.Duration) {
	t.Helper()
	if wait > 0 {
		if err := s.waitIdle(wait); err != nil {
			slog.Warn("the clock advances although workers may be busy, so a lease can end and its task can run again; "+
				"pass a longer wait to AdvanceWith, or 0 if that is intended", "reason", err)
		}
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if _, err := fmt.Fprintln(s.input, "advance", length.Milliseconds()); err != nil || !s.answers.Scan() {
		t.Fatal("cannot advance the clock: the server has ended")
	} else if answer := s.answers.Text(); answer != "ok" {
		t.Fatalf("cannot advance the clock by %v: %s", length, answer)
	}
}

// Close ends the workers of Start, the client and the server before the test ends.
func (s *RealServer) Close() {
	s.mutex.Lock()
	stopWorkers := s.stopWorkers
	s.mutex.Unlock()
	for _, stop := range stopWorkers {
		stop()
	}
	s.client.Close()
	s.stop()
}
