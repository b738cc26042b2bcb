// Package codeq is the Go SDK of codeq, a task queue server: producers, workers and results.
//
// An application creates tasks:
//
//	client := codeq.New()
//	task, err := client.Create(ctx, "mail", Mail{To: "you@example.org"})
//
// A worker program processes them:
//
//	func send(ctx context.Context, mail Mail) error { … }
//
//	func main() {
//		codeq.Run(codeq.Consume("mail", send))
//	}
//
// # Delivery
//
// A task can run more than once: another worker repeats it if a worker dies or loses its lease. Make handlers repeatable. The worker
// extends the leases of its tasks until their handlers return.
//
// # Errors
//
// A failed call returns an [*Error] with the server's stable code. [Error.Definite] reports whether the call certainly had no effect. The
// client repeats a call if no server accepted it, or if the answer was lost and repeating is harmless. Creating a task is harmless to
// repeat, because the client numbers each task without an idempotency key in a producer session.
//
// # Tests
//
// Package codeq/codeqtest starts a server for a test: the real program with a clock to advance, or one in memory.
package codeq
