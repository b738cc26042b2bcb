package codeqotel_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"codeq"
	"codeq/codeqotel"
	"codeq/codeqtest"
)

func Example() {
	send := func(context.Context, string) error { return nil }

	client := codeq.New(codeqotel.TraceCreations(nil)) // nil: the global provider
	worker := client.Worker(codeq.Consume("mail", send), codeqotel.TraceHandlers(nil))

	slog.Info("stopped", "error", worker.Run(context.Background()))
}

func TestOneTraceFromProducerToHandler(t *testing.T) {
	server, recorder := codeqtest.NewServer(), tracetest.NewSpanRecorder()
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder))
	client := server.NewClient(codeqotel.TraceCreations(provider))
	server.Start(t, codeqotel.TraceHandlers(provider),
		codeq.Consume("order", func(ctx context.Context, _ any) error {
			_, err := client.Create(ctx, "mail", nil)
			return err
		}),
		codeq.Consume("mail", func(context.Context, any) error { return nil }))
	ctx, request := provider.Tracer("shop").Start(context.Background(), "request")
	if _, err := client.Create(ctx, "order", nil); err != nil {
		t.Fatal(err)
	}
	server.Wait()

	spans := map[string]sdk.ReadOnlySpan{}
	for _, span := range recorder.Ended() {
		spans[span.Name()] = span
	}
	parent := request.SpanContext()
	for _, name := range []string{"send order", "process order", "send mail", "process mail"} {
		span := spans[name]
		if span == nil || span.SpanContext().TraceID() != parent.TraceID() || span.Parent().SpanID() != parent.SpanID() {
			t.Fatalf("%q is no child of the span before it: %v", name, span)
		}
		parent = span.SpanContext()
	}
}

func TestStatusOfAttempts(t *testing.T) {
	server, recorder := codeqtest.NewServer(), tracetest.NewSpanRecorder()
	steps := []func() error{
		func() error { return codeq.ErrRelease },
		func() error { return errors.New("no paper") },
		func() error { panic("jam") },
		func() error { return nil },
	}
	server.Start(t, codeqotel.TraceHandlers(sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder))),
		codeq.Consume("print", func(context.Context, any) error { return steps[len(recorder.Ended())]() }))
	if _, err := server.Client().Create(context.Background(), "print", nil); err != nil {
		t.Fatal(err)
	}
	server.Wait()

	var found []codes.Code
	for _, span := range recorder.Ended() {
		found = append(found, span.Status().Code)
	}
	if expected := []codes.Code{codes.Unset, codes.Error, codes.Error, codes.Unset}; !slices.Equal(found, expected) {
		t.Errorf("expected %v, found %v", expected, found)
	}
}
