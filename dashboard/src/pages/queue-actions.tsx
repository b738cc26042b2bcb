/** What one can do with a queue, from the list and from its page. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { queuesNamed } from "../access";
import { plural } from "../format";
import { randomId, read, request } from "../http";
import { memberText } from "../json";
import { useResource } from "../resource";
import { go, to } from "../router";
import { notCopied, optionFlags, optionTexts, optionsOf } from "../task-options";
import { withLetters } from "../text";
import type { Queue, QueuePage, Task } from "../types";
import { Fact, Facts, tenantFlags, quoted } from "../ui/basics";
import { ActionDialog, ClearSteps, Field, openDialog } from "../ui/dialog";

const MINUTE_S = 60;

const route = (name: string, action: string): string => `v1/codeq/queues/${encodeURIComponent(name)}/${action}`;

/** Opens the dialog for pausing, or for ending the pause. `then` runs after the change. */
export function pauseOrResume(name: string, isPaused: boolean, then: () => void): void {
  openDialog(() => (isPaused ? <Resume name={name} then={then} /> : <Pause name={name} then={then} />));
}

function Pause({ name, then }: { name: string; then: () => void }): JSX.Element {
  const [reason, setReason] = useState("");
  const [minutes, setMinutes] = useState("");
  const flags = `${reason === "" ? "" : ` --reason ${quoted(reason)}`}${minutes === "" ? "" : ` --for ${minutes}m`}`;
  return (
    <ActionDialog
      title={`Pause ${name}`}
      action="Pause"
      command={`codeq queue pause ${quoted(name)}${flags}${tenantFlags()}`}
      act={async () => {
        const durationSeconds = minutes === "" ? undefined : Number(minutes) * MINUTE_S;
        await request<Queue>("POST", route(name, "pause"), {
          body: { reason: reason === "" ? undefined : reason, durationSeconds },
        });
        then();
        return `${name} is paused`;
      }}
    >
      <p>Workers receive no more tasks from this queue. Leased tasks continue, and producers can still create tasks.</p>
      <Field label="Reason" name="reason" value={reason} onInput={setReason} placeholder="Shown with the queue" />
      <Field
        label="Resume after (minutes)"
        name="durationSeconds"
        type="number"
        min={1}
        max={43_200}
        value={minutes}
        onInput={setMinutes}
        placeholder="When someone resumes it"
      />
    </ActionDialog>
  );
}

function Resume({ name, then }: { name: string; then: () => void }): JSX.Element {
  return (
    <ActionDialog
      title={`Resume ${name}`}
      action="Resume"
      command={`codeq queue resume ${quoted(name)}${tenantFlags()}`}
      act={async () => {
        await request<Queue>("POST", route(name, "resume"), { body: {} });
        then();
        return `${name} is active again`;
      }}
    >
      <p>Workers receive its tasks again.</p>
    </ActionDialog>
  );
}

/** What the form for a new task starts with. */
export interface Draft {
  command: string;
  payload: string;
  priority: number;
  maxAttempts?: number;
  /** The task that the new one is a copy of. */
  original?: Task;
}

/** Opens the form for a new task. */
export function createTask(draft: Draft): void {
  openDialog(() => <NewTask draft={draft} />);
}

/** Opens the form for a copy of a task. */
export function cloneTask(original: Task, payload: string): void {
  const { command, priority = 0, maxAttempts } = original;
  createTask({ command, payload, priority, maxAttempts, original });
}

const NAMES_MAX = 8;

/** Suggests queues whose names contain `text`, for an input with this `list`. */
export function QueueNames({ id, text }: { id: string; text: string }): JSX.Element {
  const found = useResource(
    text,
    async (signal) =>
      text === ""
        ? []
        : (await read<QueuePage>("v1/codeq/queues", { ...queuesNamed(text), limit: NAMES_MAX }, signal)).value.queues,
    Infinity,
  );
  return (
    <datalist id={id}>
      {[...new Set(found.value?.map((queue) => queue.command))].map((name) => (
        <option key={name} value={name} />
      ))}
    </datalist>
  );
}

/** Names a queue in a dialog. */
export function QueueField({ value, onInput }: { value: string; onInput: (value: string) => void }): JSX.Element {
  return (
    <>
      <Field label="Queue" name="command" value={value} onInput={onInput} list="queue-names" required />
      <QueueNames id="queue-names" text={value} />
    </>
  );
}

