/** Producers and a worker in one process, with codeq or BullMQ. ../application.py describes the arguments and the output. */
import { performance } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";

const [producers, concurrency, pause, warmUp, seconds] = process.argv.slice(2).map(Number);
const text = "x".repeat(1000);
const waits = [];
let backlog = 0;

async function handle(mail) {
  backlog--;
  waits.push(performance.now() - mail.sent);
}

/** Starts a worker, and returns the function that creates a task. */
async function withCodeq() {
  const codeq = new (await import("codeq")).Codeq();
  codeq.worker({ bench: handle }, { concurrency });
  return (mail) => codeq.create("bench", mail);
}

async function withBullmq() {
  const [{ Queue, Worker }, { Redis }] = await Promise.all([import("bullmq"), import("ioredis")]);
  const connection = new Redis({ host: "127.0.0.1", port: Number(process.env.REDIS_PORT), maxRetriesPerRequest: null });
  new Worker("bench", (job) => handle(job.data), { connection, concurrency });
  const queue = new Queue("bench", { connection });
  return (mail) => queue.add("bench", mail);
}

const create = await (process.env.REDIS_PORT ? withBullmq() : withCodeq());

async function produce() {
  for (;;) {
    while (backlog >= 1000) await sleep(10);
    backlog++;
    await create({ sent: performance.now(), text });
    if (pause) await sleep(pause);
  }
}

for (let left = producers; left > 0; left--) void produce();
await sleep(warmUp * 1000);
waits.length = 0;
await sleep(seconds * 1000);
waits.sort((one, other) => one - other);
console.log(Math.floor(waits.length / seconds), waits[waits.length >> 1]);
