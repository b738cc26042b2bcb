package main

import (
	"context"
	"encoding/json"

	sdk "codeq"
)

// codeqGoLoad uses the Go SDK as asynqLoad uses asynq: 11 producers that create one task in a call, and 21 handlers.
func codeqGoLoad(s setup) (*load, error) {
	c, err := startCodeq(s)
	if err != nil {
		return nil, err
	}
	client := sdk.New(sdk.Endpoints(c.urls...))
	l := &load{producers: 11, workers: 21, batch: 1, left: c.left}
	l.producer = func(int) (func([][]byte) error, error) {
		return func(tasks [][]byte) error {
			_, err := client.Create(context.Background(), "bench", json.RawMessage(tasks[0]))
			return err
		}, nil
	}
	l.work = func(ctx context.Context, i int, done func([]byte)) error {
		if i > 0 {
			<-ctx.Done() // this worker is a slot of the first one
			return nil
		}
		handle := func(_ context.Context, task json.RawMessage) error {
			done(task)
			return nil
		}
		return client.Worker(sdk.Consume("bench", handle), sdk.Slots(l.workers)).Run(ctx)
	}
	return l, nil
}
