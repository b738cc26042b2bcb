package codeq_test

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"testing"

	"codeq"
	"codeq/codeqtest"
)

// printedBy returns what run writes to the default logger.
func printedBy(run func()) string {
	var printed bytes.Buffer
	log.SetOutput(&printed)
	defer log.SetOutput(os.Stderr)
	run()
	return printed.String()
}

func TestModeWithoutKeyWarnsOnceForEachQueue(t *testing.T) {
	server := codeqtest.NewServer()
	printed := printedBy(func() {
		for _, queue := range []string{"a", "a", "b"} {
			mustCreate(t, server.Client(), queue, 1, codeq.KeyMode(codeq.UntilEnded))
		}
		mustCreate(t, server.Client(), "c", 1, codeq.KeyMode(codeq.Debounce), codeq.Key("c"))
		mustCreate(t, server.Client(), "c", 1, codeq.KeyMode("window"))
	})
	expect(t, printed, strings.Count(printed, "no effect without a Key"), 2)
	expect(t, "tasks", len(server.Tasks("a")), 2)
}

func TestSupersededDeclarationWarns(t *testing.T) {
	for _, inEffect := range []bool{true, false} {
		_, client := intercepted(t, func(writer http.ResponseWriter, _ *http.Request, _ string, _ func()) {
			fmt.Fprintf(writer, `{"inEffect":%t}`, inEffect)
		})
		printed := printedBy(func() { must(client.DeclareSchedules(context.Background(), "shop")) })
		expect(t, printed, strings.Contains(printed, "the schedules are unchanged"), !inEffect)
	}
}
