package codeq

import "context"

// A Trace is a W3C trace context: the values of the headers traceparent and tracestate.
type Trace struct {
	Parent, State string
}

type traceKey struct{}

// WithTrace returns a context whose calls belong to a trace. A task keeps the trace of its creation in
// [Task.TraceParent] and [Task.TraceState]. The context of a handler has the trace of its task.
func WithTrace(ctx context.Context, trace Trace) context.Context {
	return context.WithValue(ctx, traceKey{}, trace)
}

// CurrentTrace returns the trace of [WithTrace], or the zero value.
func CurrentTrace(ctx context.Context) Trace {
	trace, _ := ctx.Value(traceKey{}).(Trace)
	return trace
}
