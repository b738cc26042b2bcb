package codeq_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

func tenantOf(ctx context.Context) (string, error) {
	tenant, _ := ctx.Value(tenantKey{}).(string)
	return tenant, nil
}

// One client takes its token from the context. Concurrent creations, waits and workers must stay in their tenants.
func TestContextSelectsTheTenant(t *testing.T) {
	if os.Getenv("CODEQ_PROGRAM") == "" {
		t.Skip("the test needs the program; `cargo xtask sdks go` runs it")
	}
	t.Parallel()
	const token = `{"token": %[1]q, "subject": %[1]q, "raw": {"tenantId": %[1]q}, "eventTypes": ["*"],
		"scopes": ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result"]}`
	file := filepath.Join(t.TempDir(), "tokens.json")
	tokens := fmt.Appendf(nil, `{"tokens": [%s, %s]}`, fmt.Sprintf(token, "acme"), fmt.Sprintf(token, "globex"))
	expect(t, "error", os.WriteFile(file, tokens, 0o600), nil)
	server := codeqtest.StartServer(t, codeqtest.Flags(
		"--auth-producer-provider", "static", "--auth-producer-config-file", file,
		"--auth-worker-provider", "static", "--auth-worker-config-file", file))
	client := codeq.New(codeq.Endpoints(server.URL()), codeq.TokenSource(tenantOf))
	defer client.Close()

	handle := codeq.HandleMany("mail", 8, time.Millisecond, func(ctx context.Context, items []*codeq.Item[string]) error {
		for _, item := range items {
			item.Result = map[string]string{item.Payload: must(tenantOf(ctx))}
		}
		return nil
	})
	var callers, workers sync.WaitGroup
	running, stop := context.WithCancel(t.Context())
	for _, tenant := range []string{"acme", "globex"} {
		ctx := context.WithValue(running, tenantKey{}, tenant)
		workers.Go(func() { expect(t, "error of the worker", client.Worker(handle).Run(ctx), nil) })
		for range 50 {
			callers.Go(func() {
				task := must(client.Create(ctx, "mail", tenant))
				expect(t, "tenant", must(codeq.Await[map[string]string](ctx, client, task.ID))[tenant], tenant)
			})
		}
	}
	callers.Wait()
	stop()
	workers.Wait()
}
