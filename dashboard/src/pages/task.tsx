/** One task: where it stands, what happens next, and everything that has happened. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { attemptsOf, type Attempt, periodOfError } from "../attempts";
import { isOfProgram } from "../failure";
import { backoffText, clock, duration, exact, plural, referenceIn, timeText } from "../format";
import { type Answer, problemOf, read, readPages, urlOf } from "../http";
import { memberText } from "../json";
import { type Period, actorText, errorText, periodsOf, waitingText, wordsOf } from "../life";
import { now, subscribe } from "../live";
import { zone } from "../preferences";
import { isPresent, processesOf } from "../processes";
import { go, to } from "../router";
import { useResource } from "../resource";
import { optionFlags, optionsOf } from "../task-options";
import { plain } from "../text";
import type { Artifact, History, HistoryEntry, Queue, Task, TaskAndResult, TaskLogs, Workers } from "../types";
import {
  Button,
  Command,
  CommandPanel,
  Fact,
  Facts,
  Failed,
  Labels,
  Loading,
  Missing,
  Panel,
  StateBadge,
  Time,
  copy,
  tenantFlags,
  quoted,
} from "../ui/basics";
import { Icon, type IconName } from "../ui/icons";
import { JsonText } from "../ui/json";
import { Actions } from "./task-actions";
import { Artifacts } from "./task-artifacts";
import { Attempts } from "./task-attempts";
import { TaskBatch } from "./task-batch";
import { ErrorPanel, ErrorQuote, SameError } from "./task-error";

interface Loaded {
  task: Task;
  /** Absent if the token does not show it. */
  payload: string | undefined;
  result: Result | undefined;
  savedState: string | undefined;
  history: HistoryEntry[];
  logs: TaskLogs | undefined;
}

interface Result {
  text: string | undefined;
  artifacts: readonly Artifact[];
}

const HISTORY_PAGE = 500;
/** The stream announces changes of the state, but neither log lines, progress, nor the start of a waiting task. */
const RUNNING_EVERY_MS = 2000;

async function load(id: string, signal: AbortSignal): Promise<Loaded> {
  const answer = await read<Task>(`v1/codeq/tasks/${encodeURIComponent(id)}`, {}, signal);
  const task = answer.value;
  const path = `v1/codeq/tasks/${task.id}`;
  const isShown = task.redacted !== true;
  const hasResult = task.state === "COMPLETED" || task.resultKey !== undefined;
  const [result, logs] = await Promise.all([
    isShown && hasResult ? resultOf(path, signal) : undefined,
    isShown && task.hasLogs === true ? read<TaskLogs>(`${path}/logs`, {}, signal) : undefined,
  ]);
  // Read last, the history has the attempt of every log.
  const history =
    task.state === "WAITING" ? [] : await readPages<History>(`${path}/history`, { limit: HISTORY_PAGE }, signal);
  return {
    task,
    payload: isShown ? memberText(answer.text, "payload") : undefined,
    result,
    savedState: memberText(answer.text, "savedState"),
    history: history.flatMap((page) => page.entries),
    logs: logs?.value,
  };
}

async function resultOf(path: string, signal: AbortSignal): Promise<Result | undefined> {
  let answer: Answer<TaskAndResult>;
  try {
    answer = await read<TaskAndResult>(`${path}/result`, {}, signal);
  } catch (error) {
    if (problemOf(error).code === "result_not_found") return undefined;
    throw error;
  }
  const text = memberText(memberText(answer.text, "result") ?? "{}", "result");
  return { text, artifacts: answer.value.result.artifacts ?? [] };
}

