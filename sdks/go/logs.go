package codeq

import (
	"context"
	"log/slog"
	"strings"
	"time"
)

// Log adds a line with the UTC time to the log of the attempt to which ctx belongs. It never waits for the server.
//
// The server keeps the first 4 KiB and the last 12 KiB of an attempt's log, and no lines after the attempt has ended.
// With the context of a call of [HandleMany], each task of the call gets the line. Outside of handlers, the line goes to
// [slog.Default].
func Log(ctx context.Context, text string) {
	if logs := logsOf(ctx); logs != nil {
		logs.add(text)
	} else {
		slog.InfoContext(ctx, text)
	}
}

// TaskLogger returns a logger whose records become lines of [Log], from the level Debug on. Outside of handlers, it
// returns [slog.Default].
func TaskLogger(ctx context.Context) *slog.Logger {
	if logs := logsOf(ctx); logs != nil {
		return slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	return slog.Default()
}

// attemptLogs are the logs that get the lines of a context.
type attemptLogs []*attemptLog

// groupLogsKey is the key of the attemptLogs in the context of a call of [HandleMany].
type groupLogsKey struct{}

func logsOf(ctx context.Context) attemptLogs {
	if current, isHandler := ctx.Value(runningKey{}).(*running); isHandler {
		return attemptLogs{&current.log}
	}
	logs, _ := ctx.Value(groupLogsKey{}).(attemptLogs)
	return logs
}

func (logs attemptLogs) add(text string) {
	for _, log := range logs {
		log.add(text)
	}
}

// Write adds a record of a [slog.TextHandler] without its time, because each line gets one.
func (logs attemptLogs) Write(record []byte) (int, error) {
	text := string(record)
	if strings.HasPrefix(text, slog.TimeKey+"=") {
		_, text, _ = strings.Cut(text, " ")
	}
	logs.add(text)
	return len(record), nil
}

// An AttemptLog is what a handler has logged in one attempt.
type AttemptLog struct {
	Attempt int `json:"attempt"`
	// Instance is the process that ran the attempt.
	Instance  string    `json:"instance"`
	StartedAt time.Time `json:"startedAt"`
	// Text has a line that says so where OmittedBytes are missing.
	Text         string `json:"text"`
	OmittedBytes int64  `json:"omittedBytes"`
}

// TaskLogs are the logs of a task, the oldest first.
type TaskLogs struct {
	Logs []AttemptLog `json:"logs"`
	// OmittedLogs is the number of older logs that the server no longer keeps.
	OmittedLogs int `json:"omittedLogs"`
}

// Logs returns the logs of the attempts of a task; see [Log].
func (c *Client) Logs(ctx context.Context, id string) (*TaskLogs, error) {
	return fetch[TaskLogs](ctx, c, get(taskPath(id, "/logs")))
}
