package main

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// settleTime lets a server save its state and return memory before it is measured.
const settleTime = 10 * time.Second

// measureWaiting fills one server without workers, and measures its memory and its restart.
func measureWaiting(l *load, tasks int) (*outcome, error) {
	if l.producer == nil || len(servers) != 1 {
		return nil, errors.New("--waiting needs one server, and a system without a load generator of its own")
	}
	if err := fill(l, tasks); err != nil {
		return nil, err
	}
	time.Sleep(settleTime)
	old := servers[0]
	// A child that rewrites the log of Redis would count the same memory again.
	for old.name == "redis" && len(family(old.cmd.Process.Pid)) > 1 {
		time.Sleep(time.Second)
	}
	o := &outcome{Tasks: tasks}
	_, o.MiB = serversUse()
	fmt.Fprintf(os.Stderr, "%.0f MiB after the fill\n", o.MiB)

	if err := old.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return nil, err
	}
	<-old.gone
	serversLock.Lock()
	servers = nil
	serversLock.Unlock()
	began := time.Now()
	if _, err := launch(old.cmd.Dir, old.name, old.cmd.Env, old.cmd.Path, old.cmd.Args[1:]...); err != nil {
		return nil, err
	}
	err := ready(func() error {
		left, err := l.left()
		if err == nil && left < tasks {
			err = fmt.Errorf("the restarted server has %d of %d tasks", left, tasks)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	o.StartSeconds = time.Since(began).Seconds()
	cpu, mib := serversUse()
	o.StartCPU, o.StartMiB = cpu.Seconds(), mib
	return o, nil
}

// fill creates at least this number of tasks. It repeats a batch after an error.
func fill(l *load, tasks int) error {
	var sent atomic.Int64
	var producing sync.WaitGroup
	failures := make([]error, l.producers)
	began := time.Now()
	for i := range l.producers {
		send, err := l.producer(i)
		if err != nil {
			return err
		}
		producing.Go(func() {
			batch := make([][]byte, l.batch)
			for failures[i] == nil {
				first := int(sent.Add(int64(l.batch))) - l.batch
				if first >= tasks {
					return
				}
				if first%1_000_000 == 0 {
					fmt.Fprintf(os.Stderr, "%d tasks after %.0f s\n", first, time.Since(began).Seconds())
				}
				for j := range batch {
					batch[j] = newTask(uint32(first + j))
				}
				failures[i] = ready(func() error { return send(batch) })
			}
		})
	}
	producing.Wait()
	return errors.Join(failures...)
}
