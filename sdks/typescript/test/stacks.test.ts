/** Errors reach the server with their type and stack. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Calls } from "../src/calls.js";
import { CodeqError, describe } from "../src/errors.js";
import { HttpEndpoint } from "../src/http/server.js";
import { Codeq, isolated, PermanentError, RetryError } from "../src/index.js";
import { detailsOf } from "../src/stacks.js";
import type { TaskRecord } from "../src/task.js";
import { TestCodeq } from "../src/testing.js";
import { Attempt } from "../src/worker/attempt.js";
import { Logs } from "../src/worker/logs.js";
import { Reports } from "../src/worker/reports.js";
import { act } from "./handlers.js";
import { startFake, startServer } from "./server.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

const quiet = { onEvent: () => undefined };
const module = new URL("handlers.js", import.meta.url);
const JAM = /^Error: tray 2\n +at .*handlers\.js[^]*\n\[cause\]: RangeError: too thick\n +at /;

for (const mode of ["loop", "process", "thread", "memory"] as const) {
  test(`a task keeps the type and the stack of an exception: ${mode}`, async () => {
    await using codeq = mode === "memory" ? new TestCodeq() : new Codeq({ endpoints: server.url });
    codeq.worker({ [mode]: mode === "process" || mode === "thread" ? isolated(module, { name: "act", mode }) : act }, quiet);
    const run = async (what: string): Promise<unknown> => (await codeq.create(mode, what, { maxAttempts: 1 })).result();
    await assert.rejects(run("throw"), { reason: "tray 2: RangeError: too thick", errorType: "PaperJam", errorStack: JAM });
    await assert.rejects(run("fail"), { errorType: "TypeError", errorStack: /no recipient[^]*\[cause\]: TypeError/ });
    await assert.rejects(run("refuse"), { reason: "no", errorType: "", errorStack: "" });
    const [dead] = await Array.fromAsync(codeq.list({ queue: mode, state: "DEAD" }));
    const { errorType, errorStack } = await codeq.task(dead!.id);
    assert.equal(errorType, "PaperJam");
    assert.match(errorStack, JAM);
    await assert.rejects(run("aggregate"), { reason: "AggregateError: one; TypeError: two", errorType: "AggregateError" });
  });
}

test("a retry with too long a delay keeps the error of the handler", async () => {
  await using codeq = new Codeq({ endpoints: server.url });
  codeq.worker({ never: act }, quiet);
  const task = await codeq.create("never", "retry never", { maxAttempts: 1 });
  await assert.rejects(task.result(), { reason: /^invalid delay of .* 3650 days: busy: tray 2$/, errorType: "PaperJam" });
});

test("a refused failure is reported with its message and the reason, and then with the reason alone", async (t) => {
  const reports: unknown[] = [];
  const fake = await startFake((_, response, body) => {
    const [report] = (JSON.parse(body) as { results: { error: string; errorType?: string }[] }).results;
    reports.push([report?.error, report?.errorType]);
    if (reports.length === 1) response.writeHead(413).end();
    else response.end('{"results":[{"result":{"status":"requeued"}}]}');
  });
  t.after(fake.stop);
  const settings = { token: undefined, timeoutMs: 60_000, retryMs: 0, hasBigints: false, onWarning: () => undefined };
  const calls = new Calls([new HttpEndpoint({ url: fake.url, tls: undefined, proxy: undefined })], settings);
  const outcome = { kind: "retry", error: "busy", details: { errorType: "PaperJam" } } as const;
  await new Reports(calls).tellRefusal({ id: "a" } as TaskRecord, outcome, new CodeqError("no_space", "full", { status: 507 }));
  calls.close();
  assert.deepEqual(reports, [["busy; the server refused the report: full (no_space)", "PaperJam"], ["full (no_space)", undefined]]);
});

test("the time limit of an attempt has a type", async () => {
  const task = { id: "a", command: "mail", attemptTimeoutSeconds: 0.101 } as TaskRecord;
  const calls = new Calls([], { token: undefined, timeoutMs: 1, retryMs: 0, hasBigints: false, onWarning: () => undefined });
  const verdict = await new Attempt({ calls, middleware: [], logs: new Logs(calls) }, task, 1).run(() => new Promise(() => undefined));
  assert(verdict.kind === "outcome" && verdict.outcome.kind === "retry");
  assert.deepEqual(verdict.outcome.details, { errorType: "HandlerTimeout" });
});

test("an AggregateError names a limited number of errors, even in a cycle", () => {
  const error = new AggregateError(["a", "b", "c", "d", "e", "f"]);
  error.errors.unshift(error);
  assert.equal(describe(error), "AggregateError: AggregateError; a; b; c; d; and 2 more");
});

test("the type is the most specific name, and a mere text has none", () => {
  class UnknownUser extends PermanentError {}
  const renamed = Object.assign(new Error(), { name: "€".repeat(100) });
  const errors = [new UnknownUser(), AbortSignal.abort().reason, renamed, new RetryError("busy", { cause: "429" }), "text"];
  assert.deepEqual(errors.map((error) => detailsOf(error).errorType), ["UnknownUser", "AbortError", "€".repeat(85), undefined, undefined]);
});

test("a stack has each cause once, and no other member of an error", () => {
  const inner = Object.assign(new Error("inner"), { headers: { authorization: "secret" } });
  const outer = new AggregateError([inner, "text"], "outer");
  inner.cause = outer;
  const lines = detailsOf(outer).errorStack?.split("\n").filter((line) => !line.startsWith("    at "));
  assert.deepEqual(lines, ["AggregateError: outer", "[errors][0]: Error: inner", "[errors][1]: text"]);
});

test("a long stack loses its middle, between characters", () => {
  for (const start of ["", "a", "ab"]) {
    const stack = `${start}${"€".repeat(20_000)}end`;
    const { errorStack = "" } = detailsOf(Object.assign(new Error(), { stack }));
    const [, head = "", missing, tail = ""] = /^(a?b?€+)\n\.\.\. (\d+) bytes are missing \.\.\.\n(€+end)$/.exec(errorStack) ?? [];
    assert.equal(Buffer.byteLength(head + tail) + Number(missing), Buffer.byteLength(stack));
    assert(Buffer.byteLength(errorStack) <= 32 << 10);
  }
});
