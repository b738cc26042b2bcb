/** Errors reach the server with their type and stack. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Codeq, isolated, PermanentError, RetryError, type Warning } from "../src/index.js";
import { detailsOf } from "../src/stacks.js";
import { TestCodeq } from "../src/testing.js";
import { act } from "./handlers.js";
import { all, startFake, startServer } from "./server.js";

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
    const [dead] = await all(codeq.list({ queue: mode, state: "DEAD" }));
    const { errorType, errorStack } = await codeq.task(dead!.id);
    assert.equal(errorType, "PaperJam");
    assert.match(errorStack, JAM);
  });
}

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

test("an older server causes no warning about the type and the stack", async () => {
  const fields = ["results[0].errorType", "errorStack", "colour"];
  const fake = await startFake((_, response) => response.end(JSON.stringify({ warnings: fields.map((field) => ({ field })) })));
  const warnings: Warning[] = [];
  await using codeq = new Codeq({ endpoints: fake.url, onWarning: (warning) => warnings.push(warning) });
  await codeq.task("a");
  assert.deepEqual(warnings, [{ field: "colour" }]);
  await fake.stop();
});
