/** Starts the process or thread of child-main.mts, behind one interface. Neither keeps this process alive. */
import { fork, type ForkOptions } from "node:child_process";
import { Worker as Thread } from "node:worker_threads";

import location from "../location.cjs";
import { withType } from "../stacks.js";
import { type FromChild, type ToChild, unwrap } from "./messages.js";

export interface Child {
  send(message: ToChild): void;
  /** Also ends the processes that a process has started. */
  kill(): void;
}

export interface Listener {
  message(message: FromChild): void;
  /** The child has ended or could not start. It can be called twice. */
  ended(error: Error): void;
}

/** It is started through `Reflect`, because the bundler of Next.js fails on a direct call with a computed path. */
const PROGRAM = `${location.folder}/isolation/child-main.mjs`;
/** The options of Node.js with which a process loads its modules, for example TypeScript. */
const LOADER_OPTION = /^(-r|--require|--import|--loader|--experimental-loader|-C|--conditions)(=|$)/;
const LOADER_FLAG = /^--((no-)?(experimental-)?strip-types|enable-source-maps|preserve-symlinks)$/;

export function startProcess(listener: Listener): Child {
  // A detached process leads a process group, which its own children join. Windows has no such groups.
  const detached = process.platform !== "win32";
  const options: ForkOptions = { execArgv: loaderOptions(), serialization: "advanced", detached };
  const child = Reflect.apply(fork, undefined, [PROGRAM, [], options]);
  child.on("message", (data) => { deliver(data, listener); });
  child.on("error", (cause) => { listener.ended(crash("the process of the handler failed", { cause })); });
  child.on("exit", (status, signal) => {
    listener.ended(crash(`the process of the handler ended with ${signal ?? `status ${String(status)}`}`));
  });
  child.unref();
  // The channel of Bun lacks this method.
  (child.channel as { unref?: () => void } | undefined)?.unref?.();
  let target = child.pid !== undefined && detached ? -child.pid : child.pid;
  const kill = (): void => {
    try {
      if (target !== undefined) process.kill(target, "SIGKILL");
    } catch {
      // All processes have ended.
    }
    // The system can give the number to another process.
    target = undefined;
  };
  return { send: (message) => child.send(message), kill };
}

export function startThread(listener: Listener): Child {
  const thread = Reflect.construct(Thread, [PROGRAM, { execArgv: loaderOptions() }]);
  thread.on("message", (data) => { deliver(data, listener); });
  thread.on("error", (cause) => { listener.ended(crash("the thread of the handler failed", { cause })); });
  thread.on("exit", (status) => { listener.ended(crash(`the thread of the handler ended with status ${status}`)); });
  thread.unref();
  return { send: (message) => { thread.postMessage(message); }, kill: () => void thread.terminate() };
}

function deliver(data: unknown, listener: Listener): void {
  const message = unwrap(data);
  if (message) listener.message(message);
}

function crash(text: string, options?: ErrorOptions): Error {
  return withType(new Error(text, options), "HandlerCrash");
}

/** Other options, such as `--eval` and `--inspect`, belong to this process alone. */
function loaderOptions(): string[] {
  return process.execArgv.flatMap((option, place) => {
    if (LOADER_FLAG.test(option)) return [option];
    if (!LOADER_OPTION.test(option)) return [];
    return option.includes("=") ? [option] : process.execArgv.slice(place, place + 2);
  });
}
