package codeq_test

import (
	"context"
	"fmt"
	"testing"

	"codeq"
	"codeq/codeqtest"
)

func TestCountInterruptedKeepsTheReleaseOfAHandler(t *testing.T) {
	t.Parallel()
	server, started := codeqtest.NewServer(), make(chan struct{})
	worker := server.Start(t, codeq.CountInterrupted(), codeq.Consume("a", func(ctx context.Context, releases bool) error {
		started <- struct{}{}
		if <-ctx.Done(); releases {
			return codeq.ErrRelease
		}
		return ctx.Err()
	}))
	for _, releases := range []bool{false, true} {
		mustCreate(t, server.Client(), "a", releases, codeq.MaxAttempts(1))
		<-started
	}
	over, cancel := context.WithCancel(context.Background())
	cancel()
	worker.Shutdown(over)
	tasks := server.Tasks("a")
	expect(t, "interrupted task", fmt.Sprintf("%s %s", tasks[0].State, tasks[0].Error), "DEAD codeq: the worker is stopping: context canceled")
	expect(t, "released task", [2]any{tasks[1].State, tasks[1].Attempt}, [2]any{codeq.Ready, 0})
}
