package codeq_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"codeq"
)

// lineWriter sends each record of a logger to its channel.
type lineWriter chan string

func (w lineWriter) Write(line []byte) (int, error) {
	w <- string(line)
	return len(line), nil
}

// TestDrain drains a worker without a grace period while its handler runs. Only the program can interrupt the handler.
func TestDrain(t *testing.T) {
	header := regexp.MustCompile(`^host=[\w.-]+, slots=2, run=[0-9a-f]{16}$`)
	for ending, summary := range map[string]codeq.Summary{"handler": {Completed: 1}, "context": {Released: 1}, "shutdown": {Released: 1}} {
		t.Run(ending, func(t *testing.T) {
			t.Parallel()
			var isDraining atomic.Bool
			_, client := intercepted(t, func(writer http.ResponseWriter, request *http.Request, _ string, pass func()) {
				isClaim := strings.Contains(request.URL.Path, "claim")
				expect(t, request.Header.Get("Codeq-Worker"), header.MatchString(request.Header.Get("Codeq-Worker")), isClaim)
				if !isClaim || !isDraining.Load() {
					pass()
					return
				}
				writer.WriteHeader(http.StatusConflict)
				io.WriteString(writer, `{"code": "worker_draining", "definite": true}`)
			})
			mustCreate(t, client, "a", nil)
			lines, proceed, ended := make(lineWriter, 10), make(chan struct{}), make(chan error)
			worker := client.Worker(codeq.Slots(2), codeq.Grace(0), codeq.Logger(slog.New(slog.NewTextHandler(lines, nil))),
				codeq.Consume("a", func(ctx context.Context, _ any) error {
					isDraining.Store(true)
					select {
					case <-proceed:
					case <-ctx.Done():
					}
					return ctx.Err()
				}))
			ctx, stop := context.WithCancel(context.Background())
			defer stop()
			go func() { ended <- worker.Run(ctx) }()
			expect(t, "log", strings.Contains(<-lines, "an operator drains the worker"), true)
			later := mustCreate(t, client, "a", nil)
			switch ending {
			case "handler":
				close(proceed)
			case "context":
				stop()
			default:
				worker.Shutdown(ctx)
			}
			expect(t, "error of the worker", <-ended, nil)
			expect(t, "summary", worker.Summary(), summary)
			expect(t, "further lines", len(lines), 0)
			later = must(client.Task(context.Background(), later.ID))
			expect(t, "later task", fmt.Sprint(later.State, later.Attempt), fmt.Sprint(codeq.Ready, 0))
		})
	}
}
