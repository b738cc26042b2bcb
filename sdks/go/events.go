package codeq

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

const (
	// streamSilence is the time without data after which a stream counts as broken. The server sends a comment every 15 s.
	streamSilence = 45 * time.Second
	// streamStable is the time after which a connection counts as a success. Shorter ones lead to growing pauses.
	streamStable = time.Second
)

// An EventFilter selects events. The zero value selects all new ones.
type EventFilter struct {
	Queues []string
	// Types contains names such as "task.dead".
	Types []string
	// After is the [Event.ID] after which the stream continues.
	After string
}

// An Event is a change of a task, a queue or an operation.
type Event struct {
	ID string `json:"-"`
	// Type is for example "task.completed" or "queue.paused". "gap" says that events are missing.
	Type    string    `json:"-"`
	Queue   string    `json:"command"`
	TaskID  string    `json:"taskId"`
	At      time.Time `json:"at"`
	Attempt int       `json:"attempt"`
	Reason  string    `json:"reason"`
	// Data is the whole event.
	Data json.RawMessage `json:"-"`
}

// Events calls receive for each event until ctx ends, receive returns an error or the server refuses the stream. After
// a broken connection it continues behind the last event, at any server. It returns the reason for its end.
func (c *Client) Events(ctx context.Context, filter EventFilter, receive func(Event) error) error {
	ctx, endCall, fault := c.beginCall(ctx)
	if fault != nil {
		return fault
	}
	defer endCall()
	for tries := 1; ; tries++ {
		place, failure := c.choose(ctx, answerTimeout)
		exchange := c.links[place].begin()
		parameters := query{"command": filter.Queues, "type": filter.Types, "after": {filter.After}}
		call := get("/v1/codeq/events?" + parameters.withoutEmpty().Encode())
		connection, cut := context.WithCancel(ctx)
		watchdog := time.AfterFunc(streamSilence, func() {
			exchange.discardConnections()
			cut()
		})
		var response *http.Response
		if failure == nil {
			response, failure = c.send(connection, exchange, &call, nil)
			c.noteResult(ctx, place, failure)
		}
		var err error
		if failure == nil {
			opened := time.Now()
			err = readEvents(response.Body, &filter.After, watchdog, receive)
			response.Body.Close()
			if err == nil {
				c.noteResult(ctx, place, unanswered(ctx, exchange.url, io.ErrUnexpectedEOF, true))
			}
			if time.Since(opened) >= streamStable {
				tries = 1
			}
		} else if failure.isFinal() || failure.isLocal && tries > len(c.endpoints) {
			err = failure
		}
		watchdog.Stop()
		cut()
		wait := pause(tries)
		if failure == nil || failure.isLoss() {
			wait = pauseAfterLoss(tries, len(c.endpoints), 0)
		}
		if err != nil {
			return err
		} else if !sleep(ctx, wait) {
			return context.Cause(ctx)
		}
	}
}

// readEvents reads server-sent events and records their ids in last. It returns nil when the connection ends.
func readEvents(body io.Reader, last *string, watchdog *time.Timer, receive func(Event) error) error {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, answerBytes)
	event := Event{ID: *last}
	for lines.Scan() {
		watchdog.Reset(streamSilence)
		name, value, _ := strings.Cut(lines.Text(), ":")
		switch value = strings.TrimPrefix(value, " "); {
		case name == "id":
			event.ID = value
		case name == "event":
			event.Type = value
		case name == "data":
			event.Data = append(event.Data, value...)
		case len(lines.Bytes()) == 0:
			if *last = event.ID; event.Data != nil {
				if err := json.Unmarshal(event.Data, &event); err != nil {
					return fmt.Errorf("codeq: invalid event %s: %w", event.ID, err)
				}
				if err := receive(event); err != nil {
					return err
				}
			}
			event = Event{ID: *last}
		}
	}
	return nil
}
