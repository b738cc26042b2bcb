package codeq_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"codeq"
)

// An echoCounter counts the answers that repeat the word "marked" of their request.
type echoCounter struct {
	echoes atomic.Int32
}

func (e *echoCounter) RoundTrip(request *http.Request) (*http.Response, error) {
	sent := must(io.ReadAll(must(request.GetBody())))
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil || !bytes.Contains(sent, []byte("marked")) {
		return response, err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if bytes.Contains(answer, []byte("marked")) {
		e.echoes.Add(1)
	}
	response.Body = io.NopCloser(bytes.NewReader(answer))
	return response, err
}

func TestMinimalAnswersGiveWholeTasks(t *testing.T) {
	_, queue := realServer(t)
	counter := &echoCounter{}
	client := codeq.New(codeq.Transport(counter))
	one := mustCreate(t, client, queue, "marked")
	many := must(client.CreateMany(context.Background(), []codeq.NewTask{{Queue: queue, Payload: "marked"}, {Queue: queue}}))
	expect(t, "payloads", fmt.Sprintf("%s %s %s", one.Payload, many[0].Payload, many[1].Payload), `"marked" "marked" null`)
	expect(t, "answers with a payload", counter.echoes.Load(), 0)
}
