/** What one can do with a schedule, from the lists and from its page. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { shownTenant } from "../access";
import { secondsIn, timeText } from "../format";
import { randomId, read, request } from "../http";
import { memberText } from "../json";
import { go, to } from "../router";
import type { Schedule, Task } from "../types";
import { Button, Choice, tenantFlags, quoted } from "../ui/basics";
import { ActionDialog, Field, openDialog } from "../ui/dialog";
import { cronText } from "../when";
import { PayloadField, PriorityField, QueueField, mistakeIn } from "./queue-actions";

type Name = Pick<Schedule, "command" | "name">;

export const routeOf = ({ command, name }: Name): string =>
  `v1/codeq/schedules/${encodeURIComponent(command)}/${encodeURIComponent(name)}`;

const commandOf = (action: string, { command, name }: Name): string =>
  `codeq schedule ${action} ${quoted(command)} ${quoted(name)}`;

/** Opens the dialog for pausing, or for ending the pause. `then` runs after the change. */
export function pauseOrResumeSchedule(schedule: Schedule, then: () => void): void {
  const action = schedule.paused ? "resume" : "pause";
  openDialog(() => (
    <ActionDialog
      title={`${schedule.paused ? "Resume" : "Pause"} ${schedule.name}`}
      action={schedule.paused ? "Resume" : "Pause"}
      command={`${commandOf(action, schedule)}${tenantFlags()}`}
      act={async () => {
        await request<Schedule>("POST", `${routeOf(schedule)}/${action}`, { body: {} });
        then();
        return `${schedule.name} is ${schedule.paused ? "active again" : "paused"}`;
      }}
    >
      <p>
        {schedule.paused
          ? "It continues with its next run. The runs of the pause are not made up for."
          : "It creates no tasks until you resume it, and does not make up for them later."}
      </p>
    </ActionDialog>
  ));
}

export function runSchedule(schedule: Schedule): void {
  openDialog(() => <Run schedule={schedule} />);
}

function Run({ schedule }: { schedule: Schedule }): JSX.Element {
  // A repeated click creates one task.
  const [idempotencyKey] = useState(() => `dashboard-${randomId()}`);
  return (
    <ActionDialog
      title={`Run ${schedule.name} now`}
      action="Create a task"
      command={`${commandOf("run", schedule)}${tenantFlags()}`}
      act={async () => {
        const { value } = await request<Task>("POST", `${routeOf(schedule)}/run`, { body: {}, idempotencyKey });
        go(to(["tasks", value.id]));
        return `Created a task in ${schedule.command}`;
      }}
    >
      <p>This creates a task in {schedule.command}. The next runs stay as they are.</p>
    </ActionDialog>
  );
}

/** Warns that the owner of a declared schedule undoes `what` the dialog does, and offers a pause, which lasts. */
function OwnerWarning({ schedule, what, then }: { schedule: Schedule; what: string; then: () => void }): JSX.Element {
  return (
    <div class="notice warn stacked">
      <p>
        The program {schedule.owner} declares this schedule, and undoes the {what} within a minute while it runs. Change
        its code
        {schedule.paused ? "." : ", or pause the schedule."}
      </p>
      {!schedule.paused && (
        <Button icon="pause" onClick={() => pauseOrResumeSchedule(schedule, then)}>
          Pause instead
        </Button>
      )}
    </div>
  );
}

/** Opens the dialog for deleting. `then` runs if the user pauses the schedule instead. */
export function deleteSchedule(schedule: Schedule, then: () => void): void {
  openDialog(() => (
    <ActionDialog
      title={`Delete ${schedule.name}`}
      action="Delete"
      isDangerous
      command={`${commandOf("delete", schedule)}${tenantFlags()}`}
      act={async () => {
        await request("DELETE", routeOf(schedule), { query: { tenant: shownTenant() } });
        go("schedules");
        return `${schedule.name} is deleted`;
      }}
    >
      {schedule.owner === undefined ? (
        <p>It creates no more tasks in {schedule.command}. The tasks that it has created stay.</p>
      ) : (
        <OwnerWarning schedule={schedule} what="deletion" then={then} />
      )}
    </ActionDialog>
  ));
}

