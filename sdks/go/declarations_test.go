package codeq_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"codeq"
)

func hourly(queue, name string) codeq.NewSchedule {
	return codeq.NewSchedule{Name: name, Interval: time.Hour, Task: codeq.NewTask{Queue: queue}}
}

func TestDeclarationsReplaceEachOther(t *testing.T) {
	client, queue := realServer(t)
	ctx, owner := context.Background(), queue
	expect(t, "first list", must(client.DeclareSchedules(ctx, owner, hourly(queue, "old"))).InEffect, true)
	expect(t, "second list", must(client.DeclareSchedules(ctx, owner, hourly(queue, "new"))).InEffect, true)
	expect(t, "first list again", must(client.DeclareSchedules(ctx, owner, hourly(queue, "old"))).InEffect, false)
	found := must(client.Schedules(ctx, queue, codeq.Paging{})).Items
	expect(t, "schedules", [3]any{len(found), found[0].Name, found[0].Owner}, [3]any{1, "new", owner})
	must(client.DeclareSchedules(ctx, owner))
	expect(t, "after an empty list", len(must(client.Schedules(ctx, queue, codeq.Paging{})).Items), 0)
}

// TestWorkerRepeatsARefusedDeclaration refuses two declarations and accepts the later ones.
func TestWorkerRepeatsARefusedDeclaration(t *testing.T) {
	t.Parallel()
	for _, each := range []struct {
		status int
		code   string
	}{{503, "upgrade_in_progress"}, {403, "missing_scope"}} {
		t.Run(each.code, func(t *testing.T) {
			t.Parallel()
			var declarations atomic.Int32
			requests := make(chan string, 1000)
			_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
				if request.Method != http.MethodPut {
					pass()
					return
				}
				if requests <- path.Base(request.URL.Path); declarations.Add(1) <= 2 {
					http.Error(writer, fmt.Sprintf(`{"code":%q,"definite":true}`, each.code), each.status)
				} else {
					fmt.Fprint(writer, `{"renewAfterSeconds":1}`)
				}
			})
			var log bytes.Buffer
			worker := start(t, client, codeq.Handle("mail", send),
				codeq.Logger(slog.New(slog.NewTextHandler(&log, nil))),
				codeq.Schedules("shop", hourly("mail", "a"), hourly("mail", "b")))
			for range 4 {
				expect(t, "request", <-requests, "shop")
			}
			worker.Shutdown(context.Background())
			expect(t, log.String(), strings.Count(log.String(), "cannot declare"), 2)
		})
	}
}
