package codeq

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"runtime"
	"strings"
	"time"
)

const (
	reportCalls = 4
	// reportRetry is long because finished work would be lost. The worker extends the lease meanwhile.
	reportRetry = 2 * time.Minute
	// resultBytes is the largest result that a server can be configured to accept.
	resultBytes = 3 << 20
	// reasonBytes is the longest error text that a server can be configured to keep.
	reasonBytes = 64 << 10
)

// An outcome is the outcome of an attempt in the format of the API.
type outcome struct {
	TaskID     string          `json:"taskId"`
	LeaseToken string          `json:"leaseToken"`
	Status     string          `json:"status"`
	Result     json.RawMessage `json:"result,omitempty"`
	Error      string          `json:"error,omitempty"`
	Retryable  bool            `json:"retryable,omitempty"`
	Delay      *float64        `json:"delaySeconds,omitempty"`
	Artifacts  []NewArtifact   `json:"artifacts,omitempty"`
	cause
}

func (o *outcome) bytes() int {
	length := 200 + len(o.Result) + len(o.Error) + len(o.Type) + len(o.Stack)
	for _, artifact := range o.Artifacts {
		length += 200 + len(artifact.Content)*4/3
	}
	return length
}

// A report is an outcome that a handler's goroutine waits to have accepted.
type report struct {
	*outcome
	// maybeDone says that an earlier attempt to report may have had an effect.
	maybeDone bool
	settled   chan settled
}

// settled is what the server did with an outcome.
type settled struct {
	status string
	err    error
}

// failedOutcome returns the outcome of a failed attempt. The server refuses a blank or invalid text.
func failedOutcome(task *Task, reason string, isRetryable bool) *outcome {
	text := strings.ToValidUTF8(reason, "\uFFFD")
	if len(text) > reasonBytes {
		text = strings.ToValidUTF8(text[:reasonBytes], "")
	}
	if strings.TrimSpace(text) == "" {
		text = "no reason given"
	}
	return &outcome{TaskID: task.ID, LeaseToken: task.LeaseToken, Status: "FAILED", Error: text, Retryable: isRetryable}
}

// outcomes contains the outcome for each status with which the server accepts a report.
var outcomes = map[string]Outcome{
	"COMPLETED": OutcomeCompleted, "requeued": OutcomeRetried, "dlq": OutcomeDead, "cancelled": OutcomeCancelled,
}

// settle reports an outcome. If the server refuses it, for example because the result is too large, it reports the
// refusal instead. Otherwise the task would be repeated and refused again.
func (w *Worker) settle(ctx context.Context, held *lease, found verdict) Attempt {
	task := held.task
	answer, err := w.tell(held, found.outcome), found.err
	var refusal *Error
	if errors.As(answer.err, &refusal) && refusal.isAboutOutcome() {
		err = errors.Join(err, refusal)
		reason := string(refusal.Code) + ": " + refusal.Message
		if found.outcome.Error != "" {
			reason += ": " + found.outcome.Error
		}
		answer = w.tell(held, failedOutcome(task, reason, found.outcome.Retryable || refusal.Status >= 500))
		if isLost(answer.err) {
			// The server has failed the task itself.
			return Attempt{Task: task, Outcome: OutcomeFailed, Err: err}
		}
	}
	if errors.As(answer.err, &refusal) && refusal.lacksCapacity() {
		return w.releaseForCapacity(ctx, task, errors.Join(refusal, err))
	}
	if answer.err != nil {
		return Attempt{Task: task, Outcome: OutcomeLost, Err: errors.Join(answer.err, err)}
	}
	return Attempt{Task: task, Outcome: cmp.Or(outcomes[answer.status], OutcomeFailed), Err: err}
}

// isAboutOutcome reports whether the server has refused a report because of its content.
func (e *Error) isAboutOutcome() bool {
	return e.Status != 0 && e.Status != http.StatusUnauthorized && e.isFinal() && !isLost(e)
}

// tell reports an outcome and waits until a server has accepted or refused it, or the time is over. It repeats the
// outcome while the server has no capacity and the lease lasts. A sender that waited would delay the other outcomes.
func (w *Worker) tell(held *lease, outcome *outcome) settled {
	report := &report{outcome: outcome, settled: make(chan settled, 1)}
	for tries := 1; ; tries++ {
		answer := w.submit(report)
		var refusal *Error
		if !errors.As(answer.err, &refusal) || !refusal.lacksCapacity() {
			return answer
		}
		if tries == 1 {
			w.log.Error("an outcome is repeated until the server has space", "task", outcome.TaskID, "error", refusal)
		}
		if !w.leases.wait(held, max(refusal.retryAfter, pause(tries)), w.done) {
			return answer
		}
	}
}

// submit passes a report to the senders and waits for its answer.
func (w *Worker) submit(report *report) settled {
	select {
	case w.reports <- report:
	case <-w.done:
	}
	select {
	case answer := <-report.settled:
		return answer
	case <-w.done:
		return settled{err: errors.New("the worker ended before a server accepted the outcome")}
	}
}

