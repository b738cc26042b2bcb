/**
 * Operations on many tasks. The dialog first counts what matches, waits a moment in which one can change one's mind, and then shows the
 * progress. The count is an upper bound: the operation names its dry run. The server does the work: closing the dialog or the page does not stop it.
 */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { shownTenant } from "../access";
import { FILTERS } from "../filters";
import { count, limitText, perSecond, plural, statesText } from "../format";
import { type Problem, problemOf, read, request } from "../http";
import type { Operation } from "../types";
import { Button, Failed, tenantFlags, quoted } from "./basics";
import { ClearSteps, Confirm, Dialog, Field, Form, closeDialog, openDialog } from "./dialog";
import { Icon } from "./icons";
import { notify } from "./notices";

export interface Bulk {
  title: string;
  /** The error that the tasks have in common. */
  error?: string | undefined;
  /** The button, in the imperative: "Redrive". */
  action: string;
  /** What happened to the tasks: "redriven". */
  done: string;
  path: string;
  body: Record<string, unknown>;
  command: string;
  /** The word to type, for operations that delete. */
  confirm?: string;
  hasReason?: boolean;
  hasAttempts?: boolean;
  /** It gives work to workers, so it has a rate, and a choice for saved steps. */
  runsTasks?: boolean;
}

const RATE = 100;
/** Time in which the operation can be withdrawn before it starts. */
const WAIT_S = 5;
const ASK_MS = 500;

export function openBulk(bulk: Bulk): void {
  openDialog(() => <BulkDialog {...bulk} />);
}

const readOperation = async (id: string): Promise<Operation> =>
  (await read<Operation>(`v1/codeq/operations/${id}`)).value;

/** Follows an operation until it ends. */
function useOperation(id: string | undefined): { operation: Operation | undefined; problem: Problem | undefined } {
  const [operation, setOperation] = useState<Operation | undefined>();
  const [problem, setProblem] = useState<Problem | undefined>();
  useEffect(() => {
    if (id === undefined) return;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isOver = false;
    const ask = async (): Promise<void> => {
      let isRunning = true;
      try {
        const found = await readOperation(id);
        if (isOver) return;
        setOperation(found);
        setProblem(undefined);
        isRunning = found.state === "RUNNING";
      } catch (error) {
        setProblem(problemOf(error));
      }
      if (isRunning && !isOver) timer = setTimeout(() => void ask(), ASK_MS);
    };
    void ask();
    return () => {
      isOver = true;
      clearTimeout(timer);
    };
  }, [id]);
  return { operation, problem };
}

