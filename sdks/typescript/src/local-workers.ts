/** The workers that run in this process. A `TestServer` waits for them before it advances its clock. */
import type { QueueStats } from "./api/queues.js";
import { pause } from "./time.js";

interface Running {
  urls: readonly string[];
  queues: readonly string[];
}

const POLL_MS = 10;
/** After this time, ready tasks beside a waiting claim count as held back, as by a rate limit or an ordering key. */
const HELD_BACK_AFTER_MS = 500;

const running = new Set<Running>();

/** Notes that a worker runs, until the returned function is called. */
export function register(worker: Running): () => void {
  running.add(worker);
  return () => running.delete(worker);
}

/**
 * Waits until the workers of the server at `url` hold no task and can claim none. Returns the queues that are still busy after
 * `longestMs`. It counts its pauses, because a test may have stopped the clocks of the process.
 */
export async function untilIdle(url: string, list: () => AsyncIterable<QueueStats>, longestMs: number): Promise<string[]> {
  for (let waitedMs = 0, quietMs = 0; ; waitedMs += POLL_MS) {
    const names = new Set([...running].flatMap(({ urls, queues }) => (urls.includes(url) ? queues : [])));
    if (names.size === 0) return [];
    const busy: (QueueStats & { waiters?: number })[] = [];
    for await (const queue of list()) {
      if (names.has(queue.command) && (queue.inProgress > 0 || (queue.ready > 0 && !queue.paused))) busy.push(queue);
    }
    quietMs = busy.some(({ inProgress, waiters }) => inProgress > 0 || !waiters) ? 0 : quietMs + POLL_MS;
    if (busy.length === 0 || quietMs >= HELD_BACK_AFTER_MS) return [];
    if (waitedMs >= longestMs) return busy.map(({ command }) => command);
    await pause(POLL_MS);
  }
}