// sendReports reports outcomes in batches until ctx ends.
func (w *Worker) sendReports(ctx context.Context) {
	var batch []*report
	var left *report
	for {
		if batch, left = w.gatherReports(ctx, left); batch == nil {
			return
		}
		w.sendBatch(ctx, batch)
	}
}

// gatherReports returns the outcomes for one request, and the one that did not fit, if any. Without a first outcome it
// waits for one, or returns nil when ctx ends.
func (w *Worker) gatherReports(ctx context.Context, first *report) (batch []*report, left *report) {
	if first == nil {
		// If all idle senders waited at the channel, each would get one outcome and send a request for it.
		w.gathering.Lock()
		defer w.gathering.Unlock()
		select {
		case first = <-w.reports:
		case <-ctx.Done():
			return nil, nil
		}
		// Handlers that are about to return add their outcomes to this request.
		runtime.Gosched()
	}
	batch = append(batch, first)
	for length := first.bytes(); len(batch) < batchTasks; {
		select {
		case report := <-w.reports:
			if length += report.bytes(); length > batchBytes {
				return batch, report
			}
			batch = append(batch, report)
		default:
			return batch, nil
		}
	}
	return batch, nil
}

// sendBatch reports outcomes, and repeats those that no server accepted.
func (w *Worker) sendBatch(ctx context.Context, batch []*report) {
	end := time.Now().Add(reportRetry)
	for tries := 1; len(batch) > 0; tries++ {
		var again []*report
		var longest time.Duration
		for place, answer := range w.sendOnce(ctx, batch, time.Until(end)) {
			report := batch[place]
			var failure *Error
			isOpen := errors.As(answer.err, &failure) && !failure.isSettled && !failure.isFinal() && !failure.lacksCapacity()
			var wait time.Duration
			if isOpen {
				wait = itemPause(failure, tries)
			}
			switch {
			case isOpen && time.Now().Add(wait).Before(end):
				report.maybeDone = report.maybeDone || !failure.Definite
				again, longest = append(again, report), max(longest, wait)
			case report.maybeDone && isLost(answer.err):
				report.settled <- w.checkEarlier(ctx, report, answer)
			default:
				report.settled <- answer
			}
		}
		batch = again
		sleep(ctx, longest)
	}
}

// sendOnce reports outcomes in one request.
func (w *Worker) sendOnce(ctx context.Context, batch []*report, longest time.Duration) []settled {
	items := make([]*outcome, len(batch))
	for place, report := range batch {
		items[place] = report.outcome
	}
	var answers struct {
		Results []struct {
			problem
			Result *struct {
				Status string `json:"status"`
			} `json:"result"`
		} `json:"results"`
	}
	call := post(tasksPath+"/batch/results", map[string]any{"results": items})
	call.retryFor, call.ofWorker, call.endsWithoutCapacity = max(longest, time.Millisecond), true, true
	call.header = minimalAnswer
	answer, err := w.client.do(ctx, call, &answers)
	var failure *Error
	isTooLarge := errors.As(err, &failure) &&
		(failure.Status == http.StatusBadRequest || failure.Status == http.StatusRequestEntityTooLarge || failure.lacksCapacity())
	for _, report := range batch {
		report.maybeDone = report.maybeDone || answer.maybeDone
	}
	if isTooLarge && len(batch) > 1 {
		// The server may accept fewer or smaller outcomes in a request. One outcome must not fail the others.
		half := len(batch) / 2
		return append(w.sendOnce(ctx, batch[:half], longest), w.sendOnce(ctx, batch[half:], longest)...)
	}
	if err == nil && len(answers.Results) != len(batch) {
		failure = &Error{Code: OutcomeUnknown, Message: "the server returned a different number of results"}
	}
	all := make([]settled, len(batch))
	for place := range batch {
		switch {
		case failure != nil:
			whole := *failure
			whole.isSettled = true
			all[place].err = &whole
		case answers.Results[place].Result != nil:
			all[place].status = answers.Results[place].Result.Status
		default:
			all[place].err = answers.Results[place].err()
		}
	}
	return all
}

// checkEarlier resolves a refusal that an earlier attempt of the same report may have caused: it checks whether the task has the result.
func (w *Worker) checkEarlier(ctx context.Context, report *report, refused settled) settled {
	if report.Retryable {
		// The task does not show which report caused a retry.
		return refused
	}
	var found struct {
		Result struct {
			Status string          `json:"status"`
			Result json.RawMessage `json:"result"`
			Error  string          `json:"error"`
		} `json:"result"`
	}
	if _, err := w.client.do(ctx, get(taskPath(report.TaskID, "/result")), &found); err != nil {
		return refused
	}
	if found.Result.Status == report.Status && bytes.Equal(found.Result.Result, report.Result) && found.Result.Error == report.Error {
		return settled{status: report.Status}
	}
	return refused
}
