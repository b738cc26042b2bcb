package codeq_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"codeq"
)

func TestReadWebhook(t *testing.T) {
	const body = `{"taskId":"7","eventType":"mail","state":"COMPLETED"}`
	read := func(secret string, age time.Duration) (*codeq.WebhookCall, error) {
		stamp, mac := fmt.Sprint(time.Now().Add(-age).Unix()), hmac.New(sha256.New, []byte("key"))
		mac.Write([]byte("call-1." + stamp + "." + body))
		request := httptest.NewRequest("POST", "/", strings.NewReader(body))
		request.Header.Set("webhook-id", "call-1")
		request.Header.Set("webhook-timestamp", stamp)
		request.Header.Set("webhook-signature", "v1,other v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		return codeq.ReadWebhook(request, secret)
	}
	expect(t, "queue", must(read("key", 0)).Queue, "mail")
	expect(t, "id", must(read("whsec_a2V5", 0)).ID, "call-1")
	for secret, age := range map[string]time.Duration{"wrong": 0, "key": time.Hour} {
		_, err := read(secret, age)
		expect(t, "refused", errors.Is(err, codeq.ErrSignature), true)
	}
}

func TestEventsContinueAfterABrokenConnection(t *testing.T) {
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, _ func()) {
		text := ": comment\n\nid: 1\nevent: task.dead\ndata: {\"taskId\":\"a\"}\n\nid: 2\nevent: task.dead\ndata: {\"tas"
		if request.URL.RawQuery == "after=1&type=task.dead" {
			text = "id: 2\nevent: task.dead\ndata: {\"taskId\":\"b\"}\n\n"
		}
		must(io.WriteString(writer, text))
	})
	var seen []string
	err := client.Events(context.Background(), codeq.EventFilter{Types: []string{"task.dead"}}, func(event codeq.Event) error {
		if seen = append(seen, event.ID, event.Type, event.TaskID); len(seen) == 6 {
			return io.EOF
		}
		return nil
	})
	expect(t, "end", err, io.EOF)
	expect(t, "events", strings.Join(seen, " "), "1 task.dead a 2 task.dead b")
}

func TestEventsOfAServer(t *testing.T) {
	client, queue := realServer(t)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	// The stream has only the events after its start.
	go until(func() bool {
		_, _ = client.Create(ctx, queue, nil)
		return ctx.Err() != nil
	})
	err := client.Events(ctx, codeq.EventFilter{Queues: []string{queue}}, func(event codeq.Event) error {
		expect(t, "event", event.Type+" "+event.Queue, "task.created "+queue)
		return io.EOF
	})
	expect(t, "end", err, io.EOF)
}

func TestDeliveries(t *testing.T) {
	const delivery = `{"taskId": "t1", "command": "mail", "webhook": "https://example.org", "state": "FAILED", "tries": 5,
		"error": "status 500", "endedAt": "2026-01-02T03:04:05Z"}`
	answers := map[string]string{
		"GET /v1/codeq/webhooks?command=mail&state=FAILED": `{"webhooks": [` + delivery + `]}`,
		"POST /v1/codeq/tasks/t1/redeliver?redirect=false": delivery,
	}
	_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, _ func()) {
		writer.Write([]byte(answers[request.Method+" "+request.URL.RequestURI()]))
	}, codeq.RetryFor(0))
	ctx, expected := context.Background(), codeq.Delivery{
		TaskID: "t1", Queue: "mail", Webhook: "https://example.org", State: codeq.DeliveryFailed, Tries: 5, Error: "status 500",
		EndedAt: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
	}
	expect(t, "listed", must(client.Deliveries(ctx, "mail", codeq.DeliveryFailed, codeq.Paging{})).Items[0], expected)
	expect(t, "sent again", *must(client.Redeliver(ctx, "t1")), expected)
}

func TestRedeliverMany(t *testing.T) {
	_, client := intercepted(t, func(writer http.ResponseWriter, _ *http.Request, body string, _ func()) {
		expect(t, "body", body, `{"command":"mail","finishedAfter":"1970-01-01T00:00:01Z","urlPrefix":"https://"}`)
		writer.Write([]byte(`{"matched": 3, "redelivered": 2}`))
	})
	filter := codeq.DeliveryFilter{Queue: "mail", URLPrefix: "https://", FinishedAfter: time.Unix(1, 0).UTC()}
	expect(t, "sent again", must(client.RedeliverMany(context.Background(), filter)), 2)
}
