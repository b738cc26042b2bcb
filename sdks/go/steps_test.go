package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"codeq"
)

func constant[T any](value T) func(context.Context) (T, error) {
	return func(context.Context) (T, error) { return value, nil }
}

func TestSavedStateReachesTheNextAttempt(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		start(t, client, quiet, codeq.Consume(queue, func(ctx context.Context, _ any) error {
			attempt := codeq.CurrentTask(ctx).Attempt
			row, isSaved, err := codeq.Saved[int](ctx, "row")
			expect(t, "row", fmt.Sprint(row, isSaved, err), fmt.Sprint(attempt-1, attempt > 1, nil))
			ended, cancel := context.WithCancel(ctx)
			cancel()
			expect(t, "save after the end of the context", codeq.Save(ended, "row", attempt), nil)
			row, _, _ = codeq.Saved[int](ctx, "row")
			expect(t, "row of this attempt", row, attempt)
			_, _, err = codeq.Saved[string](ctx, "row")
			expect(t, "other type", errors.Is(err, codeq.InvalidArgument), true)

			expect[any](t, "value from JSON", must(codeq.Step(ctx, "number", constant[any](attempt))), 1.0)
			must(codeq.Step(ctx, "null", func(context.Context) (any, error) {
				expect(t, "attempt that runs the step", attempt, 1)
				return nil, nil
			}))
			if attempt == 1 {
				_, err = codeq.Step(ctx, "flaky", func(context.Context) (int, error) { return 0, errOnce })
				expect(t, "a failed step can run again", must(codeq.Step(ctx, "flaky", constant(2))), 2)
				return err
			}
			return nil
		}))
		task := must(client.Wait(context.Background(), mustCreate(t, client, queue, nil).ID))
		expect(t, "end", fmt.Sprintf("%s %d %d", task.State, task.Attempt, len(task.SavedState)), "COMPLETED 2 0")
	})
}

func TestStepsThatCannotSucceedFailTheTask(t *testing.T) {
	onBothServers(t, func(t *testing.T, client *codeq.Client, queue string) {
		type step struct {
			Name  string
			Bytes int
		}
		start(t, client, quiet, codeq.Consume(queue, func(ctx context.Context, steps []step) error {
			for _, step := range steps {
				if _, err := codeq.Step(ctx, step.Name, constant(strings.Repeat("x", step.Bytes))); err != nil {
					return fmt.Errorf("step %s: %w", step.Name, err)
				}
			}
			return nil
		}))
		for _, test := range []struct {
			second step
			reason string
		}{{step{"a", 1}, "two steps"}, {step{"b", 40_000}, "state_too_large"}, {step{"b", 20 << 20}, "state_too_large"}} {
			id := mustCreate(t, client, queue, []step{{"a", 40_000}, test.second}).ID
			must(client.Wait(context.Background(), id))
			task := must(client.Task(context.Background(), id))
			expect(t, "end", fmt.Sprintf("%s %d %d", task.State, task.Attempt, len(task.SavedState)), "FAILED 1 1")
			expect(t, task.Error, strings.Contains(task.Error, test.reason), true)
		}
	})
}