export function TaskDetail({ id }: { id: string }): JSX.Element {
  const [isRunning, setRunning] = useState(false);
  const batchId = referenceIn(id)?.batchId;
  const isReference = batchId !== undefined;
  const found = useResource(id, (signal) => load(id, signal), isRunning || isReference ? RUNNING_EVERY_MS : undefined);
  const state = found.value?.task.state;
  useEffect(() => setRunning(state === "LEASED"), [state]);
  const { reload } = found;
  useEffect(() => (isReference ? undefined : subscribe("task", reload, { task: id })), [id, isReference, reload]);
  const startedAs = isReference && state !== "WAITING" ? found.value?.task.id : undefined;
  useEffect(() => {
    if (startedAs !== undefined) go(to(["tasks", startedAs]), "replace");
  }, [startedAs]);
  if (isReference && found.problem?.code === "task_not_found") {
    return (
      <Missing what="task" id={id}>
        It may have been skipped or cancelled before its start. See <a href={to(["batches", batchId])}>its batch</a>.
      </Missing>
    );
  }
  if (found.value === undefined) {
    if (found.problem?.code === "task_not_found") {
      return (
        <Missing what="task" id={id}>
          It may belong to another tenant, or it was purged, or deleted after its retention time. Completed tasks are
          kept for a day by default.
        </Missing>
      );
    }
    return (
      <>
        <div class="title">
          <h1 tabIndex={-1}>Task</h1>
        </div>
        {found.problem === undefined ? <Loading /> : <Failed problem={found.problem} retry={reload} />}
      </>
    );
  }
  const { task, payload, result, savedState, history, logs } = found.value;
  const periods = periodsOf(history);
  const attempts = attemptsOf(task, periods, logs?.logs ?? []);
  return (
    <>
      <div class="title">
        <div class="heading">
          <span>
            <a href="tasks">Tasks</a> / <a href={to(["queues", task.command])}>{task.command}</a>
          </span>
          <h1 tabIndex={-1}>
            {task.command} <StateBadge task={task} />
          </h1>
        </div>
        <Actions task={task} payload={payload} reload={reload} />
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={reload} />}
      <section class="panel story" aria-label="State">
        <p>
          <Story task={task} last={attempts[0]} />
        </p>
        <Life periods={periods} />
      </section>
      {task.redacted === true && (
        <p class="notice">
          <Icon name="shield" />
          Your token does not show payloads, results, errors, saved state, logs or artifacts.
        </p>
      )}
      {periodOfError(task, periods) === undefined && <ErrorPanel task={task} />}
      <Attempts task={task} attempts={attempts} omittedLogs={logs?.omittedLogs ?? 0} />
      <div class="columns">
        <div>
          <Panel title="Payload">
            <div class="body">
              {payload === undefined ? <p class="none">Hidden</p> : <JsonText text={payload} label="Payload" />}
            </div>
          </Panel>
          {result?.text !== undefined && (
            <Panel title="Result">
              <div class="body">
                <JsonText text={result.text} label="Result" />
              </div>
            </Panel>
          )}
          <Artifacts id={task.id} artifacts={result?.artifacts ?? []} />
          {savedState !== undefined && (
            <Panel title="Saved state" aside={<span class="fine">The next attempt receives it</span>}>
              <div class="body">
                <JsonText text={savedState} label="Saved state" />
              </div>
            </Panel>
          )}
          <Commands task={task} payload={payload} />
        </div>
        <div>
          {task.batchId !== undefined && <TaskBatch task={task} id={task.batchId} />}
          <Panel title="Details">
            <div class="body">
              <Details task={task} history={history} />
            </div>
          </Panel>
          {state !== "WAITING" && <Events entries={history} id={task.id} />}
        </div>
      </div>
    </>
  );
}

