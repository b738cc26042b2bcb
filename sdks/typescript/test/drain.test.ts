/** An operator drains a worker. Each worker has a process of its own, because the server drains processes. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, before, test } from "node:test";

import { Codeq } from "../src/index.js";
import { startServer } from "./server.js";
import { LONGEST_MS, timesOut } from "./time.js";

let server: Awaited<ReturnType<typeof startServer>>;
before(async () => { server = await startServer(); });
after(() => server.stop());

/** Its handler runs until the standard input ends. */
const PROGRAM = `
  import { once } from "node:events";
  import { Codeq } from ${JSON.stringify(new URL("../src/index.js", import.meta.url).href)};
  const name = process.argv[1];
  const gate = (_, { signal }) => {
    console.log("started");
    return once(process.stdin.resume(), "end", { signal }).finally(() => process.stdin.destroy());
  };
  new Codeq().worker({ [name]: gate }, { instance: name, concurrency: 2, graceMs: 0, stopOnSignals: true });`;

for (const end of ["finish", "signal"]) {
  test(`a drained worker outlasts its grace period, and exits with 0 after the ${end}`, { timeout: LONGEST_MS }, async (t) => {
    await using codeq = new Codeq({ endpoints: server.url });
    const worker = spawn(process.execPath, ["--input-type=module", "--eval", PROGRAM, end], { env: { CODEQ_ENDPOINTS: server.url } });
    t.after(() => worker.kill("SIGKILL"));
    const exited = once(worker, "exit");
    const task = await codeq.create(end, {});
    await once(worker.stdout, "data");
    const { instance, slots, draining, canDrain } = await codeq.queues.drainWorker(end);
    assert.deepEqual([instance, slots, draining, canDrain], [end, 2, true, true]);
    assert.match(String(await once(worker.stderr, "data")), /an operator drains this worker/);
    await timesOut(task, 500);
    if (end === "signal") worker.kill("SIGTERM");
    else worker.stdin.end();
    assert.deepEqual(await exited, [0, null]);
    const { state, attempts } = await codeq.task(task.id);
    assert.deepEqual([state, attempts], end === "signal" ? ["READY", 0] : ["COMPLETED", 1]);
  });
}
