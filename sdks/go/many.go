package codeq

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// An Item is one of the tasks that a handler of [HandleMany] processes.
type Item[P any] struct {
	Task    *Task
	Payload P
	// Context is the context of this task alone, as in [Handle].
	Context context.Context
	// Result and Err are what the handler of a single task would return. The handler sets them.
	Result any
	Err    error
}

// HandleMany sets a handler that processes up to size tasks of a queue at once, for example in one database statement.
// After the first task, the worker waits for further ones for at most wait.
//
// An error of the handler applies to all items without an [Item.Err]. ctx is cancelled when the contexts of all items
// are. Each task occupies a slot and passes the middleware. Without [Slots], the worker has at least size slots.
func HandleMany[P any](queue string, size int, wait time.Duration, handle func(ctx context.Context, items []*Item[P]) error) WorkerOption {
	return func(worker *Worker) {
		if size < 1 || wait < 0 {
			worker.fault = invalid("invalid size %d or wait %v for queue %q: expected at least 1 and 0", size, wait, queue)
		}
		worker.largestGroup = max(worker.largestGroup, size)
		gatherer := &gatherer[P]{worker: worker, size: size, wait: wait, handle: handle}
		Handle(queue, gatherer.join)(worker)
	}
}

// A gatherer collects the tasks of a queue in groups.
type gatherer[P any] struct {
	worker *Worker
	size   int
	wait   time.Duration
	handle func(ctx context.Context, items []*Item[P]) error

	mutex sync.Mutex
	// open is the group that accepts further tasks, or nil.
	open *group[P]
}

type group[P any] struct {
	items      []*Item[P]
	full, done chan struct{}
}

// join is the handler of each single task. The first task of a group runs the handler for all.
func (g *gatherer[P]) join(ctx context.Context, payload P) (any, error) {
	item := &Item[P]{Task: CurrentTask(ctx), Payload: payload, Context: ctx}
	g.mutex.Lock()
	isFirst := g.open == nil
	if isFirst {
		g.open = &group[P]{full: make(chan struct{}), done: make(chan struct{})}
	}
	joined := g.open
	if joined.items = append(joined.items, item); len(joined.items) == g.size {
		g.open = nil
		close(joined.full)
	}
	g.mutex.Unlock()
	if isFirst {
		g.gather(ctx, joined)
		g.run(joined)
	}
	<-joined.done
	return item.Result, item.Err
}

// gather waits until the group is full or should start without further tasks.
func (g *gatherer[P]) gather(ctx context.Context, joined *group[P]) {
	timer := time.NewTimer(g.wait)
	defer timer.Stop()
	select {
	case <-joined.full:
	case <-timer.C:
	case <-ctx.Done():
	case <-g.worker.stopping.Done():
	}
	g.mutex.Lock()
	defer g.mutex.Unlock()
	if g.open == joined {
		g.open = nil
	}
}

func (g *gatherer[P]) run(joined *group[P]) {
	// The context has the values of the first task, but belongs to no single one.
	values := context.WithValue(context.WithoutCancel(joined.items[0].Context), runningKey{}, nil)
	var logs attemptLogs
	for _, item := range joined.items {
		logs = append(logs, logsOf(item.Context)...)
	}
	ctx, cancel := context.WithCancelCause(context.WithValue(values, groupLogsKey{}, logs))
	defer cancel(nil)
	var ended atomic.Int64
	for _, item := range joined.items {
		own := item.Context
		defer context.AfterFunc(own, func() {
			if ended.Add(1) == int64(len(joined.items)) {
				cancel(context.Cause(own))
			}
		})()
	}
	var err error
	guard(func() { err = g.handle(ctx, append([]*Item[P](nil), joined.items...)) }, func(crash *PanicError) {
		if crash != nil {
			err = crash
		}
		for _, item := range joined.items {
			if item.Err == nil {
				item.Err = err
			}
		}
		close(joined.done)
	})
}
