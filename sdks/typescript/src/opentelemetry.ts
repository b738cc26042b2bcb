/** Spans for creations and handlers. This module needs the package `@opentelemetry/api`; the rest of the SDK does not. */
import { type Attributes, context, propagation, ROOT_CONTEXT, type Span, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";

import { describe, ReleaseError } from "./errors.js";
import type { Middleware } from "./middleware.js";
import { VERSION } from "./version.js";

/** Returns middleware that continues the trace of a producer in the handler: `codeq.use(tracing())`. */
export function tracing(): Middleware {
  const tracer = trace.getTracer("codeq", VERSION);
  return {
    create(tasks, next) {
      const queues = new Set(tasks.map(({ queue }) => queue));
      const queue = queues.size === 1 ? tasks[0]?.queue : undefined;
      const attributes = attributesOf("send", queue);
      if (tasks.length !== 1) attributes["messaging.batch.message_count"] = tasks.length;
      return tracer.startActiveSpan(queue ? `send ${queue}` : "send", { kind: SpanKind.PRODUCER, attributes }, (span) => {
        const headers: { traceparent?: string; tracestate?: string } = {};
        propagation.inject(trace.setSpan(context.active(), span), headers);
        const { traceparent: parent, tracestate: state } = headers;
        if (parent !== undefined) for (const { options } of tasks) options.trace ??= { parent, state };
        return ending(span, next);
      });
    },
    handle(payload, job, next) {
      const parent = propagation.extract(ROOT_CONTEXT, { traceparent: job.trace?.parent, tracestate: job.trace?.state });
      const attributes = { ...attributesOf("process", job.queue), "messaging.message.id": job.id, "codeq.attempt": job.attempt };
      const options = { kind: SpanKind.CONSUMER, attributes };
      return tracer.startActiveSpan(`process ${job.queue}`, options, parent, (span) => ending(span, () => next(payload)));
    },
  };
}

function attributesOf(operation: string, queue: string | undefined): Attributes {
  return {
    "messaging.system": "codeq",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": queue,
  };
}

/** Ends `span` after `work`, with its error. */
async function ending<Result>(span: Span, work: () => Promise<Result>): Promise<Result> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof ReleaseError)) {
      span.recordException(error instanceof Error ? error : describe(error));
      span.setStatus({ code: SpanStatusCode.ERROR, message: describe(error) });
    }
    throw error;
  } finally {
    span.end();
  }
}
