package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// setup contains the options with which a system starts.
type setup struct {
	dir   string // an empty folder for its data
	sync  bool   // acknowledge after fsync; otherwise a crash loses at most one second
	nodes int    // 1 or 3
	codeq string // path of the codeq binary
}

// load describes how 32 clients, producers and workers together, use a system.
type load struct {
	producers, workers int
	batch              int // tasks that a producer sends before it waits for acknowledgements
	// producer returns a function that sends tasks and returns after all of them are acknowledged.
	producer func(i int) (func(tasks [][]byte) error, error)
	// work processes tasks until ctx ends, and calls done for each acknowledged one.
	work func(ctx context.Context, i int, done func(task []byte)) error
	// left returns the number of tasks on the server after all workers have ended.
	left func() (int, error)
	// generator replaces all of the above with a load generator of its own process.
	generator func(warmup, length time.Duration) (*outcome, error)
}

// outcome contains the figures of one run. Times are in milliseconds.
type outcome struct {
	Cycles, P50, P99     float64 // cycles per second; latency of a send
	ServerCPU, ClientCPU float64 // seconds per 10,000 cycles
	MiB                  float64
	Producers, Workers   int
	Batch                int
	Tasks                int
	Wrong                string // lost or repeated tasks, and errors

	// With --waiting: the restart, its processor time in seconds, and the memory after it.
	StartSeconds, StartCPU, StartMiB float64
}

const payloadBytes = 100

// newTask returns a payload: a JSON string, so that all systems receive the same 100 bytes.
func newTask(number uint32) []byte {
	task := make([]byte, payloadBytes)
	copy(task, fmt.Sprintf(`"%010d`, number))
	for i := 11; i < payloadBytes-1; i++ {
		task[i] = 'x'
	}
	task[payloadBytes-1] = '"'
	return task
}

const acknowledged = 1 << 31

func measure(l *load, warmup, length time.Duration, backlog int) (*outcome, error) {
	// For each task: how often it was completed, and whether its creation was acknowledged.
	ledger := make([]atomic.Uint32, int((warmup+length).Seconds()*1e6)+1e6)
	var sent, completed, distinct, failures atomic.Int64
	var timed, stop atomic.Bool
	var firstError atomic.Value
	fail := func(err error) {
		failures.Add(1)
		firstError.CompareAndSwap(nil, err.Error())
		time.Sleep(10 * time.Millisecond)
	}

	// Permits keep the queue short, but not empty: a producer takes one for each batch, and the completion of as many tasks
	// returns it.
	permits := make(chan struct{}, max(backlog/l.batch, l.producers)+1)
	for range cap(permits) - 1 {
		permits <- struct{}{}
	}
	done := func(task []byte) {
		number, err := strconv.Atoi(string(task[1:11]))
		if err != nil || len(task) != payloadBytes {
			fail(fmt.Errorf("unexpected task: %q", task))
			return
		}
		if ledger[number].Add(1)&^acknowledged == 1 {
			distinct.Add(1)
		}
		if completed.Add(1)%int64(l.batch) == 0 {
			select {
			case permits <- struct{}{}:
			default:
			}
		}
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var producing, working sync.WaitGroup
	for i := range l.workers {
		working.Go(func() {
			for ctx.Err() == nil {
				if err := l.work(ctx, i, done); err != nil && ctx.Err() == nil {
					fail(fmt.Errorf("worker: %w", err))
				}
			}
		})
	}
	waits := make([][]time.Duration, l.producers)
	for i := range l.producers {
		send, err := l.producer(i)
		if err != nil {
			return nil, err
		}
		producing.Go(func() {
			tasks := make([][]byte, l.batch)
			for !stop.Load() {
				select {
				case <-permits:
				case <-time.After(100 * time.Millisecond):
					continue
				}
				last := sent.Add(int64(l.batch))
				if last >= int64(len(ledger)) {
					fail(errors.New("more than a million tasks per second"))
					return
				}
				for j := range tasks {
					tasks[j] = newTask(uint32(last) - uint32(j))
				}
				began := time.Now()
				if err := send(tasks); err != nil {
					fail(fmt.Errorf("producer: %w", err))
					permits <- struct{}{}
					continue
				}
				if timed.Load() {
					waits[i] = append(waits[i], time.Since(began))
				}
				for j := range tasks {
					ledger[uint32(last)-uint32(j)].Or(acknowledged)
				}
			}
		})
	}

	time.Sleep(warmup)
	timed.Store(true)
	began, tasks, own := time.Now(), completed.Load(), ownCPU()
	servers, _ := serversUse()
	time.Sleep(length)
	tasks, own = completed.Load()-tasks, ownCPU()-own
	seconds := time.Since(began).Seconds()
	serversNow, _ := serversUse()
	timed.Store(false)

	// Complete the remaining tasks. Stop if there is no progress for three seconds.
	stop.Store(true)
	producing.Wait()
	for before, since := int64(-1), time.Now(); distinct.Load() < sent.Load() && time.Since(since) < 3*time.Second; {
		if now := distinct.Load(); now != before {
			before, since = now, time.Now()
		}
		time.Sleep(5 * time.Millisecond)
	}
	_, mib := serversUse()
	cancel()
	working.Wait()

	o := &outcome{MiB: mib, Producers: l.producers, Workers: l.workers, Batch: l.batch, Tasks: int(sent.Load())}
	o.Cycles = float64(tasks) / seconds
	o.ServerCPU = (serversNow - servers).Seconds() / float64(max(tasks, 1)) * 1e4
	o.ClientCPU = own.Seconds() / float64(max(tasks, 1)) * 1e4
	all := slices.Concat(waits...)
	slices.Sort(all)
	if len(all) > 0 {
		o.P50 = all[len(all)/2].Seconds() * 1e3
		o.P99 = all[len(all)*99/100].Seconds() * 1e3
	}

	missing, repeated := 0, 0
	for i := range ledger[:min(int(sent.Load())+1, len(ledger))] {
		switch entry := ledger[i].Load(); {
		case entry == acknowledged:
			missing++
		case entry&^acknowledged > 1:
			repeated++
		}
	}
	left, err := 0, error(nil)
	for until := time.Now().Add(5 * time.Second); time.Now().Before(until); time.Sleep(50 * time.Millisecond) {
		if left, err = l.left(); err == nil && left == 0 {
			break
		}
	}
	if missing+repeated+left+int(failures.Load()) > 0 || err != nil || tasks == 0 {
		o.Wrong = fmt.Sprintf("%d acknowledged tasks lost, %d completed more than once, %d left on the server, %d errors",
			missing, repeated, left, failures.Load())
		if said := firstError.Load(); said != nil {
			o.Wrong += fmt.Sprintf(" (%.300s)", said)
		}
		if err != nil {
			o.Wrong += fmt.Sprintf("; %v", err)
		}
	}
	return o, nil
}

func ownCPU() time.Duration {
	var use syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &use); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	return time.Duration(use.Utime.Nano() + use.Stime.Nano())
}
