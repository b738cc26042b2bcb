package codeq_test

import (
	"context"
	"net/http"
	"testing"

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
