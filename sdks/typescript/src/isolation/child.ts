/** Starts the process or thread of child-main.mts, behind one interface. Neither keeps this process alive. */
import { fork } from "node:child_process";
import { join } from "node:path";
import { Worker as Thread } from "node:worker_threads";

import location from "../location.cjs";
import { detailsOf, withDetails } from "../stacks.js";
import type { FromChild, ToChild } from "./messages.js";

export interface Child {
  send(message: ToChild): void;
  kill(): void;
}

export interface Listener {
  message(message: FromChild): void;
  /** The child has ended or could not start. It can be called twice. */
  ended(error: Error): void;
}

const PROGRAM = "isolation/child-main.mjs";
/** The options of Node.js with which a process loads its modules, for example TypeScript. */
const LOADER_OPTION = /^(-r|--require|--import|--loader|--experimental-loader|-C|--conditions)(=|$)/;
const LOADER_FLAG = /^--(experimental-(strip|transform)-types|enable-source-maps|preserve-symlinks)$/;

export function startProcess(listener: Listener): Child {
  const child = fork(join(location.folder, PROGRAM), { execArgv: loaderOptions(), serialization: "advanced" });
  child.on("message", (message: FromChild) => { listener.message(message); });
  child.on("error", (cause) => { listener.ended(new Error("the process of the handler failed", { cause })); });
  child.on("exit", (status, signal) => {
    listener.ended(new Error(`the process of the handler ended with ${signal ?? `status ${String(status)}`}`));
  });
  child.unref();
  child.channel?.unref();
  return { send: (message) => child.send(message), kill: () => child.kill("SIGKILL") };
}

export function startThread(listener: Listener): Child {
  const thread = new Thread(join(location.folder, PROGRAM), { execArgv: loaderOptions() });
  thread.on("message", (message: FromChild) => { listener.message(message); });
  thread.on("error", (cause) => {
    listener.ended(withDetails(new Error("the thread of the handler failed", { cause }), detailsOf(cause)));
  });
  thread.on("exit", (status) => { listener.ended(new Error(`the thread of the handler ended with status ${status}`)); });
  thread.unref();
  return { send: (message) => { thread.postMessage(message); }, kill: () => void thread.terminate() };
}

/** Other options, such as `--eval` and `--inspect`, belong to this process alone. */
function loaderOptions(): string[] {
  return process.execArgv.flatMap((option, place) => {
    if (LOADER_FLAG.test(option)) return [option];
    if (!LOADER_OPTION.test(option)) return [];
    return option.includes("=") ? [option] : process.execArgv.slice(place, place + 2);
  });
}
