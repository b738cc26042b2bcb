// Package codeqotel records OpenTelemetry spans for creations and handlers, in one trace.
//
//	client := codeq.New(codeqotel.TraceCreations(nil))
//	worker := client.Worker(codeq.Handle("mail", send), codeqotel.TraceHandlers(nil))
//
// It is a module of its own, so that the module codeq has no dependencies.
package codeqotel

import (
	"context"
	"errors"
	"slices"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"codeq"
)

const messageID = attribute.Key("messaging.message.id")

// w3c is the format that the server stores, whichever propagators the program has configured.
var w3c propagation.TraceContext

// errPanic is the error of a span whose handler has not returned.
var errPanic = errors.New("the handler panicked")

// TraceCreations records the span "send QUEUE" for each call of Create and CreateMany, and sends its context with the
// tasks. If provider is nil, it uses the global one.
func TraceCreations(provider trace.TracerProvider) codeq.ClientOption {
	tracer := newTracer(provider)
	return codeq.UseOnCreate(func(next codeq.Creator) codeq.Creator {
		return func(ctx context.Context, tasks []codeq.NewTask) ([]*codeq.Task, error) {
			ctx, span := start(ctx, tracer, "send", sharedQueue(tasks), trace.SpanKindProducer)
			defer span.End()
			created, err := next(WithSpan(ctx), tasks)
			if len(tasks) != 1 {
				span.SetAttributes(attribute.Int("messaging.batch.message_count", len(tasks)))
			} else if err == nil && len(created) == 1 {
				span.SetAttributes(messageID.String(created[0].ID))
			}
			record(span, err)
			return created, err
		}
	})
}

// TraceHandlers records the span "process QUEUE" for each attempt, as a descendant of the span that created the task.
// If provider is nil, it uses the global one.
func TraceHandlers(provider trace.TracerProvider) codeq.WorkerOption {
	tracer := newTracer(provider)
	return codeq.Use(func(next codeq.Handler) codeq.Handler {
		return func(ctx context.Context, task *codeq.Task) (result any, err error) {
			// A task without a trace starts one, even if the context of the worker has a span.
			ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
			ctx = w3c.Extract(ctx, propagation.MapCarrier{"traceparent": task.TraceParent, "tracestate": task.TraceState})
			ctx, span := start(ctx, tracer, "process", task.Queue, trace.SpanKindConsumer)
			defer span.End()
			span.SetAttributes(messageID.String(task.ID), attribute.Int("codeq.attempt", task.Attempt))
			err = errPanic
			defer func() { record(span, err) }()
			return next(WithSpan(ctx), task)
		}
	})
}

// WithSpan returns a context whose calls of a client belong to the span of ctx, for example for CreateBatch.
func WithSpan(ctx context.Context) context.Context {
	headers := propagation.MapCarrier{}
	if w3c.Inject(ctx, headers); len(headers) == 0 {
		return ctx
	}
	return codeq.WithTrace(ctx, codeq.Trace{Parent: headers["traceparent"], State: headers["tracestate"]})
}

func newTracer(provider trace.TracerProvider) trace.Tracer {
	if provider == nil {
		provider = otel.GetTracerProvider()
	}
	return provider.Tracer("codeq", trace.WithInstrumentationVersion(codeq.Version))
}

// sharedQueue returns the queue of all tasks, or an empty text.
func sharedQueue(tasks []codeq.NewTask) string {
	if len(tasks) == 0 || slices.ContainsFunc(tasks, func(task codeq.NewTask) bool { return task.Queue != tasks[0].Queue }) {
		return ""
	}
	return tasks[0].Queue
}

func start(ctx context.Context, tracer trace.Tracer, operation, queue string, kind trace.SpanKind) (context.Context, trace.Span) {
	name, attributes := operation, []attribute.KeyValue{
		attribute.String("messaging.system", "codeq"),
		attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.operation.type", operation),
	}
	if queue != "" {
		name, attributes = operation+" "+queue, append(attributes, attribute.String("messaging.destination.name", queue))
	}
	return tracer.Start(ctx, name, trace.WithSpanKind(kind), trace.WithAttributes(attributes...))
}

// record marks a span as failed. The release of a task is no failure.
func record(span trace.Span, err error) {
	if err != nil && !errors.Is(err, codeq.ErrRelease) {
		span.RecordError(err)
		span.SetStatus(codes.Error, err.Error())
	}
}
