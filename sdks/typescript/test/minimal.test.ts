import assert from "node:assert/strict";
import { test } from "node:test";

import type { Endpoint } from "../src/endpoint.js";
import { HttpEndpoint } from "../src/http/server.js";
import { Codeq } from "../src/index.js";
import { startServer } from "./server.js";

test("a created task has its payload, although the answer omits it", async (t) => {
  const server = await startServer();
  t.after(server.stop);
  const http = new HttpEndpoint({ url: server.url, tls: undefined, proxy: undefined });
  const repeating = new Set<string>();
  const exchange: Endpoint["exchange"] = async (request) => {
    const answer = await http.exchange(request);
    if (request.body?.includes("marked") && answer.body.includes("marked")) repeating.add(request.path.split("?")[0]!);
    return answer;
  };
  await using codeq = new Codeq({ bigints: true }, [{ url: http.url, exchange, close: () => { http.close(); } }]);

  const payload = { text: "marked", at: new Date(0), large: 2n ** 60n };
  const expected = { ...payload, at: payload.at.toISOString() };
  const calls = [codeq.create("a", payload), codeq.create("a", payload, { trace: { parent: "p" } })] as const;
  const many = codeq.createMany("a", [payload, null]);
  const tasks = [...(await Promise.all(calls)), ...(await many)];
  payload.text = "changed";
  assert.deepEqual(tasks.map((task) => task.payload), [expected, expected, expected, null]);

  const unique = { idempotencyKey: "k", idempotencyMode: "untilEnded" } as const;
  await codeq.create("b", null, unique);
  const replayed = [await codeq.create("b", 1, unique), ...(await codeq.createMany("b", [2], unique))];
  assert.deepEqual(replayed.map((task) => task.payload), [null, null]);

  codeq.worker({ a: () => ({ text: "marked" }) });
  assert.deepEqual(await tasks[0]!.result(), { text: "marked" });
  await codeq.close();
  assert.equal(repeating.size, 0);
});
