package codeq;

/**
 * A W3C trace context.
 *
 * @param parent the value of the header {@code traceparent}
 * @param state the value of the header {@code tracestate}, or null
 */
public record TraceContext(String parent, String state) {}
