package codeq

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"
)

const (
	// logTime is the longest time for which a line waits for its request, a request for its answer, and an outcome for
	// the last lines.
	logTime = 2 * time.Second
	// shortestLogPause is the least time between two requests of an attempt that is near its time limit.
	shortestLogPause = 20 * time.Millisecond
)

// An attemptLog collects the lines of one attempt. The first line starts a goroutine that sends them.
type attemptLog struct {
	worker *Worker
	task   *Task
	// base ends with the worker.
	base     context.Context
	received time.Time

	mutex    sync.Mutex
	buffer   logBuffer
	isClosed bool
	// hurry makes the goroutine send the last lines, and done is closed when it ends. Both are nil without a line.
	hurry context.CancelFunc
	done  chan struct{}
}

func (l *attemptLog) add(text string) {
	line := time.Now().UTC().Format("15:04:05.000 ") + strings.ToValidUTF8(strings.TrimSuffix(text, "\n"), "\uFFFD") + "\n"
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.isClosed {
		return
	}
	l.buffer.add(line)
	if l.done == nil {
		var open context.Context
		open, l.hurry = context.WithCancel(l.base)
		l.done = make(chan struct{})
		go l.keepSending(open)
	}
}

// close waits until the server has the last lines, which it accepts only before the outcome.
func (l *attemptLog) close() {
	l.mutex.Lock()
	l.isClosed = true
	l.mutex.Unlock()
	if l.done == nil {
		return
	}
	l.hurry()
	timer := time.NewTimer(l.patience())
	defer timer.Stop()
	select {
	case <-l.done:
	case <-timer.C:
		l.warn(errors.New("the server has not confirmed the last lines in time"))
	}
}

// patience returns how long lines or the outcome may wait. It leaves half of the attempt's remaining time.
func (l *attemptLog) patience() time.Duration {
	if limit := duration(l.task.AttemptTimeoutSeconds); limit > 0 {
		return min(time.Until(l.received.Add(limit))/2, logTime)
	}
	return logTime
}

// keepSending sends the new lines at intervals, and a last time when open ends.
func (l *attemptLog) keepSending(open context.Context) {
	defer close(l.done)
	var sent int64
	for isOpen := true; isOpen; {
		isOpen = sleep(open, max(l.patience(), shortestLogPause))
		err := l.sendFrom(&sent)
		if err != nil && !isRefused(err) {
			err = l.sendFrom(&sent)
		}
		// The worker logs a lost lease with the outcome.
		if err != nil && !isLost(err) {
			l.warn(err)
		}
		if isRefused(err) {
			return
		}
	}
}

// sendFrom sends the lines after the offset sent, and advances it.
func (l *attemptLog) sendFrom(sent *int64) error {
	l.mutex.Lock()
	parts := l.buffer.partsFrom(*sent)
	l.mutex.Unlock()
	for _, part := range parts {
		call := post(taskPath(l.task.ID, "/logs"), map[string]any{"leaseToken": l.task.LeaseToken, "text": part.text, "offset": part.offset})
		call.ofWorker, call.timeout, call.retryFor = true, logTime, eachOnce
		if _, err := l.worker.client.do(l.base, call, nil); err != nil {
			return err
		}
		*sent = part.offset + int64(len(part.text))
	}
	return nil
}

// isRefused reports whether the server would refuse the request again.
func isRefused(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.isFinal()
}

func (l *attemptLog) warn(err error) {
	if !l.worker.hasWarnedOfLogs.Swap(true) {
		l.worker.log.Warn("cannot send the log of a task; further failures are not logged", "task", l.task.ID, "error", err)
	}
}
