/** Spans for creations and handlers. This package needs {@code opentelemetry-api}; the rest of the SDK does not. */
package codeq.opentelemetry;
