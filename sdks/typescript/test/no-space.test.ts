/** A worker outlasts a server that lacks memory or disk space. */
import assert from "node:assert/strict";
import { test } from "node:test";

import { Codeq, isolated, type Job, type WorkerEvent } from "../src/index.js";
import { answerEmpty, startFake } from "./server.js";
import { LONGEST_MS, until } from "./time.js";
import { refused } from "./workflow-handlers.js";

const PAUSE_MS = 300;
const NO_SPACE = { status: 507, code: "no_space", detail: "memory is short", definite: true, retryAfterMs: PAUSE_MS };
/** A timer can fire slightly early. */
const isPaused = (times: number[]): boolean => times.slice(1).every((time, place) => time - times[place]! > PAUSE_MS - 20);

for (const form of ["request", "item"] as const) {
  test(`a worker repeats a claim and a result that the server has no space for, as ${form}`, { timeout: LONGEST_MS }, async (t) => {
    const warn = t.mock.method(process, "emitWarning", () => undefined);
    const claims: number[] = [];
    const refusals: number[] = [];
    const accepted: string[] = [];
    let isExtended = false;
    const tasks = ["large", "small"].map((id) => ({ id, command: "mail", leaseToken: id, leaseMs: 18_000 }));
    const fake = await startFake(({ url = "" }, response, body) => {
      const answer = (value: object, status = 200): void => void response.writeHead(status).end(JSON.stringify(value));
      if (url.includes("/claim") && claims.length === 3) {
        answerEmpty(response);
      } else if (url.includes("/claim")) {
        claims.push(performance.now());
        if (claims.length < 3) answer(NO_SPACE, 507);
        else answer({ tasks });
      } else if (url.includes("/heartbeat")) {
        isExtended ||= refusals.length > 0 && body.includes("large");
        answer({ results: tasks.map(({ leaseMs }) => ({ leaseMs })) });
      } else {
        const { results } = JSON.parse(body) as { results: { taskId: string; status: string }[] };
        // The large result gets space only after the small one has passed and its lease was extended.
        const isRefused = (id: string): boolean => id === "large" && !(isExtended && accepted.length > 0);
        const isFull = results.some(({ taskId }) => isRefused(taskId));
        if (isFull && (form === "item" || results.length === 1)) refusals.push(performance.now());
        if (isFull && form === "request") {
          answer(NO_SPACE, 507);
          return;
        }
        answer({ results: results.map(({ taskId, status }) => (isRefused(taskId) ? NO_SPACE : { result: { status } })) });
        accepted.push(...results.map(({ taskId }) => taskId).filter((id) => !isRefused(id)));
      }
    });
    t.after(fake.stop);
    await using codeq = new Codeq({ endpoints: fake.url });
    const stored = new Promise<void>((resolve) => {
      codeq.use({ onEvent: (event) => { if (event.type === "completed" && event.job.id === "large") resolve(); } });
    });
    const events: WorkerEvent[] = [];
    const worker = codeq.worker({ mail: () => "sent" }, { onEvent: (event) => events.push(event) });
    await stored;
    const texts = events.map((event) => (event.type === "disconnected" ? event.error.message : event.type));
    assert.deepEqual(texts.slice(0, 2), ["memory is short (no_space)", "connected"]);
    assert.deepEqual(await worker.stop(), { completed: 2, failed: 0, retried: 0, released: 0, lost: 0 });
    assert(isPaused(claims) && isPaused(refusals), `claims at ${claims.join()}, reports at ${refusals.join()}`);
    const warnings = warn.mock.calls.map((call) => call.arguments[0]);
    assert.deepEqual(warnings, ["the report of task large is repeated until the server has space: memory is short (no_space)"]);
  });
}

interface Sent {
  leaseToken?: string;
  delaySeconds?: number;
  results?: { taskId: string; status: string }[];
}

for (const mode of ["plain", "thread"] as const) {
  test(`a ${mode} handler without capacity releases its task`, { timeout: LONGEST_MS }, async (t) => {
    const warn = t.mock.method(process, "emitWarning", () => undefined);
    const ids = ["save", "limited", "wrapped", "permanent", "producer"];
    const tasks = ids.map((id) => ({ id, command: "a", leaseToken: id, leaseMs: 600_000 }));
    const refusals: string[] = [];
    const endings: Record<string, unknown> = {};
    const fake = await startFake(({ url = "" }, response, text) => {
      const answer = (value: object, status = 200): void => void response.writeHead(status).end(JSON.stringify(value));
      const { leaseToken = "", delaySeconds, results } = JSON.parse(text) as Sent;
      if (url.includes("/claim")) {
        if (tasks.length > 0) answer({ tasks: tasks.splice(0, 1) });
        else answerEmpty(response);
      } else if (url.includes("/heartbeat")) {
        answer({ results: [{ leaseMs: text.includes("limited") ? 2_000 : 600_000 }] });
      } else if (url.includes("/abandon")) {
        endings[leaseToken] = delaySeconds;
        answer({ status: "requeued" });
      } else if (results) {
        for (const { taskId, status } of results) endings[taskId] = status;
        answer({ results: results.map(({ status }) => ({ result: { status } })) });
      } else {
        // The second pause is too long for a handler.
        const retryAfterMs = refusals.includes(leaseToken) ? 60_000 : 1;
        refusals.push(leaseToken);
        answer({ code: url.includes("/save") ? "quota_exceeded" : "queue_full", definite: true, retryAfterMs }, 429);
      }
    });
    t.after(fake.stop);
    await using codeq = new Codeq({ endpoints: fake.url });
    const module = new URL("workflow-handlers.js", import.meta.url);
    const handle = mode === "plain" ? refused : isolated<typeof refused>(module, { name: "refused", mode });
    const a = (payload: unknown, job: Job): Promise<unknown> => (job.id === "producer" ? codeq.create("child", 1) : handle(payload, job));
    const worker = codeq.worker({ a }, { concurrency: 1, onEvent: () => undefined });
    await until("all attempts end", () => Object.keys(endings).length === 5);
    await worker.stop();
    assert.deepEqual(endings, { save: 5, limited: 5, wrapped: 5, permanent: "FAILED", producer: "FAILED" });
    assert.deepEqual(refusals.slice(0, 3), ["save", "save", "limited"]);
    assert.equal(refusals.lastIndexOf("limited"), 2);
    assert.equal(warn.mock.calls.filter((call) => String(call.arguments[0]).includes("is released")).length, 3);
  });
}
