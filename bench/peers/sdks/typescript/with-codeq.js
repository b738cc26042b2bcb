/** The producer and the worker with codeq. ../libraries.py describes the modes. */
import { createInterface } from "node:readline";

import { Codeq } from "codeq";

const codeq = new Codeq();

if (process.argv.at(-1) === "work") {
  codeq.worker({ bench: async () => {} });
} else {
  for await (const line of createInterface({ input: process.stdin })) {
    for (let left = Number(line); left > 0; left--) await codeq.create("bench", { text: "x".repeat(100) });
    console.log();
  }
}
