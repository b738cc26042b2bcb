package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"testing"
	"unicode/utf8"

	"codeq"
	"codeq/codeqtest"
)

// A tracedError prints its stack with %+v.
type tracedError struct{ stack string }

func (tracedError) Error() string { return "traced" }

func (e tracedError) Format(state fmt.State, _ rune) {
	if fmt.Fprint(state, e.Error()); state.Flag('+') {
		fmt.Fprint(state, "\n", e.stack)
	}
}

// failWith returns the task whose only attempt has run fail.
func failWith(t *testing.T, client *codeq.Client, queue string, fail func() error) *codeq.Task {
	start(t, client, codeq.Logger(slog.New(new(logRecorder))), codeq.Consume(queue, func(context.Context, any) error { return fail() }))
	_, err := codeq.Await[any](context.Background(), client, mustCreate(t, client, queue, nil, codeq.MaxAttempts(1)).ID)
	var failed *codeq.TaskError
	if !errors.As(err, &failed) {
		t.Fatalf("expected a TaskError, found %v", err)
	}
	return failed.Task
}

func TestTypesOfErrors(t *testing.T) {
	missing := &fs.PathError{Op: "open", Path: "a", Err: fs.ErrNotExist}
	for _, example := range []struct {
		err         error
		kind, stack string
	}{
		{fmt.Errorf("cannot read: %w", missing), "*fs.PathError", ""},
		{codeq.Fail(errors.Join(missing, errors.New("b"))), "*fs.PathError", ""},
		{errors.New("text"), "*errors.errorString", ""},
		{codeq.Fail(errors.New("text")), "", ""},
		{codeq.Fail(nil), "", ""},
		{fmt.Errorf("outer: %w", tracedError{"main.go:1"}), "codeq_test.tracedError", "traced\nmain.go:1"},
	} {
		task := failWith(t, codeqtest.NewServer().Client(), "a", func() error { return example.err })
		expect(t, "error", [3]string{task.Error, task.ErrorType, task.ErrorStack}, [3]string{example.err.Error(), example.kind, example.stack})
	}
}

func TestStackOfAPanic(t *testing.T) {
	task := failWith(t, codeqtest.NewServer().Client(), "a", func() error { panic(&paperError{2}) })
	expect(t, "type", task.ErrorType, "*codeq_test.paperError")
	expect(t, task.ErrorStack, strings.HasPrefix(task.ErrorStack, "panic: no paper in tray 2\n"), true)
	expect(t, task.ErrorStack, strings.Contains(task.ErrorStack, "TestStackOfAPanic"), true)
}

func TestLongStackLosesItsMiddle(t *testing.T) {
	err := tracedError{strings.Repeat("€", 40_000) + "end"}
	stack := failWith(t, codeqtest.NewServer().Client(), "a", func() error { return err }).ErrorStack
	lines := strings.Split(stack, "\n")
	missing := len(err.stack) - len(lines[1]) - len(lines[3])
	expect(t, "note", lines[2], fmt.Sprintf("... %d bytes are missing ...", missing))
	expect(t, "fits", len(stack) <= 32<<10 && !strings.ContainsRune(stack, utf8.RuneError) && strings.HasSuffix(stack, "€end"), true)
}
