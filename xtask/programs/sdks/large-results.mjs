/** A handler reads two results that exceed the limit of `dependsOn` together, and fetches the omitted one itself. */
import assert from "node:assert/strict";

import { Codeq } from "codeq";

const codeq = new Codeq();

async function read(job) {
  const sizes = [];
  for (const { result, resultOmitted, taskId } of job.dependsOn) {
    sizes.push((resultOmitted ? await codeq.result(taskId) : result).text.length);
  }
  return sizes;
}

await codeq.batches.create([
  { queue: "make", payload: null, name: "a" },
  { queue: "make", payload: null, name: "b" },
  { queue: "read", payload: null, dependsOn: ["a", "b"] },
]);
const sizes = await new Promise((resolve, reject) => {
  codeq.worker({ make: () => ({ text: "x".repeat(600_000) }), read: (_, job) => read(job).then(resolve, reject) });
});
await codeq.close();
assert.deepEqual(sizes, [600_000, 600_000]);