/** Where the task stands, and what happens next. */
function Story({ task, last }: { task: Task; last: Attempt | undefined }): JSX.Element {
  const attempts = task.attempts ?? 0;
  const where = last?.instance !== undefined && (
    <>
      {" "}
      on <b class="long">{last.instance}</b>
    </>
  );
  switch (task.state) {
    case "WAITING":
      return <>Waits {waitingText(task.waiting)}. It gets an id when it enters its queue.</>;
    case "READY":
      return (
        <>
          Waits for a worker.{" "}
          {attempts > 0
            ? `${plural(attempts, "attempt")} failed or returned it.`
            : last === undefined
              ? "It has not been tried yet."
              : "Its attempts count from zero again."}{" "}
          <Wait command={task.command} />
          {task.orderingKey !== undefined && " Earlier tasks with its ordering key come first."}
        </>
      );
    case "DELAYED":
      return task.lastError === undefined ? (
        <>
          Becomes ready <Time at={task.runAt} reachable />.
        </>
      ) : (
        <>
          Attempt {attempts} of {task.maxAttempts} failed{where}
          <ErrorQuote message={task.lastError} />. The next one starts <Time at={task.runAt} reachable /> or later.
        </>
      );
    case "LEASED":
      return (
        <>
          The worker <b>{task.workerId}</b> runs attempt {attempts} of {task.maxAttempts}
          {where}. Without a sign of life, another worker gets the task <Time at={task.leaseUntil} reachable />.
          {task.progress !== undefined &&
            ` It is ${task.progress} % done${task.progressText === undefined ? "" : `: ${task.progressText}`}.`}
          {task.cancelRequested === true && " Its cancellation was requested."}
        </>
      );
    case "COMPLETED":
      return (
        <>
          {last?.worker === undefined ? (
            "A worker"
          ) : (
            <>
              The worker <b>{last.worker}</b>
            </>
          )}{" "}
          completed it <Time at={task.finishedAt} reachable />
          {where}.
          {last?.to !== undefined &&
            ` ${attempts > 1 ? `Attempt ${attempts}` : "It"} took ${duration(last.to - last.from)}.`}
        </>
      );
    case "FAILED":
      return (
        <>
          Its worker ended it without a retry <Time at={task.finishedAt} reachable />
          {where}
          <ErrorQuote message={task.error} />. Redrive it to run it again. <SameError task={task} />
        </>
      );
    case "DEAD":
      return (
        <>
          {attempts === 0
            ? "It became a dead letter"
            : attempts === 1
              ? "Its only attempt failed"
              : `All ${attempts} attempts failed, the last one`}{" "}
          <Time at={task.finishedAt} reachable />
          {where}
          <ErrorQuote message={task.error} />. Redrive it to run it again. <SameError task={task} />
        </>
      );
    case "CANCELLED":
      return (
        <>
          Cancelled <Time at={task.finishedAt} reachable />
          {task.error !== undefined && !["", "CANCELLED"].includes(task.error) && <>: {errorText(task.error)}</>}.
        </>
      );
  }
}

const WAIT_EVERY_MS = 5000;

/** Why a ready task waits: its queue is paused, has no workers, or has other work. */
function Wait({ command }: { command: string }): JSX.Element | null {
  const found = useResource(
    command,
    async (signal) => {
      const [queue, workers] = await Promise.all([
        read<Queue>(`v1/codeq/queues/${encodeURIComponent(command)}`, {}, signal),
        readPages<Workers>("v1/codeq/workers", { command }, signal),
      ]);
      return { queue: queue.value, processes: processesOf(workers.flatMap((page) => page.workers)) };
    },
    WAIT_EVERY_MS,
  );
  if (found.value === undefined) return null;
  const { queue, processes } = found.value;
  const present = processes.filter((process) => isPresent(process, now.value)).length;
  if (queue.paused) return <b>The queue is paused.</b>;
  if (present === 0) {
    return <b>No worker has asked for tasks of this queue in the last {processes.length === 0 ? "hour" : "minute"}.</b>;
  }
  return (
    <>
      {plural(queue.ready, "task is", "tasks are")} ready for {plural(present, "worker process", "worker processes")}.
    </>
  );
}

