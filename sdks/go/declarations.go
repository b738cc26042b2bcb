package codeq

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"time"
)

// The pause after a failed declaration doubles within these limits.
const firstRenewal, longestRenewal = time.Second, 30 * time.Second

// A Declaration is the answer to [Client.DeclareSchedules].
type Declaration struct {
	Owner string `json:"owner"`
	// InEffect is false if a newer list of the owner has superseded this one.
	InEffect bool `json:"inEffect"`
	// RenewAfterSeconds is the time after which a running process should repeat the declaration.
	RenewAfterSeconds float64 `json:"renewAfterSeconds"`
}

// DeclareSchedules sets the schedules of an owner, such as an application, and deletes its other ones. A list that a
// newer one has superseded changes nothing while that one is repeated, and the client logs a warning. [Schedules] makes
// a worker repeat the list until it takes effect.
func (c *Client) DeclareSchedules(ctx context.Context, owner string, schedules ...NewSchedule) (*Declaration, error) {
	answer, err := c.declare(ctx, owner, schedules, c.retryFor)
	if err == nil && !answer.InEffect {
		slog.Warn("the schedules are unchanged, because a newer list has superseded this one; to roll back, repeat the call "+
			"when the newer list has not been declared for 2 minutes, or run a worker with codeq.Schedules", "owner", owner)
	}
	return answer, err
}

type declaredSchedule struct {
	Queue string `json:"command"`
	Name  string `json:"name"`
	*wireSchedule
}

func (c *Client) declare(
	ctx context.Context, owner string, schedules []NewSchedule, retryFor time.Duration,
) (*Declaration, error) {
	if owner == "" {
		return nil, invalid("the owner of the schedules is empty; pass the name of the application")
	}
	declared := make([]declaredSchedule, len(schedules))
	for place, schedule := range schedules {
		wire, fault := schedule.wire()
		if fault != nil {
			return nil, fault
		}
		declared[place] = declaredSchedule{schedule.Task.Queue, schedule.Name, wire}
	}
	path := "/v1/codeq/schedule-owners/" + url.PathEscape(owner)
	call := write(http.MethodPut, path, map[string]any{"schedules": declared})
	call.retryFor, call.ofWorker = retryFor, retryFor == eachOnce
	return fetch[Declaration](ctx, c, call)
}

// Schedules makes the worker declare the schedules of an owner at its start and for as long as it runs; see
// [Client.DeclareSchedules]. Options with the same owner form one list. The worker logs failures and tries again.
func Schedules(owner string, schedules ...NewSchedule) WorkerOption {
	return func(w *Worker) { w.schedules[owner] = append(w.schedules[owner], schedules...) }
}

// keepDeclared repeats a declaration until ctx ends.
func (w *Worker) keepDeclared(ctx context.Context, owner string, schedules []NewSchedule) {
	log := w.log.With("owner", owner)
	for wait := time.Duration(0); sleep(ctx, wait); {
		wait = min(max(2*wait, firstRenewal), longestRenewal)
		switch answer, err := w.client.declare(ctx, owner, schedules, eachOnce); {
		case err == nil:
			wait = max(duration(answer.RenewAfterSeconds), firstRenewal)
		case ctx.Err() == nil:
			log.Error("cannot declare the schedules", "error", err)
		}
	}
}