/** Opens the form for a new schedule of a queue. */
export function createSchedule(command: string): void {
  openDialog(() => <Edit command={command} />);
}

/** Opens the form that changes the current version of a schedule. */
export async function editSchedule(name: Name, then: () => void): Promise<void> {
  const { value, text } = await read<Schedule>(routeOf(name));
  openDialog(() => (
    <Edit command={name.command} schedule={value} task={memberText(text, "task") ?? "{}"} then={then} />
  ));
}

const KINDS = [
  { value: "cron", text: "Cron expression" },
  { value: "interval", text: "Interval" },
] as const;

const MISSED = [
  { value: "once", text: "The latest" },
  { value: "all", text: "All" },
  { value: "skip", text: "None" },
] as const;

const OVERLAP = [
  { value: "allow", text: "Run" },
  { value: "skip", text: "Skip the run" },
] as const;

const STARTS = [
  { value: "task", text: "A task" },
  { value: "batch", text: "A batch" },
] as const;

const ZONES = ["UTC", ...Intl.supportedValuesOf("timeZone").filter((zone) => zone !== "UTC")];

/** Members of the task that the form has fields for. */
const KNOWN = ["payload", "priority", "maxAttempts"];

interface EditProps {
  command: string;
  /** Absent: a new one. */
  schedule?: Schedule;
  /** The text of its member `task`. */
  task?: string;
  then?: () => void;
}