/** The periods as a strip. Widths grow with the logarithm of the time, so that 20 ms stay visible beside an hour. */
function Life({ periods }: { periods: readonly Period[] }): JSX.Element | null {
  const lasting = periods.filter((period) => ["DELAYED", "READY", "LEASED"].includes(period.state));
  if (lasting.length === 0) return null;
  return (
    <ol class="life" aria-label="Time in each state, not to scale">
      {lasting.map((period) => {
        const took = (period.to ?? now.value) - period.from;
        const tone =
          period.state === "LEASED"
            ? period.end === undefined
              ? "leased"
              : period.end === "completed"
                ? "completed"
                : period.end === "released"
                  ? "delayed"
                  : "dead"
            : period.state.toLowerCase();
        const name =
          period.state === "LEASED"
            ? `Attempt ${period.attempt ?? ""}`
            : period.state === "READY"
              ? "Ready"
              : "Delayed";
        return (
          <li
            key={period.from}
            class={`badge ${tone}`}
            style={{ flexGrow: Math.log10(Math.max(took, 1)) + 1 }}
            data-tip={plain(
              [period.instance ?? period.worker, period.reason].filter((part) => part !== undefined).join(": "),
            )}
          >
            <span>{name}:</span> <b>{duration(took)}</b>
          </li>
        );
      })}
    </ol>
  );
}

function Details({ task, history }: { task: Task; history: readonly HistoryEntry[] }): JSX.Element {
  const shard = history.find((entry) => entry.position !== undefined)?.position?.split(":")[0];
  return (
    <Facts>
      <Fact name={task.state === "WAITING" ? "Reference" : "Task id"}>
        <code class="long">{task.id}</code>
        <span class="small">
          <Button kind="quiet" icon="copy" label="Copy the id" onClick={() => copy(task.id)} />
        </span>
      </Fact>
      <Fact name="Priority">{task.priority ?? 0}</Fact>
      <Fact name="Attempts">
        {task.attempts ?? 0}
        {task.maxAttempts > 0 && ` of ${task.maxAttempts}`}
      </Fact>
      <Fact name="Created">
        <Time at={task.createdAt} reachable />
      </Fact>
      {task.idempotencyKey !== undefined && (
        <Fact name="Idempotency key">
          <code class="long">{task.idempotencyKey}</code>
        </Fact>
      )}
      <Options task={task} />
      {shard !== undefined && <Fact name="Shard">{shard}</Fact>}
    </Facts>
  );
}

/** What few tasks have. */
function Options({ task }: { task: Task }): JSX.Element {
  const { command, labels, retry: own, scheduleId, scheduledFor, progress } = task;
  const keys = [
    { name: "Ordering key", value: task.orderingKey, tip: "Tasks with the same key run one after the other" },
    { name: "Fairness key", value: task.fairnessKey, tip: "The keys of a queue take turns" },
    { name: "Webhook", value: task.webhook, tip: "Receives the result" },
    { name: "Trace", value: task.traceParent?.split("-")[1], tip: "Id of the trace that its creation belongs to" },
  ];
  const retries = [
    own?.policy == null ? undefined : backoffText(own.policy),
    own?.baseSeconds == null ? undefined : `from ${timeText(own.baseSeconds)}`,
    own?.maxSeconds == null ? undefined : `to ${timeText(own.maxSeconds)}`,
  ];
  return (
    <>
      {progress !== undefined && task.state !== "LEASED" && (
        <Fact name="Last progress">
          {progress} % <small>{task.progressText}</small>
          <progress max={100} value={progress} aria-label="Progress" />
        </Fact>
      )}
      {labels !== undefined && <Labels labels={labels} page="tasks" />}
      {scheduleId !== undefined && (
        <Fact name="Schedule">
          <a href={to(["schedules", command, scheduleId])}>{scheduleId}</a>{" "}
          <small>{scheduledFor === undefined ? "on request" : <Time at={scheduledFor} reachable />}</small>
        </Fact>
      )}
      {task.expiresAt !== undefined && (
        <Fact name="Expires" tip="From then on, no worker gets the task">
          <Time at={task.expiresAt} reachable />
        </Fact>
      )}
      {task.attemptTimeoutSeconds !== undefined && (
        <Fact name="Longest attempt">{timeText(task.attemptTimeoutSeconds)}</Fact>
      )}
      {own !== undefined && <Fact name="Retries">{retries.filter((part) => part !== undefined).join(", ")}</Fact>}
      {keys.map(
        ({ name, value, tip }) =>
          value !== undefined && (
            <Fact key={name} name={name} tip={tip}>
              <code class="long">{value}</code>
            </Fact>
          ),
      )}
    </>
  );
}

