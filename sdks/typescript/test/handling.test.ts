/** What handlers can do, and what runs around them. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { hostname } from "node:os";
import { after, before, test } from "node:test";

import { context, propagation, SpanStatusCode, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";

import { instanceName } from "../src/identity.js";
import { Codeq, type Item, type Job, many, PermanentError } from "../src/index.js";
import { tracing } from "../src/opentelemetry.js";
import { TestCodeq } from "../src/testing.js";
import { startFake, startServer } from "./server.js";
import { timesOut } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

const quiet = { onEvent: () => undefined };

test("a worker serves more queues than fit in a claim, with one slot", async () => {
  await using codeq = new Codeq({ endpoints: server.url });
  const queues = Array.from({ length: 250 }, (_, place) => `queue-${place}`);
  codeq.worker(Object.fromEntries(queues.map((queue) => [queue, () => queue])), { concurrency: 1 });
  for (const queue of ["queue-249", "queue-0", "queue-100"]) assert.deepEqual(await (await codeq.create(queue, 0)).result(), { value: queue });
});

test("400 waits for results leave connections for other calls", async () => {
  await using codeq = new Codeq({ endpoints: server.url });
  const numbers = [...Array(400).keys()];
  const results = Promise.all((await codeq.createMany("waits", numbers)).map((task) => task.result()));
  const last = await codeq.create("nobody", 0);
  await timesOut(last, 600);
  await assert.rejects(codeq.result("unknown"), { code: "task_not_found" });
  await assert.rejects(last.result({ signal: AbortSignal.timeout(10) }), { name: "TimeoutError" });
  codeq.worker({ waits: (value: number) => value });
  assert.deepEqual(await results, numbers.map((value) => ({ value })));
});

test("a worker names its process, and a refusal ends it with status 1", async () => {
  let claim = { agent: "", instance: "" };
  const fake = await startFake((request, response, body) => {
    claim = { agent: request.headers["user-agent"] ?? "", instance: (JSON.parse(body) as typeof claim).instance };
    response.writeHead(403).end('{"code":"missing_scope","definite":true}');
  });
  const program = `new (require("codeq").Codeq)({ endpoints: "${fake.url}" }).worker({ a() {} }, { concurrency: 3, onEvent() {} })`;
  const worker = spawn(process.execPath, ["--eval", program], { stdio: "inherit" });
  assert.deepEqual(await once(worker, "exit"), [1, null]);
  assert(claim.instance.startsWith(hostname().slice(0, 5)) && claim.instance.endsWith(`:${String(worker.pid)}`), claim.instance);
  assert.equal(claim.agent.replace(/\/[\d.]+/, ""), `codeq-typescript (${claim.instance}; 3 slots)`);
  assert.match(instanceName("ü".repeat(99)), /^[-:\d]{64}$/);
  await fake.stop();
});

test("a failure is reported with its cause, whatever the handler throws", async () => {
  await using codeq = new Codeq({ endpoints: server.url });
  const cycle = new Error("again");
  cycle.cause = cycle;
  const unreadable = Object.defineProperty(new Error(), "name", { get: () => assert.fail() });
  const errors = [new Error("half \ud83d"), cycle, unreadable];
  const thrower = (place: number, job: Job): unknown => {
    void job.progress(101);
    if (place < errors.length) throw errors[place]!;
    return { seen: 1n };
  };
  codeq.worker({ thrower }, quiet);
  const reasons = [/^half \ufffd$/, /^again: again/, /cannot be read/, /JSON cannot represent the result: .*BigInt/];
  const tasks = await codeq.createMany("thrower", [0, 1, 2, 3], { maxAttempts: 1 });
  for (const [place, task] of tasks.entries()) await assert.rejects(task.result(), { reason: reasons[place] });
});

test("the methods of a service are handlers", async () => {
  class Mailer {
    readonly sender = "shop";
    mail(to: string): string {
      return `${this.sender} to ${to}`;
    }
  }
  await using codeq = new TestCodeq();
  codeq.worker(new Mailer(), { queues: ["mail"] });
  assert.deepEqual(await (await codeq.create("mail", "ada")).result(), { value: "shop to ada" });
});

test("a handler of many tasks decides on each", async () => {
  const sizes: number[] = [];
  const double = (items: Item<number>[]): (number | Error)[] => {
    sizes.push(items.length);
    return items.map(({ payload }) => (payload === 2 ? new PermanentError("two") : payload * 2));
  };
  const handlers = { double: many(double, { size: 3 }), short: many<number>(() => []) };
  await using codeq = new TestCodeq<typeof handlers>();
  const tasks = await codeq.createMany("double", [1, 2, 3, 4]);
  codeq.worker(handlers, quiet);
  const outcomes = await Promise.all(tasks.map((task) => task.result().then(({ value }) => value, () => "failed")));
  assert.deepEqual([outcomes, sizes], [[2, "failed", 6, 8], [3, 1]]);
  await assert.rejects((await codeq.create("short", 1)).result(), { reason: /must return a list of as many results/ });
});

test("a worker warns of a handler that waits for more tasks than it can get", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => undefined);
  await using codeq = new TestCodeq();
  codeq.worker({ fitting: many(() => undefined, { size: 4 }), large: many(() => undefined, { size: 5 }) }, { concurrency: 4 });
  assert.equal(warn.mock.callCount(), 1);
  assert.match(String(warn.mock.calls[0]?.arguments[0]), /queue large has the size 5, .* concurrency is 4/);
});

test("middleware runs around creations and handlers, and receives the outcomes", async () => {
  await using codeq = new TestCodeq();
  const steps: unknown[] = [];
  for (const name of ["outer", "inner"]) {
    codeq.use({
      create(tasks, next) {
        for (const { options } of tasks) options.labels = { ...options.labels, last: name };
        return next();
      },
      handle: async (payload, _, next) => `${name}(${String(await next(`${String(payload)}-${name}`))})`,
    });
  }
  codeq.use({ onEvent: (event) => { steps.push(event.type === "completed" ? event.result : event.type === "failed" && event.error); } });
  const error = new PermanentError("bad");
  const worker = codeq.worker({ good: (text: string) => text, bad: () => { throw error; } }, { ...quiet, concurrency: 1 });
  const options = {};
  const [task] = await codeq.createMany("good", ["x"], options);
  await codeq.create("bad", "", options);
  await codeq.idle();
  await worker.stop();
  assert.deepEqual([task?.labels, options, steps], [{ last: "inner" }, {}, ["outer(inner(x-outer-inner))", error]]);
});

test("a handler continues the trace of its producer", async () => {
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  propagation.setGlobalPropagator(new W3CTraceContextPropagator());
  await using codeq = new Codeq({ endpoints: server.url }).use(tracing());
  const traced = (isFailing: boolean): unknown => {
    if (isFailing) throw new PermanentError("broken");
    return trace.getActiveSpan()?.spanContext().traceId;
  };
  // Creations of one turn with different traces do not share a request.
  const [good, bad] = await Promise.all([codeq.create("traced", false), codeq.create("traced", true)]);
  codeq.worker({ traced }, quiet);
  const result = await good.result();
  await assert.rejects(bad.result());
  const spans = exporter.getFinishedSpans();
  const sendOf = (id: string): string | undefined =>
    spans.find(({ attributes }) => attributes["messaging.message.id"] === id)?.parentSpanContext?.spanId;
  const send = spans.find((span) => span.spanContext().spanId === sendOf(good.id));
  assert.deepEqual([send?.name, result], ["send traced", { value: send?.spanContext().traceId }]);
  assert.notEqual(sendOf(good.id), sendOf(bad.id));
  assert.deepEqual(spans.filter(({ status }) => status.code === SpanStatusCode.ERROR).map(({ name }) => name), ["process traced"]);
  assert.equal((await Array.fromAsync(codeq.queues.workers("traced"))).length, 1);
});
