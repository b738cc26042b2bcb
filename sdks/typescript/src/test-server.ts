/** The fixture that runs `codeq test-server`: the real server, with a clock that a test can advance. */
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";

import { checkNumber } from "./checks.js";
import { Codeq, type CodeqOptions } from "./client.js";
import type { Handler, Handlers } from "./handlers.js";
import { untilIdle } from "./local-workers.js";

export interface TestServerOptions {
  /** The path of the program. Default: `CODEQ_PROGRAM`, or `codeq` on the `PATH`. */
  program?: string;
  /** Flags of `codeq serve`. */
  flags?: readonly string[];
  /** Options of `client`. */
  client?: Omit<CodeqOptions, "endpoints" | "tokenFile">;
}

/** A server that needs no token and keeps no data. It ends with `close`, or with this process. */
export class TestServer<H extends { [Queue in keyof H]: Handler } = Handlers> {
  readonly url: string;
  readonly client: Codeq<H>;
  readonly #program: Program;

  /** Starts a server and waits until it is ready. */
  static async start<H extends { [Queue in keyof H]: Handler } = Handlers>(
    { program = process.env.CODEQ_PROGRAM ?? "codeq", flags = [], client }: TestServerOptions = {},
  ): Promise<TestServer<H>> {
    const running = run(program, flags);
    try {
      const url = await running.read();
      if (url?.startsWith("http")) return new TestServer(running, url, client);
      const advice = "it needs codeq 0.7 or later on the PATH, in CODEQ_PROGRAM or in the option program";
      throw new Error(`cannot start ${program} test-server; ${advice}: ${url ?? (await running.end())}`);
    } catch (error) {
      await running.end();
      throw error;
    }
  }

  private constructor(program: Program, url: string, options: TestServerOptions["client"]) {
    this.#program = program;
    this.url = url;
    this.client = new Codeq({ token: "", ...options, endpoints: url });
  }

  /**
   * Advances the clock of the server, and waits until it has applied everything that became due.
   *
   * It first waits until the workers in this process have finished their running and ready tasks, because the step would end their
   * leases. After `waitMs` (10 000), it warns and advances nevertheless. With 0, it neither waits nor warns.
   */
  async advance(ms: number, { waitMs = 10_000 }: { waitMs?: number } = {}): Promise<void> {
    checkNumber("ms", ms, 0, Number.MAX_SAFE_INTEGER);
    checkNumber("waitMs", waitMs, 0);
    const busy = waitMs > 0 ? await untilIdle(this.url, () => this.client.queues.list(), waitMs) : [];
    if (busy.length > 0) {
      const text = `the clock advances while the workers of ${busy.join(", ")} are busy, so a lease can end and its task can run again`;
      process.emitWarning(`${text}; pass a longer waitMs, or 0 if that is intended`, "CodeqWarning");
    }
    this.#program.write(`advance ${Math.ceil(ms)}`);
    const answer = (await this.#program.read()) ?? `the server has ended: ${await this.#program.end()}`;
    if (answer !== "ok") throw new Error(`cannot advance the clock: ${answer}`);
  }

  /** Closes `client`, which stops its workers, and ends the server. */
  async close(): Promise<void> {
    await this.client.close();
    await this.#program.end();
  }

  /** The same as `close`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

interface Program {
  write(line: string): void;
  /** Returns the next line, or nothing after the end of the program. */
  read(): Promise<string | undefined>;
  /** Ends the program, and returns the end of its standard error. */
  end(): Promise<string>;
}

const ERRORS_LENGTH_MAX = 4_000;

function run(program: string, flags: readonly string[]): Program {
  const child = spawn(program, ["test-server", ...flags]);
  let errors = "";
  child.on("error", ({ message }) => (errors += message));
  child.stderr.setEncoding("utf8").on("data", (text: string) => (errors = (errors + text).slice(-ERRORS_LENGTH_MAX)));
  // A write fails if the program has ended, which the next read shows.
  child.stdin.on("error", () => undefined);
  const closed = new Promise((resolve) => child.once("close", resolve));
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    write: (line) => child.stdin.write(`${line}\n`),
    read: async () => (await lines.next()).value,
    end: async () => {
      child.stdin.end();
      await closed;
      return errors.trim();
    },
  };
}