/** Returns what is wrong with a JSON text. */
export function mistakeIn(text: string): string | undefined {
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return error instanceof Error ? error.message : "not JSON";
  }
}

interface InputProps {
  value: string;
  onInput: (value: string) => void;
  name?: string;
}

export function PriorityField(props: InputProps): JSX.Element {
  return (
    <Field
      label="Priority"
      name="priority"
      type="number"
      min={0}
      max={9}
      hint="9 is claimed first"
      required
      {...props}
    />
  );
}

export function PayloadField({
  value,
  onInput,
  name = "payload",
  rows = 7,
}: InputProps & { rows?: number }): JSX.Element {
  // An unchanged payload keeps its bytes.
  const [original] = useState(() => ({ value, shown: withLetters(value) }));
  return (
    <Field
      label="Payload (JSON)"
      name={name}
      rows={rows}
      value={value === original.value ? original.shown : value}
      onInput={(typed) => onInput(typed === original.shown ? original.value : typed)}
      hint={plural(new Blob([value]).size, "byte")}
      error={mistakeIn(value)}
    />
  );
}

function NewTask({ draft }: { draft: Draft }): JSX.Element {
  const [command, setCommand] = useState(draft.command);
  const [payload, setPayload] = useState(draft.payload);
  const [priority, setPriority] = useState(String(draft.priority));
  const [delay, setDelay] = useState("");
  const [attempts, setAttempts] = useState(draft.maxAttempts === undefined ? "" : String(draft.maxAttempts));
  const [keepsOptions, setKeepsOptions] = useState(true);
  const options = draft.original !== undefined && keepsOptions ? optionsOf(draft.original) : {};
  // A repeated click, or a request that is sent again, creates one task.
  const [idempotencyKey] = useState(() => `dashboard-${randomId()}`);
  const mistake = mistakeIn(payload);
  const flags = [
    priority === "0" ? "" : ` --priority ${priority}`,
    delay === "" ? "" : ` --delay ${delay}s`,
    attempts === "" ? "" : ` --max-attempts ${attempts}`,
    optionFlags(options),
  ].join("");
  return (
    <ActionDialog
      title="New task"
      action="Create"
      why={command === "" ? "Name a queue first" : mistake === undefined ? undefined : "The payload is not valid JSON"}
      command={`codeq task create ${quoted(command)} ${quoted(payload)}${flags}${tenantFlags()}`}
      act={async () => {
        const rest = JSON.stringify({
          command,
          priority: Number(priority),
          idempotencyKey,
          ...options,
          ...(delay === "" ? {} : { delaySeconds: Number(delay) }),
          ...(attempts === "" ? {} : { maxAttempts: Number(attempts) }),
        });
        // The payload goes out as it was typed: large numbers keep their digits.
        const { value } = await request<Task>("POST", "v1/codeq/tasks", {
          body: `{"payload":${payload},${rest.slice(1)}`,
        });
        go(to(["tasks", value.id]));
        return `Created a task in ${command}`;
      }}
    >
      <QueueField value={command} onInput={setCommand} />
      <PayloadField value={payload} onInput={setPayload} />
      <div class="pair">
        <PriorityField value={priority} onInput={setPriority} />
        <Field
          label="Delay (seconds)"
          name="delaySeconds"
          type="number"
          min={0}
          value={delay}
          onInput={setDelay}
          placeholder="0"
        />
        <Field
          label="Attempts"
          name="maxAttempts"
          type="number"
          min={1}
          value={attempts}
          onInput={setAttempts}
          placeholder="Default"
        />
      </div>
      {draft.original !== undefined && (
        <CopiedOptions original={draft.original} isKept={keepsOptions} onChange={setKeepsOptions} />
      )}
    </ActionDialog>
  );
}

interface CopiedProps {
  original: Task;
  isKept: boolean;
  onChange: (isKept: boolean) => void;
}

