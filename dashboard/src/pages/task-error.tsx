/** The error of a task or of one of its attempts: type, message and stack trace. */
import type { JSX } from "preact";

import { type Failure, shownFailure } from "../failure";
import { read } from "../http";
import { errorText, withoutType } from "../life";
import { useResource } from "../resource";
import { to } from "../router";
import type { DeadGroups, Task } from "../types";
import { Button, Panel, copy } from "../ui/basics";

/** The longest message that a sentence quotes. */
const QUOTED_MAX = 200;

export const isShort = (message: string): boolean => message.length <= QUOTED_MAX && !message.includes("\n");

/** Continues a sentence with the message. `ErrorText` shows those that do not fit. */
export function ErrorQuote({ message = "" }: { message: string | undefined }): JSX.Element | null {
  if (message === "" || !isShort(message)) return null;
  return (
    <>
      : <q>{errorText(message)}</q>
    </>
  );
}

/** For an error that belongs to no attempt in the history. */
export function ErrorPanel({ task }: { task: Task }): JSX.Element | null {
  const { errorType, errorStack } = task;
  const message = task.error ?? task.lastError ?? "";
  if (errorType === undefined && errorStack === undefined && isShort(message)) return null;
  return (
    <Panel title={task.error === undefined ? "Last error" : "Error"}>
      <div class="body">
        <ErrorText failure={shownFailure({ type: errorType, message, stack: errorStack })} owner="the task" />
      </div>
    </Panel>
  );
}

interface ErrorProps {
  failure: Failure;
  /** Completes labels, as in "Stack trace of attempt 2". */
  owner: string;
}

export function ErrorText({ failure: { type, message, stack, log }, owner }: ErrorProps): JSX.Element {
  const hasLines = message.trim().includes("\n");
  const text = withoutType(message, type);
  // The log of a program stands for its message and its stack trace.
  const whole = [type, text, message === "" && stack === "" ? log : stack].filter(Boolean).join("\n");
  return (
    <div class="failure">
      <div class="caption small">
        <p>
          {type !== "" && <code class="error-type">{type}</code>} {!hasLines && errorText(text)}
        </p>
        <Button kind="quiet" icon="copy" label={`Copy the error of ${owner}`} onClick={() => copy(whole)} />
      </div>
      {hasLines && <Trace text={message} label={`Message of ${owner}`} />}
      {stack !== "" && <Trace text={stack} label={`Stack trace of ${owner}`} />}
    </div>
  );
}

/** Long lines scroll, because a trace points at columns of the line above. */
function Trace({ text, label }: { text: string; label: string }): JSX.Element {
  return (
    <pre class="trace" tabIndex={0} role="group" aria-label={label}>
      {text.replace(/^\n/, "")}
    </pre>
  );
}

/** Leads from a dead or failed task to those of its queue with the same error. Only its group knows its fingerprint. */
export function SameError({ task }: { task: Task }): JSX.Element | null {
  const state = task.state === "FAILED" ? task.state : undefined;
  const found = useResource(
    `${task.id} ${task.updatedAt}`,
    async (signal) => (await read<DeadGroups>("v1/codeq/dlq/groups", { ids: task.id, state }, signal)).value.groups[0],
    Infinity,
  );
  if (found.value === undefined) return null;
  return (
    <a href={to(["dead"], { state, fingerprint: found.value.fingerprint })}>
      All {state === undefined ? "dead letters" : "failed tasks"} of this queue with this error
    </a>
  );
}