function BulkDialog(bulk: Bulk): JSX.Element {
  const [dryRun, setDryRun] = useState<string | undefined>();
  const [started, setStarted] = useState<string | undefined>();
  const [problem, setProblem] = useState<Problem | undefined>();
  const [countdown, setCountdown] = useState<number | undefined>();
  const [isStarting, setStarting] = useState(false);
  const [typed, setTyped] = useState("");
  const [rate, setRate] = useState(String(RATE));
  const [reason, setReason] = useState("");
  const [keeps, setKeeps] = useState(false);
  const [clears, setClears] = useState(false);

  const send = async (more: object): Promise<string> => {
    const query = { tenant: shownTenant() };
    const answer = await request<Operation>("POST", bulk.path, { query, body: { ...bulk.body, ...more } });
    return answer.value.operationId;
  };
  useEffect(() => {
    send({ dryRun: true }).then(setDryRun, (error: unknown) => setProblem(problemOf(error)));
    // eslint-disable-next-line react-hooks/exhaustive-deps -- Counts once, when the dialog opens.
  }, []);
  const counted = useOperation(dryRun);
  const running = useOperation(started);

  const start = async (): Promise<void> => {
    setCountdown(undefined);
    setProblem(undefined);
    setStarting(true);
    try {
      setStarted(
        await send({
          dryRunId: dryRun,
          ...(bulk.runsTasks === true ? { ratePerSecond: Number(rate) } : {}),
          ...(bulk.confirm === undefined ? {} : { confirm: bulk.confirm }),
          ...(bulk.hasReason === true && reason !== "" ? { reason } : {}),
          ...(bulk.hasAttempts === true && keeps ? { attempts: "keep" } : {}),
          ...(clears ? { savedState: "clear" } : {}),
        }),
      );
    } catch (error) {
      setProblem(problemOf(error));
    }
    setStarting(false);
  };
  useEffect(() => {
    if (countdown === undefined) return;
    const timer = setTimeout(() => (countdown <= 1 ? void start() : setCountdown(countdown - 1)), 1000);
    return () => clearTimeout(timer);
    // eslint-disable-next-line react-hooks/exhaustive-deps -- The countdown alone drives this.
  }, [countdown]);
  const isPending = useRef(false);
  isPending.current = countdown !== undefined;
  useEffect(
    () => () => {
      if (isPending.current) notify("You have withdrawn the operation. No task has changed", "info");
    },
    [],
  );

  if (started !== undefined) {
    return (
      <Dialog title={bulk.title}>
        <div class="fields">
          {counted.operation !== undefined && <p class="long">{scopeText(counted.operation)}</p>}
          {running.operation !== undefined && <Progress operation={running.operation} done={bulk.done} />}
          {running.problem !== undefined && <Failed problem={running.problem} />}
          <footer>
            {running.operation?.state === "RUNNING" && <StopOrResume operation={running.operation} />}
            <Button kind="primary" onClick={closeDialog}>
              {running.operation?.state === "RUNNING" ? "Continue in the background" : "Close"}
            </Button>
          </footer>
        </div>
      </Dialog>
    );
  }

  const total = counted.operation?.state === "SUCCEEDED" ? counted.operation.changed : undefined;
  const barred = counted.operation?.skipped ?? 0;
  const isConfirmed = bulk.confirm === undefined || typed === bulk.confirm;
  const why =
    total === undefined
      ? "Counting the tasks first"
      : total === 0
        ? "There is no task to change"
        : isConfirmed
          ? undefined
          : `Type ${bulk.confirm ?? ""} first`;
  const flags = `${reason === "" ? "" : ` --reason ${quoted(reason)}`}${keeps ? " --attempts keep" : ""}${clears ? " --saved-state clear" : ""}${bulk.runsTasks === true ? ` --rate ${rate}` : ""}`;
  const inBatches = counted.operation?.inBatches;
  const submit = (): void => {
    if (why === undefined && !isStarting) setCountdown(WAIT_S);
  };
  const shown = problem ?? counted.problem;
  const failure = counted.operation?.error;
  const footer =
    countdown === undefined ? (
      <>
        <Button onClick={closeDialog}>Cancel</Button>
        <Button type="submit" kind={bulk.confirm === undefined ? "primary" : "danger"} why={why} isBusy={isStarting}>
          {total === undefined || total === 0 ? bulk.action : `${bulk.action} ${plural(total, "task")}`}
        </Button>
      </>
    ) : (
      <>
        <span role="status">Starts in {countdown} s</span>
        <Button onClick={() => setCountdown(undefined)}>Withdraw</Button>
        <Button kind="primary" onClick={start}>
          Start now
        </Button>
      </>
    );
  return (
    <Dialog title={bulk.title}>
      <Form
        problem={shown}
        remedy={{ again: "Count again", retry: () => openBulk(bulk) }}
        command={`${bulk.command}${flags}${tenantFlags()}`}
        onSubmit={submit}
        footer={footer}
      >
        {counted.operation !== undefined && <p class="long">{scopeText(counted.operation)}</p>}
        {bulk.error !== undefined && <q class="long">{bulk.error}</q>}
        <p class="total" role="status">
          {total === undefined ? (
            shown === undefined &&
            (failure === undefined
              ? `Counting… ${plural(counted.operation?.processed ?? 0, "task")} so far`
              : `The count has failed: ${failure}`)
          ) : (
            <>
              <b>{plural(total + barred, "task")}</b> {total + barred === 1 ? "matches" : "match"}. Newer tasks are not
              affected.
            </>
          )}
        </p>
        {counted.operation !== undefined && <Obstacles operation={counted.operation} />}
        {bulk.confirm !== undefined && inBatches !== undefined && (
          <p class="notice warn">
            {plural(inBatches, "task belongs to a batch", "tasks belong to batches")}. A batch cannot succeed until you
            skip its deleted tasks.
          </p>
        )}
        {bulk.runsTasks === true && (
          <Field
            label="Tasks per second"
            name="ratePerSecond"
            type="number"
            min={1}
            value={rate}
            onInput={setRate}
            required
          />
        )}
        {bulk.hasReason === true && (
          <Field label="Reason" name="reason" value={reason} onInput={setReason} placeholder="Stored with each task" />
        )}
        {bulk.hasAttempts === true && (
          <label class="check">
            <input type="checkbox" checked={keeps} onChange={(event) => setKeeps(event.currentTarget.checked)} />
            Keep the number of attempts, and allow one more
          </label>
        )}
        {bulk.runsTasks === true && <ClearSteps clears={clears} onChange={setClears} />}
        {bulk.confirm !== undefined && <Confirm word={bulk.confirm} typed={typed} onType={setTyped} />}
      </Form>
    </Dialog>
  );
}