function Edit({ schedule, task = "{}", then, ...rest }: EditProps): JSX.Element {
  const [command, setCommand] = useState(rest.command);
  const [name, setName] = useState(schedule?.name ?? "");
  const [kind, setKind] = useState<"cron" | "interval">(schedule?.intervalSeconds === undefined ? "cron" : "interval");
  const [cron, setCron] = useState(schedule?.cron ?? "");
  const [every, setEvery] = useState(schedule?.intervalSeconds === undefined ? "" : timeText(schedule.intervalSeconds));
  const [timeZone, setTimeZone] = useState(schedule?.timeZone ?? "UTC");
  const [missed, setMissed] = useState(schedule?.missed ?? "once");
  const [overlap, setOverlap] = useState<"allow" | "skip">(schedule?.overlap ?? "allow");
  const [starts, setStarts] = useState<"task" | "batch">(schedule?.batch === true ? "batch" : "task");
  const [startAt, setStartAt] = useState(schedule?.startAt ?? "");
  const [endAt, setEndAt] = useState(schedule?.endAt ?? "");
  const [payload, setPayload] = useState(memberText(task, "payload") ?? "{}");
  const [priority, setPriority] = useState(String(Number(schedule?.task.priority ?? 0)));
  const maxAttempts = schedule?.task.maxAttempts;
  const [attempts, setAttempts] = useState(typeof maxAttempts === "number" ? String(maxAttempts) : "");
  const others = Object.keys(schedule?.task ?? {}).filter((member) => !KNOWN.includes(member));
  const seconds = secondsIn(every);
  const why =
    command === ""
      ? "Name a queue first"
      : name === ""
        ? "Name the schedule first"
        : kind === "cron" && cron.trim() === ""
          ? "Write a cron expression first"
          : kind === "interval" && !(seconds > 0)
            ? "Write an interval such as 30s, 15m, 12h or 1d"
            : mistakeIn(payload) === undefined
              ? undefined
              : "The payload is not valid JSON";
  const flags = [
    kind === "cron" ? ` --cron ${quoted(cron.trim())}` : ` --every ${every}`,
    timeZone === "UTC" ? "" : ` --time-zone ${quoted(timeZone)}`,
    missed === "once" ? "" : ` --missed ${missed}`,
    overlap === "allow" ? "" : " --overlap skip",
    starts === "batch" ? " --batch" : "",
    startAt === "" ? "" : ` --start-at ${quoted(startAt)}`,
    endAt === "" ? "" : ` --end-at ${quoted(endAt)}`,
    Number(priority) === 0 ? "" : ` --priority ${priority}`,
    attempts === "" ? "" : ` --max-attempts ${attempts}`,
  ].join("");
  return (
    <ActionDialog
      title={schedule === undefined ? "New schedule" : `Edit ${schedule.name}`}
      action={schedule === undefined ? "Create" : "Save"}
      why={why}
      reopen={schedule && then && (() => editSchedule(schedule, then))}
      // The dialog does not translate the other members into flags.
      command={
        others.length > 0
          ? undefined
          : `${commandOf("set", { command, name })} ${quoted(payload)}${flags}${tenantFlags()}`
      }
      act={async () => {
        // Payload and other members go out as they were written: large numbers keep their digits.
        const members = [
          `"payload":${payload}`,
          ...(Number(priority) === 0 ? [] : [`"priority":${Number(priority)}`]),
          ...(attempts === "" ? [] : [`"maxAttempts":${Number(attempts)}`]),
          ...others.map((member) => `${JSON.stringify(member)}:${memberText(task, member) ?? "null"}`),
        ];
        const rule = kind === "cron" ? { cron: cron.trim() } : { intervalSeconds: seconds };
        const batch = starts === "batch" ? true : "";
        const set = Object.entries({ overlap: overlap === "skip" ? overlap : "", batch, startAt, endAt });
        const fields = { ...rule, timeZone, missed, ...Object.fromEntries(set.filter(([, value]) => value !== "")) };
        const body = `{"task":{${members.join()}},${JSON.stringify(fields).slice(1)}`;
        await request<Schedule>("PUT", routeOf({ command, name }), { body, version: schedule?.version ?? 0 });
        if (then === undefined) go(to(["schedules", command, name]));
        else then();
        return `${name} creates tasks in ${command}`;
      }}
    >
      {schedule?.owner !== undefined && <OwnerWarning schedule={schedule} what="change" then={() => then?.()} />}
      {schedule === undefined && (
        <div class="pair">
          <QueueField value={command} onInput={setCommand} />
          <Field label="Name" name="name" value={name} onInput={setName} placeholder="nightly" required />
        </div>
      )}
      <div class="field">
        <span>Runs</span>
        <Choice label="Kind of times" value={kind} options={KINDS} onChange={setKind} />
      </div>
      {kind === "cron" ? (
        <div class="pair">
          <Field
            label="Cron expression"
            name="cron"
            value={cron}
            onInput={setCron}
            placeholder="30 2 * * 1-5"
            hint={cronText(cron) ?? "Minute, hour, day of the month, month, day of the week"}
          />
          <Field label="Time zone" name="timeZone" value={timeZone} onInput={setTimeZone} list="zones" />
          <datalist id="zones">
            {ZONES.map((zone) => (
              <option key={zone} value={zone} />
            ))}
          </datalist>
        </div>
      ) : (
        <Field
          label="Time between two runs"
          name="intervalSeconds"
          value={every}
          onInput={setEvery}
          placeholder="15m"
          hint="A new interval counts from the start. Without one, it counts from 1970 in UTC: 15m runs at each quarter of an hour"
        />
      )}
      <div class="field">
        <span>Missed runs to make up for after an outage</span>
        <Choice label="Missed runs" value={missed} options={MISSED} onChange={setMissed} />
      </div>
      <div class="field">
        <span>Each run starts</span>
        <Choice label="What a run starts" value={starts} options={STARTS} onChange={setStarts} />
      </div>
      <div class="field">
        <span>While the {starts} of the last run has not ended</span>
        <Choice label="Overlap" value={overlap} options={OVERLAP} onChange={setOverlap} />
      </div>
      <div class="pair">
        <Field
          label="Start"
          name="startAt"
          value={startAt}
          onInput={setStartAt}
          placeholder="None"
          hint="As in 2030-01-31T08:00:00Z"
        />
        <Field label="End" name="endAt" value={endAt} onInput={setEndAt} placeholder="Never" />
      </div>
      <PayloadField name="task.payload" value={payload} onInput={setPayload} rows={5} />
      <div class="pair">
        <PriorityField name="task.priority" value={priority} onInput={setPriority} />
        <Field
          label="Attempts"
          name="task.maxAttempts"
          type="number"
          min={1}
          value={attempts}
          onInput={setAttempts}
          placeholder="Default"
        />
      </div>
    </ActionDialog>
  );
}
