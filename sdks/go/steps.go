package codeq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
)

// stateBytes is the server's limit for the names and values of a saved state.
const stateBytes = 64 << 10

// savedState is what one attempt has added to [Task.SavedState].
type savedState struct {
	// values maps names to their [json.RawMessage].
	values sync.Map
	// steps contains the names of the steps that run or have finished.
	steps sync.Map
}

// Saved returns the value that this attempt or an earlier one has saved under a name, and whether there is one. ctx
// must belong to a handler.
func Saved[T any](ctx context.Context, name string) (value T, isSaved bool, err error) {
	current, err := runningOf(ctx, "Saved")
	if err != nil {
		return value, false, err
	}
	text, isSaved := current.task.SavedState[name]
	if newer, isNewer := current.saved.values.Load(name); isNewer {
		text, isSaved = newer.(json.RawMessage), true
	}
	if isSaved {
		value, err = decodeSaved[T](name, text)
	}
	return value, isSaved, err
}

// Save stores a value for the later attempts of the task of the handler to which ctx belongs. It also does so after ctx
// has ended, so that a handler can save its position when the worker stops.
//
// The names and values of a task have at most 64 KiB together. Beyond that, the error is [StateTooLarge], and fails the
// task without a retry if the handler returns it.
func Save(ctx context.Context, name string, value any) error {
	current, err := runningOf(ctx, "Save")
	if err != nil {
		return err
	}
	text, err := encodeSaved(name, value)
	if err != nil {
		return err
	}
	return current.save(ctx, name, text)
}

// Step returns the value that is saved under a name. If there is none, it calls run and saves its value as [Save] does.
// Each attempt gets the value as it is parsed from JSON.
//
// A step runs again if the attempt ends between run and the save. A second step with the same name in one attempt is an
// error that fails the task without a retry, unless the first one has failed.
func Step[T any](ctx context.Context, name string, run func(ctx context.Context) (T, error)) (T, error) {
	var none T
	current, err := runningOf(ctx, "Step")
	if err != nil {
		return none, err
	}
	if _, isUsed := current.saved.steps.LoadOrStore(name, true); isUsed {
		return none, Fail(invalid("the attempt has two steps with the name %q; give each step its own name", name))
	}
	value, isSaved, err := Saved[T](ctx, name)
	if !isSaved {
		value, err = runStep(ctx, current, name, run)
	}
	if err != nil {
		current.saved.steps.Delete(name)
		return none, err
	}
	return value, nil
}

func runStep[T any](ctx context.Context, current *running, name string, run func(context.Context) (T, error)) (T, error) {
	value, err := run(ctx)
	if err != nil {
		return value, err
	}
	text, err := encodeSaved(name, value)
	if err != nil {
		return value, err
	}
	if value, err = decodeSaved[T](name, text); err != nil {
		return value, Fail(err)
	}
	return value, current.save(ctx, name, text)
}

func (r *running) save(ctx context.Context, name string, text json.RawMessage) error {
	body := map[string]any{"leaseToken": r.task.LeaseToken, "state": map[string]json.RawMessage{name: text}}
	err := r.send(context.WithoutCancel(ctx), post(taskPath(r.task.ID, "/save"), body), nil)
	if errors.Is(err, StateTooLarge) {
		return Fail(err)
	} else if err == nil {
		r.saved.values.Store(name, text)
	}
	return err
}

func encodeSaved(name string, value any) (json.RawMessage, error) {
	text, err := marshal(value)
	if err != nil {
		return nil, Fail(invalid("cannot write the value of %q as JSON: %w", name, err))
	}
	if len(text) > stateBytes {
		// Servers refuse a very large request before they read it, with another code.
		message := fmt.Sprintf("the value of %q has %d bytes, the limit of the saved state is %d", name, len(text), stateBytes)
		return nil, Fail(&Error{Code: StateTooLarge, Message: message, Definite: true})
	}
	return text, nil
}

func decodeSaved[T any](name string, text json.RawMessage) (value T, err error) {
	if err := json.Unmarshal(text, &value); err != nil {
		return value, invalid("the saved value of %q does not match %T: %w", name, value, err)
	}
	return value, nil
}
