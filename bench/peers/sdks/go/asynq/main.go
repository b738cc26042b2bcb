// Command asynq is the producer and the worker with asynq. ../../libraries.py describes the modes.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/hibiken/asynq"
)

// asynq takes bytes, so the program encodes and decodes the payload, as the other libraries do themselves.
type payload struct {
	Text string `json:"text"`
}

func main() {
	redis := asynq.RedisClientOpt{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT")}
	if os.Args[1] == "work" {
		decode := func(_ context.Context, task *asynq.Task) error { return json.Unmarshal(task.Payload(), &payload{}) }
		if err := asynq.NewServer(redis, asynq.Config{Concurrency: 8, LogLevel: asynq.WarnLevel}).Run(asynq.HandlerFunc(decode)); err != nil {
			log.Fatal(err)
		}
		return
	}
	client := asynq.NewClient(redis)
	for {
		var count int
		if _, err := fmt.Scanln(&count); err != nil {
			return
		}
		for range count {
			encoded, err := json.Marshal(payload{strings.Repeat("x", 100)})
			if err == nil {
				_, err = client.Enqueue(asynq.NewTask("bench", encoded))
			}
			if err != nil {
				log.Fatal(err)
			}
		}
		fmt.Println()
	}
}
