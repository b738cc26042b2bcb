/** `npm run test:platforms`: installs the last commit from git, and runs the programs of platforms/ with it. */
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { access, cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";

import { startServer } from "./server.js";
import { LONGEST_MS, until } from "./time.js";

const NEXT = "node_modules/next/dist/bin/next";
const server = await startServer();
const cwd = await mkdtemp(join(tmpdir(), "codeq-platforms-"));
const env = { ...process.env, CODEQ_ENDPOINTS: server.url, NEXT_TELEMETRY_DISABLED: "1", DO_NOT_TRACK: "1" };

function run(program: string, ...words: string[]): Promise<{ stdout: string; stderr: string }> {
  return promisify(execFile)(program, words, { cwd, env, timeout: 3 * LONGEST_MS });
}

before(async () => {
  await cp(new URL("../../platforms", import.meta.url), cwd, { recursive: true });
  const repository = new URL("../../../..", import.meta.url).href.replace(/\/$/, "");
  await run("npm", "install", "--no-audit", "--no-fund", `git+${repository}`);
});
after(async () => {
  await server.stop();
  await rm(cwd, { recursive: true });
});

test("the package from git has its licence and its types", async () => {
  const files = ["LICENSE", "sdks/typescript/dist/src/index.d.ts"];
  for (const file of files) await access(join(cwd, "node_modules/codeq", file));
});

for (const [program, ...words] of [["node_modules/.bin/bun"], ["node"], ["node", "--import", "tsx"]] as const) {
  test(`a worker runs plain and isolated handlers and exits: ${[program, ...words].join(" ")}`, async () => {
    const { stdout, stderr } = await run(program, ...words, "worker.ts");
    assert.deepEqual([stdout, stderr], ["plain 42\nprocess 42\nthread 42\n", ""]);
  });
}

test("a Next.js application with default settings builds, creates tasks and runs a worker", async () => {
  const built = await run("node", NEXT, "build", "next");
  assert.doesNotMatch(built.stdout + built.stderr, /warning/i);
  const application = spawn("node", [NEXT, "start", "next", "--hostname", "127.0.0.1", "--port", "0"], { cwd, env });
  const exited = once(application, "exit");
  try {
    let output = "";
    const { stdout, stderr } = application;
    for (const stream of [stdout, stderr]) stream.on("data", (piece) => (output += String(piece)));
    const url = await until("the application listens", () => /http:\/\/127\.0\.0\.1:\d+/.exec(output)?.[0] ?? false);
    for (const route of ["imported", "required"]) {
      assert.equal(await (await fetch(`${url}/${route}`, { method: "POST" })).text(), '{"value":42}', output);
    }
    assert.doesNotMatch(output, /CodeqWarning/);
  } finally {
    application.kill("SIGKILL");
    await exited;
  }
});
