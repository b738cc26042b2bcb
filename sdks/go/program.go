package codeq

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// defaultClient is the client of the functions in this file. It is created at its first use, after the program has set its environment.
var defaultClient = sync.OnceValue(func() *Client { return New() })

// Call creates a task, waits until a worker has completed it, and returns its result as an R:
//
//	sent, err := codeq.Call[string]("mail", "you@example.org")
//
// Call is for small programs. It has no time limit, and its client has the settings of the environment. In an application, use
// [Client.Create] and [Await]. The error is a [*TaskError] if the task failed or was cancelled.
func Call[R any](queue string, payload any, options ...TaskOption) (R, error) {
	ctx := context.Background()
	task, err := defaultClient().Create(ctx, queue, payload, options...)
	if err != nil {
		var none R
		return none, err
	}
	return Await[R](ctx, defaultClient(), task.ID)
}

// Run processes tasks until the program receives SIGINT or SIGTERM, or an operator drains the worker. Then it claims no more tasks, finishes
// the running ones and returns. A second signal returns the running tasks to their queues. Run is all that the main function of a worker needs:
//
//	func main() {
//		codeq.Run(codeq.Handle("mail", send), codeq.Slots(32))
//	}
//
// The client has the settings of the environment; see [New]. If the worker fails, for example because the server refuses its token, Run logs
// the error and ends the program with status 1. To handle errors and signals yourself, use [Worker.Run].
func Run(options ...WorkerOption) {
	worker := defaultClient().Worker(options...)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	go func() {
		select {
		case <-signals:
		case <-worker.done:
			return
		}
		worker.log.Info("stopping; a second signal returns the running tasks to their queues", "grace", worker.grace)
		stop()
		select {
		case <-signals:
			worker.Shutdown(ctx)
		case <-worker.done:
		}
	}()
	worker.log.Info("processing tasks", "queues", worker.queues(), "slots", worker.slots)
	if err := worker.Run(ctx); err != nil {
		worker.log.Error("the worker failed", "error", err)
		os.Exit(1)
	}
	worker.log.Info("stopped", "summary", worker.Summary())
}

// Start processes tasks in the background, beside the other work of a program, until [Worker.Shutdown] is called. The client has the settings
// of the environment; see [New]. If the worker fails, Start logs the error.
func Start(options ...WorkerOption) *Worker {
	worker := defaultClient().Worker(options...)
	worker.begin()
	go func() {
		if err := worker.run(context.Background()); err != nil {
			worker.log.Error("the worker failed", "error", err)
		}
	}()
	return worker
}
