// Command application has producers and a worker in one process, with codeq or asynq. ../../application.py describes its
// arguments and its output.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"codeq"

	"github.com/hibiken/asynq"
)

type mail struct {
	Sent int64  `json:"sent"`
	Text string `json:"text"`
}

type handler = func(context.Context, mail) error

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func argument(index int) int {
	number, err := strconv.Atoi(os.Args[index])
	check(err)
	return number
}

// withCodeq starts a worker, and returns the function that creates a task.
func withCodeq(slots int, handle handler) handler {
	client := codeq.New()
	go func() {
		check(client.Worker(codeq.Consume("bench", handle), codeq.Slots(slots)).Run(context.Background()))
	}()
	return func(ctx context.Context, task mail) error {
		_, err := client.Create(ctx, "bench", task)
		return err
	}
}

func withAsynq(slots int, handle handler) handler {
	redis := asynq.RedisClientOpt{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT"), PoolSize: 64}
	// By default, asynq looks at an empty queue only once a second.
	config := asynq.Config{Concurrency: slots, LogLevel: asynq.ErrorLevel, TaskCheckInterval: 10 * time.Millisecond}
	check(asynq.NewServer(redis, config).Start(asynq.HandlerFunc(func(ctx context.Context, raw *asynq.Task) error {
		var task mail
		check(json.Unmarshal(raw.Payload(), &task))
		return handle(ctx, task)
	})))
	client := asynq.NewClient(redis)
	return func(_ context.Context, task mail) error {
		encoded, err := json.Marshal(task)
		if err == nil {
			// codeq keeps completed tasks, so asynq does too.
			_, err = client.Enqueue(asynq.NewTask("bench", encoded), asynq.Retention(time.Hour))
		}
		return err
	}
}

func main() {
	producers, slots, pause := argument(1), argument(2), time.Duration(argument(3))*time.Millisecond
	warmUp, seconds := argument(4), argument(5)
	backlog, text := make(chan struct{}, 1000), strings.Repeat("x", 1000)
	var lock sync.Mutex
	var waits []float64
	start := withCodeq
	if os.Getenv("REDIS_PORT") != "" {
		start = withAsynq
	}
	create := start(slots, func(_ context.Context, task mail) error {
		<-backlog
		lock.Lock()
		defer lock.Unlock()
		waits = append(waits, float64(time.Now().UnixNano()-task.Sent)/1e6)
		return nil
	})
	for range producers {
		go func() {
			for {
				backlog <- struct{}{}
				check(create(context.Background(), mail{time.Now().UnixNano(), text}))
				time.Sleep(pause)
			}
		}()
	}
	time.Sleep(time.Duration(warmUp) * time.Second)
	lock.Lock()
	waits = nil
	lock.Unlock()
	time.Sleep(time.Duration(seconds) * time.Second)
	lock.Lock()
	slices.Sort(waits)
	fmt.Println(len(waits)/seconds, waits[len(waits)/2])
}
