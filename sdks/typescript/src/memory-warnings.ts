/** The warnings of the test mode: each names something that a server would act on, and appears once. */
import { stringify } from "./json.js";
import type { Warning } from "./warnings.js";

/** The members of requests that the test mode acts on. Any other one causes a warning. */
const HONOURED = new Set([
  ...["command", "payload", "priority", "maxAttempts", "idempotencyKey", "idempotencyMode", "sessionKey", "labels"],
  ...["attemptTimeoutSeconds", "traceParent", "traceState", "reason", "force"],
  ...["name", "dependsOn", "dependsOnAll", "ifFailed", "open", "seal", "key", "occurrence"],
  ...["commands", "count", "order", "instance", "leaseSeconds", "waitSeconds"],
  ...["taskId", "leaseToken", "extendSeconds", "progress", "progressText", "state", "text", "offset"],
  ...["status", "result", "error", "errorType", "errorStack", "retryable"],
]);
/** The members that have further ones: an object, or a list of objects. */
const NESTED = new Set(["tasks", "results", "heartbeats", "batch", "callbacks", "ended", "succeeded", "died"]);
/** The default limit of a server for a payload and for a result. */
const VALUE_BYTES_MAX = 1 << 20;

export class MemoryWarnings {
  readonly #warned = new Set<string>();
  readonly #onWarning: (warning: Warning) => void;

  constructor(onWarning = ({ detail }: Warning): void => { process.emitWarning(detail, "CodeqWarning"); }) {
    this.#onWarning = onWarning;
  }

  /** Warns of what the test mode has ignored in the body of a request. */
  check(body: object): void {
    for (const [name, value] of Object.entries(body) as [string, object][]) {
      if (NESTED.has(name)) {
        for (const part of [value].flat()) this.check(part);
      } else if (!HONOURED.has(name)) {
        this.ignored(name === "retry" ? "backoff" : name.replace(/Seconds$/, "Ms"));
      } else if (name === "payload" || name === "result") {
        const bytes = Buffer.byteLength(stringify(value, { hasBigints: true })!);
        if (bytes > VALUE_BYTES_MAX) this.ignored(name, `the limit for the size of a ${name}`);
      }
    }
  }

  ignored(field: string, what = field): void {
    if (this.#warned.has(field)) return;
    this.#warned.add(field);
    this.#onWarning({ field, detail: `TestCodeq ignores ${what}; use TestServer for the rules of a real server` });
  }
}