const ICONS: Record<string, { icon: IconName; tone: string }> = {
  created: { icon: "plus", tone: "delayed" },
  ready: { icon: "ready", tone: "ready" },
  claimed: { icon: "leased", tone: "leased" },
  extended: { icon: "clock", tone: "leased" },
  released: { icon: "retry", tone: "delayed" },
  retry: { icon: "retry", tone: "retrying" },
  expired: { icon: "clock", tone: "retrying" },
  completed: { icon: "completed", tone: "completed" },
  failed: { icon: "failed", tone: "dead" },
  dead: { icon: "dead", tone: "dead" },
  redriven: { icon: "retry", tone: "ready" },
};

function Events({ entries, id }: { entries: readonly HistoryEntry[]; id: string }): JSX.Element {
  const first = Date.parse(entries[0]?.at ?? "");
  return (
    <Panel
      title="History"
      aside={
        <span class="fine">
          {plural(entries.length, "event")},{" "}
          <a
            href={urlOf(`v1/codeq/tasks/${id}/history`, { consistency: "stale", limit: HISTORY_PAGE })}
            target="_blank"
          >
            {entries.length > HISTORY_PAGE ? `the first ${HISTORY_PAGE} as JSON` : "as JSON"}
          </a>
        </span>
      }
    >
      <ol class="events body">
        {entries.map((entry, row) => {
          const { icon, tone } = ICONS[entry.type] ?? { icon: "info", tone: "delayed" };
          const at = entry.at === undefined ? undefined : Date.parse(entry.at);
          // The attempts show what has several lines, and the output of a program.
          const isInAttempt = entry.reason?.includes("\n") === true || isOfProgram(entry.errorType);
          const reason = entry.from === "LEASED" && isInAttempt ? entry.errorType : entry.reason;
          return (
            <li key={`${entry.position ?? ""}${entry.type}${row}`}>
              <span class={`tone-${tone}`}>
                <Icon name={icon} />
              </span>
              <div>
                <b>{wordsOf(entry)}</b>
                <span class="long">{actorText(entry)}</span>
                {entry.delayMs !== undefined && entry.delayMs > 0 && <>, next in {duration(entry.delayMs)}</>}
                {reason !== undefined && <p class="reason">{errorText(reason)}</p>}
              </div>
              {at !== undefined && (
                <time
                  dateTime={entry.at}
                  tabIndex={0}
                  data-tip={`${exact(at, "local")} local\n${exact(at, "utc")} UTC\nposition ${entry.position ?? "unknown"}`}
                >
                  {row === 0 ? clock(at, zone()) : `+${duration(at - first)}`}
                </time>
              )}
            </li>
          );
        })}
      </ol>
    </Panel>
  );
}

function Commands({ task, payload }: { task: Task; payload: string | undefined }): JSX.Element {
  const priority = (task.priority ?? 0) === 0 ? "" : ` --priority ${task.priority ?? 0}`;
  const attempts = task.maxAttempts === 0 ? "" : ` --max-attempts ${task.maxAttempts}`;
  const flags = `${priority}${attempts}${optionFlags(optionsOf(task))}`;
  return (
    <CommandPanel>
      <Command
        label="Show this task with codeq"
        text={`codeq task ${task.state === "WAITING" ? "get" : "history"} ${task.id}${tenantFlags()}`}
      />
      {task.hasLogs === true && payload !== undefined && (
        <Command label="Show its logs with codeq" text={`codeq task logs ${task.id}${tenantFlags()}`} />
      )}
      <Command
        label="Show this task with curl"
        text={`curl -H "authorization: Bearer $CODEQ_TOKEN" ${quoted(urlOf(`v1/codeq/tasks/${task.id}`))}`}
      />
      {payload !== undefined && (
        <Command
          label="Create such a task"
          text={`codeq task create ${quoted(task.command)} ${quoted(payload)}${flags}${tenantFlags()}`}
        />
      )}
    </CommandPanel>
  );
}