/** What a copy takes over from its original without a field of the form, and what it leaves behind. */
function CopiedOptions({ original, isKept, onChange }: CopiedProps): JSX.Element {
  const rows = optionTexts(optionsOf(original));
  const left = notCopied(original);
  return (
    <>
      {rows.length > 0 && (
        <>
          <label class="check">
            <input type="checkbox" checked={isKept} onChange={(event) => onChange(event.currentTarget.checked)} />
            Keep the options of the original
          </label>
          <Facts>
            {rows.map(({ name, value }) => (
              <Fact key={`${name} ${value}`} name={name}>
                <code class="long">{isKept ? value : <del>{value}</del>}</code>
              </Fact>
            ))}
          </Facts>
        </>
      )}
      {left.length > 0 && <p>Not copied: {left.join(", ")}.</p>}
    </>
  );
}

/** The server changes a failed or cancelled task only while it redrives it. */
export const isEditedByRedrive = ({ state }: Task): boolean => state === "FAILED" || state === "CANCELLED";

/** Opens the form that changes the current version of a task. */
export async function editTask(id: string, then: () => void): Promise<void> {
  const { value, text, version } = await read<Task>(`v1/codeq/tasks/${id}`);
  openDialog(() => <EditTask task={value} payload={memberText(text, "payload") ?? ""} version={version} then={then} />);
}

interface EditProps {
  task: Task;
  payload: string;
  version: number | undefined;
  then: () => void;
}

function EditTask({ task, version, then, ...rest }: EditProps): JSX.Element {
  const redrives = isEditedByRedrive(task);
  const [payload, setPayload] = useState(rest.payload);
  const [priority, setPriority] = useState(String(task.priority ?? 0));
  const [delay, setDelay] = useState("");
  const [attempts, setAttempts] = useState(String(task.maxAttempts));
  const waits = task.state !== "DEAD" && !redrives;
  const mistake = mistakeIn(payload);
  const isNew = payload !== rest.payload;
  const [choice, setChoice] = useState<boolean | undefined>();
  const hasSteps = task.savedState !== undefined;
  const clears = choice ?? isNew;
  const savedState = hasSteps && (clears || isNew) ? (clears ? "clear" : "keep") : undefined;
  const changes = {
    savedState,
    ...(priority === String(task.priority ?? 0) ? {} : { priority: Number(priority) }),
    ...(delay === "" ? {} : { delaySeconds: Number(delay) }),
    ...(attempts === String(task.maxAttempts) ? {} : { maxAttempts: Number(attempts) }),
  };
  const flags = [
    isNew ? ` --payload ${quoted(payload)}` : "",
    savedState === undefined ? "" : ` --saved-state ${savedState}`,
    changes.priority === undefined ? "" : ` --priority ${priority}`,
    changes.delaySeconds === undefined ? "" : ` --delay ${delay}s`,
    changes.maxAttempts === undefined ? "" : ` --max-attempts ${attempts}`,
  ].join("");
  return (
    <ActionDialog
      title="Edit this task"
      action={redrives ? "Save and redrive" : "Save"}
      reopen={() => editTask(task.id, then)}
      why={mistake !== undefined ? "The payload is not valid JSON" : flags === "" ? "Nothing has changed" : undefined}
      command={`codeq task ${redrives ? "redrive" : "edit"} ${task.id}${flags}${tenantFlags()}`}
      act={async () => {
        const rest = JSON.stringify(changes).slice(1);
        await request<Task>(redrives ? "POST" : "PATCH", `v1/codeq/tasks/${task.id}${redrives ? "/redrive" : ""}`, {
          version,
          body: isNew ? `{"payload":${payload}${rest === "}" ? "" : ","}${rest}` : changes,
        });
        then();
        return `The task is changed${savedState === "clear" ? ", and its saved steps are cleared" : ""}`;
      }}
    >
      <PayloadField value={payload} onInput={setPayload} />
      {hasSteps && <ClearSteps clears={clears} onChange={setChoice} />}
      {savedState === "keep" && <p class="notice warn">The steps will return the values of the former payload.</p>}
      <div class="pair">
        {waits && (
          <>
            <PriorityField value={priority} onInput={setPriority} />
            <Field
              label="Ready in (seconds)"
              name="delaySeconds"
              type="number"
              min={0}
              value={delay}
              onInput={setDelay}
              placeholder="As it is"
            />
          </>
        )}
        {!redrives && (
          <Field
            label="Attempts"
            name="maxAttempts"
            type="number"
            min={1}
            value={attempts}
            onInput={setAttempts}
            required
          />
        )}
      </div>
    </ActionDialog>
  );
}
