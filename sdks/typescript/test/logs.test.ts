/** The logs of tasks. The conformance scenarios test when a worker sends them. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Codeq, isolated, type Job } from "../src/index.js";
import { BURST_LINES, ChildLog } from "../src/isolation/log.js";
import { HEAD_BYTES, type Lines, LogBuffer, TAIL_BYTES } from "../src/logs.js";
import { TestCodeq } from "../src/testing.js";
import { startFake, startServer } from "./server.js";
import { LONGEST_MS } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

const quiet = { onEvent: () => undefined };
const withoutTimes = (text: string): string => text.replace(/^\d\d:\d\d:\d\d\.\d{3} /gm, "");

test("a buffer keeps both ends with their offsets", () => {
  for (const size of [1, 33, 1365, 4096, 9000]) {
    for (const sentAfter of [0, 1, 30]) {
      const buffer = new LogBuffer();
      let whole = Buffer.alloc(0);
      let sent = 0;
      for (let number = 0; number < 60; number += 1) {
        const text = `${number}${"€".repeat(size)}\n`;
        buffer.add({ text, omitted: 0 });
        if (number === sentAfter) buffer.forget((sent = whole.length));
        whole = Buffer.concat([whole, Buffer.from(text)]);
        const pieces = buffer.pieces();
        for (const piece of pieces) assert(whole.subarray(piece.offset, piece.end).equals(Buffer.from(piece.text)));
        assert.equal(pieces.at(-1)?.end, whole.length);
        const kept = pieces.reduce((sum, { offset, end }) => sum + end - offset, 0);
        const most = Math.min(whole.length - sent, Math.max(HEAD_BYTES - sent, 0) + TAIL_BYTES);
        assert(kept <= most && kept >= most - 4, `${kept} bytes instead of ${most}`);
      }
    }
  }
});

test("an isolated handler sends a flood in few messages, and counts what it omits", (t) => {
  t.mock.method(performance, "now", () => 0);
  const messages: Lines[] = [];
  const log = new ChildLog((lines) => messages.push(lines));
  for (let count = 0; count < 10_000; count += 1) log.add({ text: "123456789\n", omitted: 0 });
  assert.equal(messages.length, BURST_LINES);
  log.flush();
  assert.equal(messages.length, BURST_LINES + 2);
  assert.equal(messages.reduce((sum, { text, omitted }) => sum + text.length + omitted, 0), 100_000);
});

for (const mode of ["process", "thread"] as const) {
  test(`the log of a handler in a ${mode} outlasts a crash and a hang, and keeps both ends of a flood`, async () => {
    await using codeq = new Codeq({ endpoints: server.url });
    const talk = (timeoutMs: number) => isolated(new URL("handlers.js", import.meta.url), { name: "talk", mode, timeoutMs });
    codeq.worker({ [mode]: talk(LONGEST_MS), [`${mode}.hang`]: talk(3_000) }, { ...quiet, instance: `logs-${mode}` });
    for (const [what, lines] of [["exit", 3], ["hang", 3], ["uncaught", 5_000], ["throw", 5_000], ["return", 5_000]] as const) {
      const task = await codeq.create(what === "hang" ? `${mode}.hang` : mode, { what, lines }, { maxAttempts: 1 });
      await task.result().catch(() => undefined);
      const { logs } = await codeq.logs(task.id);
      assert.deepEqual(logs.map(({ instance, omittedBytes }) => [instance, omittedBytes > 0]), [[`logs-${mode}`, lines > 3]], what);
      assert.match(withoutTimes(logs[0]!.text), new RegExp(`^line 0\nline 1\n.*line ${lines - 1}\n$`, "s"));
      assert((await codeq.task(task.id)).hasLogs);
      const ends = (await Array.fromAsync(codeq.history(task.id))).filter(({ type }) => type === "dead");
      assert.deepEqual(ends.map(({ actor }) => actor?.instance), what === "return" ? [] : [`logs-${mode}`]);
    }
  });
}

test("refused logs cause one warning", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => undefined);
  const waiting = ["a", "b"].map((id) => ({ id, command: "mail", leaseToken: id, leaseMs: 600_000 }));
  let refusals = 0;
  const fake = await startFake(({ url = "" }, response) => {
    const answer = (value: object, status = 200): void => void response.writeHead(status).end(JSON.stringify(value));
    if (url.includes("/claim")) answer({ tasks: waiting.splice(0, 1) });
    else if (url.includes("/results")) answer({ results: [{ result: { status: "COMPLETED" } }, { result: { status: "COMPLETED" } }] });
    else answer({ code: "missing_scope", detail: `refusal ${(refusals += 1)}`, definite: true }, 403);
  });
  t.after(fake.stop);
  await using codeq = new Codeq({ endpoints: fake.url });
  const stored = new Promise<void>((resolve) => {
    codeq.use({ onEvent: (event) => { if (event.type === "completed" && event.job.id === "b") resolve(); } });
  });
  const worker = codeq.worker({ mail: (_, job) => { job.log("hello"); } }, { concurrency: 1 });
  await stored;
  assert.deepEqual([(await worker.stop()).completed, refusals, warn.mock.callCount()], [2, 2, 1]);
});

test("the test mode keeps logs", async () => {
  await using codeq = new TestCodeq();
  const jobs: Job[] = [];
  const talk = (_: unknown, job: Job): never => {
    const { log, attempt } = job;
    jobs.push(job);
    if (attempt === 1) {
      log("order %d", 7, { paid: true });
      log("ends 100%s\n");
      log("\ud83d");
      log("%s", { toString: () => { throw new Error(); } });
    } else log("x".repeat(20_000));
    throw new Error("no");
  };
  codeq.worker({ talk }, quiet);
  const { id } = await codeq.create("talk", {}, { maxAttempts: 2 });
  await codeq.idle();
  jobs[1]!.log("too late");
  const { logs } = await codeq.logs(id);
  const omitted = 20_014 - HEAD_BYTES - TAIL_BYTES;
  assert.deepEqual(logs.map(({ attempt, omittedBytes }) => [attempt, omittedBytes]), [[1, 0], [2, omitted]]);
  assert.equal(withoutTimes(logs[0]!.text), "order 7 { paid: true }\nends 100%s\n\ufffd\n(the values have no readable text)\n");
  assert.match(withoutTimes(logs[1]!.text), new RegExp(`^x+\n\\.\\.\\. ${omitted} bytes are missing \\.\\.\\.\nx+\n$`));
  assert(codeq.tasks("talk")[0]?.hasLogs);
});
