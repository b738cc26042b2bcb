/** The producer and the worker with BullMQ. ../libraries.py describes the modes. A concurrency may precede the mode. */
import { createInterface } from "node:readline";

import { Queue, Worker } from "bullmq";
import { Redis } from "ioredis";

const connection = new Redis({ host: "127.0.0.1", port: Number(process.env.REDIS_PORT), maxRetriesPerRequest: null });

if (process.argv.at(-1) === "work") {
  const options = process.argv.length > 3 ? { concurrency: Number(process.argv[2]) } : {};
  new Worker("bench", async () => {}, { connection, ...options });
} else {
  const queue = new Queue("bench", { connection });
  for await (const line of createInterface({ input: process.stdin })) {
    for (let left = Number(line); left > 0; left--) await queue.add("bench", { text: "x".repeat(100) });
    console.log();
  }
}
