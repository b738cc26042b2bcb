package codeq_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"codeq"
)

func TestSearchesIncludeEarlierChanges(t *testing.T) {
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, _ func()) {
		if query := request.URL.Query(); query.Get("consistency") != "linearizable" || query.Get("wait") != "10s" {
			t.Errorf("%s can read old data", request.URL)
		}
		writer.Write([]byte(`{"tasks": [], "groups": []}`))
	})
	ctx := context.Background()
	must(client.Tasks(ctx, codeq.Filter{}, codeq.Paging{}))
	must(client.DeadLetters(ctx, codeq.Filter{}, codeq.Paging{}))
	must(client.DeadLetterGroups(ctx, codeq.Filter{}))
}

func TestLaterPagesDoNotWait(t *testing.T) {
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, _ func()) {
		expect(t, request.URL.String(), request.URL.Query().Has("consistency"), false)
		writer.Write([]byte(`{"tasks": []}`))
	})
	must(client.Tasks(context.Background(), codeq.Filter{}, codeq.Paging{Cursor: "next"}))
	must(client.DeadLetters(context.Background(), codeq.Filter{}, codeq.Paging{Cursor: "next"}))
}

func TestIteratorsFollowPartialPages(t *testing.T) {
	pages := map[string]string{
		"":  `{"tasks": [], "partial": true, "scanned": 900, "nextCursor": "b"}`,
		"b": `{"tasks": [], "partial": true, "scanned": 800, "nextCursor": "c"}`,
		"c": `{"tasks": [{"id": "found"}], "scanned": 7}`,
	}
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, _ func()) {
		expect(t, "condition", request.URL.Query().Get("payloadContains"), "a&b")
		writer.Write([]byte(pages[request.URL.Query().Get("cursor")]))
	})
	ctx, filter := context.Background(), codeq.Filter{PayloadContains: "a&b"}
	first := must(client.Tasks(ctx, filter, codeq.Paging{}))
	expect(t, "partial", first.Partial, true)
	expect(t, "scanned", first.Scanned, 900)
	expect(t, "task", collect(client.AllTasks(ctx, filter))[0].ID, "found")
	expect(t, "dead letter", collect(client.AllDeadLetters(ctx, filter))[0].ID, "found")
}

func TestSearchByPayloadShortIDAndInstance(t *testing.T) {
	client, queue := realServer(t)
	ctx, instance := context.Background(), fmt.Sprint("go-", rand.Uint32())
	mustCreate(t, client, queue, json.RawMessage(`{"order": {"id": 16}, "to": "Bob"}`), codeq.Delay(time.Hour))
	wanted := mustCreate(t, client, queue, json.RawMessage(`{"order": {"id": 15}, "to": "Ada"}`), codeq.MaxAttempts(1))
	started, proceed := make(chan struct{}), make(chan struct{})
	start(t, client, codeq.Instance(instance), codeq.Consume(queue, func(context.Context, any) error {
		close(started)
		<-proceed
		return errors.New("no paper")
	}))
	<-started
	digits := strings.ReplaceAll(wanted.ID, "-", "")[17:]
	for _, filter := range []codeq.Filter{
		{PayloadContains: "aDA"}, {PayloadFields: map[string]string{"order.id": "15", "to": "Ada"}}, {Instance: instance},
		{ShortID: strings.TrimLeft(digits[:11], "0") + digits[11:]},
	} {
		filter.Queues = []string{queue}
		found := collect(client.AllTasks(ctx, filter))
		expect(t, fmt.Sprintf("%+v", filter), len(found) == 1 && found[0].ID == wanted.ID && found[0].Instance == instance, true)
	}
	close(proceed)
	must(client.Wait(ctx, wanted.ID))
	changes := must(client.History(ctx, wanted.ID, codeq.Paging{})).Items
	expect(t, "instance in the history", changes[len(changes)-1].Actor.Instance, instance)
	for count, id := range []string{"16", "15"} {
		bulk := codeq.Bulk{Filter: codeq.Filter{Queues: []string{queue}, PayloadFields: map[string]string{"order.id": id}}}
		expect(t, "purged dead letters of order "+id, finished(client, must(client.PurgeDeadLetters(ctx, bulk))).Changed, count)
	}
}
