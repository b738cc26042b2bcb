package codeq_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"codeq"
	"codeq/codeqtest"
)

func TestFixtureAdvancesTheClock(t *testing.T) {
	if os.Getenv("CODEQ_PROGRAM") == "" {
		t.Skip("the test needs the program; `cargo xtask sdks go` runs it")
	}
	t.Parallel()
	ctx := context.Background()

	server := codeqtest.StartServer(t)
	server.Start(t, codeq.Handle("mail", send)) // until the test ends
	task, err := server.Client().Create(ctx, "mail", Mail{To: "you@example.org"}, codeq.Delay(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	server.Advance(t, time.Hour)
	task, err = server.Client().Wait(ctx, task.ID)

	expect(t, "state", must(task, err).State, codeq.Completed)
	expectFatal(t, "error: ", func(t testing.TB) { server.Advance(t, -time.Second) })
	server.Close()
	expectFatal(t, "has ended", func(t testing.TB) { server.Advance(t, time.Second) })
	expectFatal(t, "--nonsense", func(t testing.TB) { codeqtest.StartServer(t, codeqtest.Flags("--nonsense")) })
}

func TestFixtureWithoutTheProgram(t *testing.T) {
	missing := codeqtest.Program(filepath.Join(t.TempDir(), "codeq"))
	expectFatal(t, "needs codeq 0.7", func(t testing.TB) { codeqtest.StartServer(t, missing) })
}

// A panickingTest turns fatal errors into panics.
type panickingTest struct{ testing.TB }

func (panickingTest) Fatal(parts ...any) { panic(fmt.Sprint(parts...)) }

func (panickingTest) Fatalf(format string, parts ...any) { panic(fmt.Sprintf(format, parts...)) }

func expectFatal(t *testing.T, text string, run func(testing.TB)) {
	defer func() {
		if found := fmt.Sprint(recover()); !strings.Contains(found, text) {
			t.Errorf("expected a failure with %q, found %s", text, found)
		}
	}()
	run(panickingTest{t})
}
