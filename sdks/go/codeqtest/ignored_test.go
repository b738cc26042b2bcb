package codeqtest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

// A play uses a queue, and returns what it has observed.
type play func(client *codeq.Client, queue string) string

var ctx = context.Background()

func codeOf(_ any, err error) string {
	if failure := new(codeq.Error); errors.As(err, &failure) {
		return string(failure.Code)
	}
	return "ok"
}

// creates observes the answers to creations, and the tasks that a claim then gets.
func creates(tasks ...codeq.NewTask) play {
	return func(client *codeq.Client, queue string) (seen string) {
		for _, task := range tasks {
			task.Queue = queue
			seen += codeOf(client.CreateMany(ctx, []codeq.NewTask{task})) + " "
		}
		var claimed struct{ Tasks []struct{ Payload any } }
		claim := map[string]any{"commands": []string{queue}, "count": 10}
		err := client.Request(ctx, "POST", "/v1/codeq/tasks/claim/batch", claim, &claimed)
		return fmt.Sprint(seen, claimed, err)
	}
}

// TestMemoryAgreesOrWarns plays each case in memory and at a real server. Those without a warning must agree.
func TestMemoryAgreesOrWarns(t *testing.T) {
	if os.Getenv("CODEQ_PROGRAM") == "" || os.Getenv("CODEQ_ENDPOINTS") == "" {
		t.Skip("the test needs a server; `cargo xtask sdks go` runs it")
	}
	type task = codeq.NewTask
	for name, each := range map[string]struct {
		warning string
		play    play
	}{
		"priority":      {"", creates(task{Payload: 1}, task{Payload: 2, Priority: 9})},
		"large payload": {"", creates(task{Payload: strings.Repeat("x", 2<<20)})},
		"own names":     {"", creates(task{Payload: map[string]int{"a": 1}, Labels: map[string]string{"b": "c"}})},
		"same key":      {"", creates(task{Key: "a"}, task{Key: "a"})},
		"other payload": {"", creates(task{Key: "b", Payload: 1}, task{Key: "b", Payload: 2})},
		"replace": {"", creates(task{Key: "c", KeyMode: "replace"},
			task{Key: "c", KeyMode: "replace", Payload: 2})},
		"other priority": {"idempotencyKey", creates(task{Key: "d"}, task{Key: "d", Priority: 1})},
		"order":          {"orderingKey", creates(task{OrderingKey: "a"}, task{OrderingKey: "a"})},
		"fairness":       {"fairnessKey", creates(task{FairnessKey: "a"}, task{FairnessKey: "b"})},
		"delay":          {"delaySeconds", creates(task{Delay: time.Hour})},
		"expiry":         {"expiresInSeconds", creates(task{ExpiresIn: time.Hour})},
		"callback": {"retry", func(client *codeq.Client, queue string) string {
			callback := &task{Queue: queue, Retry: codeq.Backoff{Policy: "fixed"}}
			return codeOf(client.CreateBatch(ctx, codeq.NewBatch{Open: true, WhenEnded: callback}))
		}},
		"schedule": {"schedules", func(client *codeq.Client, queue string) string {
			yearly := codeq.NewSchedule{Name: "a", Cron: "@yearly", Task: task{Queue: queue}}
			return codeOf(client.SetSchedule(ctx, yearly))
		}},
		"declaration": {"schedules", func(client *codeq.Client, queue string) string {
			return codeOf(client.DeclareSchedules(ctx, queue))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			queue := fmt.Sprint("go-memory-", rand.Uint64())
			expected := each.play(codeq.New(), queue)
			var printed bytes.Buffer
			log.SetOutput(&printed)
			defer log.SetOutput(os.Stderr)
			found, warnings := each.play(codeqtest.NewServer().Client(), queue), printed.String()
			isRight := found == expected && warnings == ""
			if each.warning != "" {
				isRight = strings.HasPrefix(found, "ok") && strings.Count(warnings, each.warning) == 1
			}
			if !isRight {
				t.Errorf("the server gave %q; the one in memory gave %q and logged %q", expected, found, warnings)
			}
		})
	}
}

func TestPlainWorkerCausesNoWarning(t *testing.T) {
	var printed bytes.Buffer
	log.SetOutput(&printed)
	defer log.SetOutput(os.Stderr)
	server, ends := codeqtest.NewServer(), []error{codeq.ErrRelease, errors.New("no paper"), nil}
	handle := func(ctx context.Context, _ any) (end error) {
		codeq.Log(ctx, "a line")
		end, ends = ends[0], ends[1:]
		return errors.Join(end, codeq.ReportProgress(ctx, 1, "begun"), codeq.Save(ctx, "row", 1))
	}
	worker := server.Start(t, codeq.Consume("a", handle), codeq.Consume("b", handle))
	code := codeOf(server.Client().Create(ctx, "a", 1))
	server.Wait()
	worker.Shutdown(ctx)
	if code != "ok" || strings.Contains(printed.String(), "ignores") {
		t.Error(code, printed.String())
	}
}