/** More values of a condition are only counted. */
const VALUES_MAX = 3;

/** The tenant, the queues and the conditions of an operation, as the server has stored them. */
export function scopeText({ tenantId, commands, request: sent }: Operation): string {
  const { filter, states, ratePerSecond } = (sent ?? {}) as {
    filter?: Record<string, unknown> | null;
    states?: string[] | null;
    ratePerSecond?: number | null;
  };
  const conditions = Object.entries({ state: states ?? [], ...filter }).flatMap(([name, value]) => {
    const values = [value].flat().map(String);
    if (name === "command" || values.length === 0) return [];
    if (name === "state") return `State: ${statesText(values)}`;
    const label = FILTERS.find((one) => one.name === name)?.label ?? name;
    const isCounted = values.length > VALUES_MAX || name === "ids";
    return `${label}: ${isCounted ? `${count(values.length)} selected` : values.join(", ")}`;
  });
  const queues = commands.length > 0 ? `Queue: ${commands.join(", ")}` : filter?.ids === undefined ? "All queues" : [];
  const rate = ratePerSecond == null ? [] : `At most ${perSecond(ratePerSecond)}/s`;
  return [`Tenant: ${tenantId}`, queues, conditions, rate].flat().join(" · ");
}

export function Progress({ operation, done }: { operation: Operation; done: string }): JSX.Element {
  const { processed, changed, skipped, estimatedTotal, state } = operation;
  const total = Math.max(estimatedTotal ?? 0, processed);
  const words = { RUNNING: "Running", STOPPED: "Stopped", SUCCEEDED: "Finished", FAILED: "Failed" }[state];
  return (
    <div class="progress">
      <p role="status">
        <Icon name={state === "SUCCEEDED" ? "completed" : state === "RUNNING" ? "leased" : "warning"} />
        <b>{words}:</b> {plural(changed, "task")} {done}
        {skipped > 0 && `, ${count(skipped)} skipped`}
        {operation.error !== undefined && `. ${operation.error}`}
      </p>
      <progress
        max={total === 0 ? 1 : total}
        value={state === "SUCCEEDED" ? Math.max(total, 1) : processed}
        aria-label="Progress"
      />
      <Obstacles operation={operation} />
    </div>
  );
}

const SKIP_REASONS: Record<string, string> = {
  stateChanged: "the task has changed meanwhile",
  uniqueKey: "another task holds the unique key",
  batch: "the batch is cancelled, or has skipped or replaced the task",
  full: "the queue or the tenant is full",
  payloadTooLarge: "the payload is too large for the queue",
  tooManyQueues: "the deleted queue cannot be created again",
};

/** Why an operation skips tasks, and what it waits for. */
export function Obstacles({
  operation: { skippedBy = {}, heldBy = [], dryRun },
}: {
  operation: Operation;
}): JSX.Element {
  const lines = [
    ...Object.entries(skippedBy).map(
      ([reason, tasks]) =>
        `${count(tasks)} ${dryRun ? "will be skipped" : "skipped"}: ${SKIP_REASONS[reason] ?? reason}.`,
    ),
    ...heldBy.map(({ command, limit }) => `Waits for room in ${command}: ${limitText(limit)}.`),
  ];
  return (
    <>
      {lines.map((line) => (
        <p key={line} class="tone-retrying long">
          {line}
        </p>
      ))}
    </>
  );
}

/** The button for a running or stopped operation. */
export function StopOrResume({ operation, then }: { operation: Operation; then?: () => void }): JSX.Element {
  const action = operation.state === "RUNNING" ? "Stop" : "Resume";
  return (
    <Button
      needs={operation.kind.endsWith(".purge") ? "delete" : "operate"}
      onClick={() =>
        request("POST", `v1/codeq/operations/${operation.operationId}/${action.toLowerCase()}`).finally(then)
      }
    >
      {action}
    </Button>
  );
}
