package codeq

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

const schedulesPath = "/v1/codeq/schedules"

// A NewSchedule makes the server create a task at the times of a cron expression, or at an interval.
type NewSchedule struct {
	// Name identifies the schedule within the queue of its task.
	Name string
	// Cron is a cron expression, in TimeZone or else in UTC.
	Cron, TimeZone string
	// Interval is the time between two runs. It counts from StartAt, or else from 1970. It is an alternative to Cron.
	Interval time.Duration
	// Missed is what happens to runs that were due during an outage: "once", "all" or "skip". Default: "once".
	Missed string
	// Overlap is what happens to a run while the task of the last one has not ended: "allow" or "skip". Default: "allow".
	Overlap string
	// StartAt and EndAt limit the runs to a period. The zero time is no limit.
	StartAt, EndAt time.Time
	// Task is the task to create. It cannot have a delay, a start time, an idempotency key or ExpiresAt.
	Task NewTask
	// Batch starts a batch with each run, to which its task can add. Overlap then covers the whole batch.
	Batch bool
}

// A Schedule is a schedule as a server returned it.
type Schedule struct {
	Queue           string  `json:"command"`
	Name            string  `json:"name"`
	Cron            string  `json:"cron"`
	TimeZone        string  `json:"timeZone"`
	IntervalSeconds float64 `json:"intervalSeconds"`
	Missed          string  `json:"missed"`
	Overlap         string  `json:"overlap"`
	Batch           bool    `json:"batch,omitempty"`
	Paused          bool    `json:"paused"`
	// Owner is empty unless the schedule is declared; see [Client.DeclareSchedules].
	Owner string `json:"owner,omitempty"`
	// StartAt and EndAt are zero if they are not set.
	StartAt time.Time `json:"startAt"`
	EndAt   time.Time `json:"endAt"`
	// Runs is the number of runs so far.
	Runs     int64         `json:"runs"`
	LastRun  *ScheduleRun  `json:"lastRun"`
	NextRuns []ScheduleRun `json:"nextRuns"`
	Warnings []Warning     `json:"warnings"`
}

// A ScheduleRun is a run of a schedule.
type ScheduleRun struct {
	At time.Time `json:"at"`
	// TaskID is the task of a past run.
	TaskID string `json:"taskId"`
}

func schedulePath(queue, name string) string {
	return schedulesPath + "/" + url.PathEscape(queue) + "/" + url.PathEscape(name)
}

type wireSchedule struct {
	Cron     string     `json:"cron,omitempty"`
	TimeZone string     `json:"timeZone,omitempty"`
	Interval float64    `json:"intervalSeconds,omitempty"`
	Missed   string     `json:"missed,omitempty"`
	Overlap  string     `json:"overlap,omitempty"`
	Batch    bool       `json:"batch,omitempty"`
	StartAt  *time.Time `json:"startAt,omitempty"`
	EndAt    *time.Time `json:"endAt,omitempty"`
	Task     *wireTask  `json:"task"`
}

func (s *NewSchedule) wire() (*wireSchedule, *Error) {
	task, fault := s.Task.wire()
	if fault != nil {
		return nil, fault
	}
	task.Queue = ""
	wire := &wireSchedule{s.Cron, s.TimeZone, seconds(s.Interval), s.Missed, s.Overlap, s.Batch, nil, nil, task}
	if !s.StartAt.IsZero() {
		wire.StartAt = &s.StartAt
	}
	if !s.EndAt.IsZero() {
		wire.EndAt = &s.EndAt
	}
	return wire, nil
}

// SetSchedule creates or replaces a schedule, which stays until it is deleted. For schedules that change with the code
// of a program, see [Schedules].
func (c *Client) SetSchedule(ctx context.Context, schedule NewSchedule) (*Schedule, error) {
	body, fault := schedule.wire()
	if fault != nil {
		return nil, fault
	}
	return fetch[Schedule](ctx, c, write(http.MethodPut, schedulePath(schedule.Task.Queue, schedule.Name), body))
}

// Schedule returns a schedule.
func (c *Client) Schedule(ctx context.Context, queue, name string) (*Schedule, error) {
	return fetch[Schedule](ctx, c, get(schedulePath(queue, name)))
}

// Schedules lists the schedules of a queue, or of all queues if queue is empty.
func (c *Client) Schedules(ctx context.Context, queue string, paging Paging) (*Page[Schedule], error) {
	return list[Schedule](ctx, c, schedulesPath, "schedules", query{"command": {queue}}, paging)
}

// DeleteSchedule deletes a schedule. The tasks that it has created remain.
func (c *Client) DeleteSchedule(ctx context.Context, queue, name string) error {
	_, err := c.do(ctx, write(http.MethodDelete, schedulePath(queue, name), nil), nil)
	return err
}

// PauseSchedule stops the runs of a schedule.
func (c *Client) PauseSchedule(ctx context.Context, queue, name string) (*Schedule, error) {
	return fetch[Schedule](ctx, c, post(schedulePath(queue, name)+"/pause", nil))
}

// ResumeSchedule continues the runs of a paused schedule.
func (c *Client) ResumeSchedule(ctx context.Context, queue, name string) (*Schedule, error) {
	return fetch[Schedule](ctx, c, post(schedulePath(queue, name)+"/resume", nil))
}

// RunSchedule creates the task of a schedule now.
func (c *Client) RunSchedule(ctx context.Context, queue, name string) (*Task, error) {
	return fetch[Task](ctx, c, post(schedulePath(queue, name)+"/run", nil).once())
}
