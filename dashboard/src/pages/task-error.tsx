/** The error of a task or of one of its attempts: type, message and stack trace. */
import type { JSX } from "preact";

import { type Period, errorText } from "../life";
import type { Task } from "../types";
import { Button, Panel, copy } from "../ui/basics";

/** The longest message that a sentence quotes. */
const QUOTED_MAX = 200;

const isShort = (message: string): boolean => message.length <= QUOTED_MAX && !message.includes("\n");

/** Continues a sentence with the message. `ErrorPanel` shows those that do not fit. */
export function ErrorQuote({ message = "" }: { message: string | undefined }): JSX.Element | null {
  if (message === "" || !isShort(message)) return null;
  return (
    <>
      : <q>{errorText(message)}</q>
    </>
  );
}

export function ErrorPanel({ task }: { task: Task }): JSX.Element | null {
  const { errorType, errorStack } = task;
  const message = task.error ?? task.lastError ?? "";
  if (errorType === undefined && errorStack === undefined && isShort(message)) return null;
  const whole = [errorType, message, errorStack].filter((part) => part !== undefined && part !== "").join("\n");
  return (
    <Panel
      title={task.error === undefined ? "Last error" : "Error"}
      aside={<Button kind="quiet" icon="copy" label="Copy the error" onClick={() => copy(whole)} />}
    >
      <div class="body failure">
        {errorType !== undefined && <code class="error-type">{errorType}</code>}
        {message.includes("\n") ? <Trace text={message} label="Message" /> : message !== "" && <p>{message}</p>}
        {errorStack !== undefined && <Trace text={errorStack} label="Stack trace" />}
      </div>
    </Panel>
  );
}

/** The stack trace of an attempt, as a row of its own, because a cell is too narrow. */
export function StackRow({ attempt, columns }: { attempt: Period; columns: number }): JSX.Element | null {
  if (attempt.errorStack === undefined) return null;
  return (
    <tr class="stack-row">
      <td colSpan={columns}>
        <details>
          <summary>Stack trace</summary>
          <Trace text={attempt.errorStack} label={`Stack trace of attempt ${attempt.attempt ?? ""}`} />
        </details>
      </td>
    </tr>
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
