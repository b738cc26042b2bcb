/** The logs of the test mode. Each keeps its beginning and its end, as at the server. */
import type { TaskLogs } from "./api/logs.js";
import { LogBuffer } from "./logs.js";
import type { TaskRecord } from "./task.js";

export interface LogBody {
  leaseToken: string;
  text: string;
  offset: number;
}

interface Kept {
  attempt: number;
  buffer: LogBuffer;
}

export class MemoryLogs {
  /** By task, and then by lease. */
  readonly #logs = new Map<string, Map<string, Kept>>();

  add(task: TaskRecord, { leaseToken, text, offset }: LogBody): object {
    const ofTask = this.#logs.get(task.id) ?? new Map<string, Kept>();
    const log = ofTask.get(leaseToken) ?? { attempt: task.attempts ?? 1, buffer: new LogBuffer() };
    this.#logs.set(task.id, ofTask.set(leaseToken, log));
    log.buffer.add({ text, omitted: offset - log.buffer.end });
    task.hasLogs = true;
    return {};
  }

  of(task: TaskRecord): TaskLogs {
    const logs = [...(this.#logs.get(task.id)?.values() ?? [])].map(({ attempt, buffer }) => {
      const pieces = buffer.pieces();
      const omittedBytes = pieces.reduce((left, { offset, end }) => left - (end - offset), buffer.end);
      return { attempt, text: pieces.map(({ text }) => text).join(`\n... ${omittedBytes} bytes are missing ...\n`), omittedBytes };
    });
    return { logs, omittedLogs: 0 };
  }
}
