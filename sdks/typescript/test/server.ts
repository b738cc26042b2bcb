/** Servers for the tests: a real one, and one that answers as a test says. */
import { spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

/** Starts `codeq dev` on a free port. With `settings`, starts `codeq serve`. `CODEQ_PROGRAM` names the program. */
export async function startServer(...settings: string[]): Promise<{ url: string; stop: () => Promise<void> }> {
  const folder = await mkdtemp(join(tmpdir(), "codeq-"));
  const program = process.env.CODEQ_PROGRAM ?? "codeq";
  const isDev = settings.length === 0;
  const command = isDev ? ["dev"] : ["serve", "--env", "dev", "--drain-delay", "0s", "--disk-low", "0", "--disk-critical", "0", ...settings];
  const server = spawn(program, [...command, "--http-addr", "127.0.0.1:0", "--data-dir", folder], { stdio: ["ignore", "pipe", "pipe"] });
  if (isDev) server.stderr.pipe(process.stderr);
  const ended = new Promise<void>((resolve) => server.once("close", () => { resolve(); }));
  const url = await new Promise<string>((resolve, reject) => {
    server.once("error", (cause) => { reject(new Error(`cannot start ${program}; set CODEQ_PROGRAM`, { cause })); });
    void ended.then(() => { reject(new Error(`${program} has refused these settings: ${settings.join(" ")}`)); });
    for (const input of [server.stdout, server.stderr]) {
      createInterface({ input }).on("line", (line) => {
        const found = /(?:test server:|listens on) (http:\/\/[^,]+)/.exec(line)?.[1];
        if (found) resolve(found);
      });
    }
  });
  const stop = async (): Promise<void> => {
    server.kill();
    await ended;
    await rm(folder, { recursive: true, force: true });
  };
  return { url, stop };
}

/** Starts a server whose answers come from `answer`. */
export async function startFake(
  answer: (request: IncomingMessage, response: ServerResponse, body: string) => void,
): Promise<{ url: string; stop: () => Promise<void> }> {
  const server = createServer((request, response) => {
    const pieces: Buffer[] = [];
    request.on("data", (piece: Buffer) => pieces.push(piece));
    request.on("end", () => { answer(request, response, Buffer.concat(pieces).toString()); });
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const stop = (): Promise<void> =>
    new Promise((resolve) => {
      server.close(() => { resolve(); });
      server.closeAllConnections();
    });
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, stop };
}

/** Answers a claim as a server without tasks does. */
export function answerEmpty(response: ServerResponse): void {
  setTimeout(() => response.writeHead(204).end(), 100);
}
