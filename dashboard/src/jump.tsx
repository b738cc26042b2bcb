/** The box that leads to a task, batch, queue or worker, or to a search of payloads. */
import type { JSX } from "preact";
import { useEffect, useId, useState } from "preact/hooks";

import { isAllTenants, permissionFor, queuesNamed, tenantsQuery } from "./access";
import { routeOf, sizeOf } from "./batch";
import { plural, referenceIn, shortId as shortIdOf, shortIdIn } from "./format";
import { read } from "./http";
import { isNamed, nameOf, processesOf } from "./processes";
import { go, to } from "./router";
import type { Batch, BatchPage, QueuePage, Task, TaskPage, Workers } from "./types";
import { StateBadge } from "./ui/basics";
import { Dialog, closeDialog, openDialog } from "./ui/dialog";
import { Icon, type IconName } from "./ui/icons";

interface Target {
  icon: IconName;
  title: string;
  detail: string | JSX.Element;
  address: string;
}

const QUEUES_MAX = 6;
const OTHERS_MAX = 4;
const PAUSE_MS = 150;

const TASK_ID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;
const SHORT_ID = /^[0-9a-f]{4,15}$/;
/** A short id can match one task of each shard. */
const TASKS_MAX = 64;
const WORKERS_READ = 500;
/** `order.id:100015`, but no URL. */
const PAYLOAD_FIELD = /^[^\s:"{]+:(?!\/\/)./;
/** The lengths that `payloadContains` accepts. */
const PAYLOAD_TEXT = /^.{2,200}$/u;
const BATCH_ID = /^bat-[0-9a-f]{32}$/i;

async function find(text: string, signal: AbortSignal): Promise<Target[]> {
  const ask = async <T, R>(
    path: string,
    query: Record<string, string | number>,
    map: (value: T) => R[],
  ): Promise<R[]> => {
    try {
      return map((await read<T>(path, query, signal)).value);
    } catch (error) {
      if (signal.aborted) throw error;
      return [];
    }
  };
  const isId = TASK_ID.test(text);
  const isReference = referenceIn(text) !== undefined;
  const shortId = shortIdIn(text);
  const isAll = isAllTenants();
  const tasks = (page: TaskPage): Target[] =>
    page.tasks.map((task) => ({
      icon: "tasks",
      title: task.id,
      detail: (
        <>
          {isId || isReference ? "" : `short id ${shortIdOf(task.id)}, `}
          {task.command} <StateBadge task={task} />
        </>
      ),
      address: to(["tasks", task.id], { tenant: isAll ? task.tenantId : undefined }),
    }));
  const batches = (batch: Batch): Target[] => [
    {
      icon: "batches",
      title: batch.name ?? batch.batchId,
      detail: `batch of ${plural(sizeOf(batch), "task")}, ${batch.state.toLowerCase()}`,
      address: to(["batches", batch.batchId]),
    },
  ];
  const [byShortId, ...found] = await Promise.all([
    SHORT_ID.test(shortId)
      ? ask<TaskPage, Target>("v1/codeq/tasks", { ...tenantsQuery(), shortId, limit: TASKS_MAX }, tasks)
      : [],
    BATCH_ID.test(text) && !isAll ? ask<Batch, Target>(routeOf(text.toLowerCase()), {}, batches) : [],
    isReference && !isAll ? ask<Task, Target>(`v1/codeq/tasks/${text}`, {}, (task) => tasks({ tasks: [task] })) : [],
    isId
      ? ask<TaskPage, Target>("v1/codeq/tasks", { ...tenantsQuery(), ids: text.toLowerCase(), limit: 1 }, tasks)
      : [],
    ask<QueuePage, Target>("v1/codeq/queues", { ...queuesNamed(text), limit: QUEUES_MAX }, (page) =>
      page.queues.map((queue) => ({
        icon: "queues",
        title: queue.command,
        detail: `${isAll ? `${queue.tenantId}, ` : ""}${plural(queue.ready, "task")} ready`,
        address: to(["queues", queue.command], { tenant: isAll ? queue.tenantId : undefined }),
      })),
    ),
    isAll
      ? []
      : ask<BatchPage, Target>("v1/codeq/batches", { search: text, limit: OTHERS_MAX }, (page) =>
          page.batches.flatMap(batches),
        ),
    isAll
      ? []
      : ask<Workers, Target>("v1/codeq/workers", { limit: WORKERS_READ }, (page) =>
          processesOf(page.workers)
            .filter((process) => isNamed(process, text))
            .slice(0, OTHERS_MAX)
            .map((process) => ({
              icon: "workers",
              title: nameOf(process),
              detail: `worker, runs ${plural(process.tasks, "task")}`,
              address: to(["workers"], { process: nameOf(process) }),
            })),
        ),
  ]);
  const targets = found.flat();
  const isExact = (isId || isReference || BATCH_ID.test(text)) && targets.length > 0;
  if (isExact) return targets;
  // A plain number is more likely a value of a payload than a short id or a name.
  return /^\d+$/.test(text)
    ? [...searchesFor(text), ...targets, ...byShortId]
    : [...byShortId, ...targets, ...searchesFor(text)];
}

/** A search of payloads can take minutes, so it runs on the page of tasks, and only on request. */
function searchesFor(text: string): Target[] {
  if (!permissionFor("viewPayloads").allowed) return [];
  const search = (filter: string, detail: string): Target => ({
    icon: "search",
    title: text,
    detail,
    address: to(["tasks"], { [filter]: text }),
  });
  return [
    ...(PAYLOAD_FIELD.test(text) ? [search("payloadField", "search for this payload field")] : []),
    ...(PAYLOAD_TEXT.test(text) ? [search("payloadContains", "search payloads for this text")] : []),
  ];
}

export function openJump(): void {
  openDialog(() => <Jump />);
}

function open(target: Target | undefined): void {
  if (target === undefined) return;
  closeDialog();
  go(target.address);
}

function Jump(): JSX.Element {
  const [text, setText] = useState("");
  const [found, setFound] = useState<{ text: string; targets: Target[] }>({ text: "", targets: [] });
  const [at, setAt] = useState(0);
  /** The text at which Enter was pressed before its targets arrived. */
  const [entered, setEntered] = useState<string | undefined>();
  const id = useId();
  const wanted = text.trim();

  useEffect(() => {
    if (wanted === "") return;
    const controller = new AbortController();
    const timer = setTimeout(() => {
      find(wanted, controller.signal).then(
        (targets) => {
          setFound({ text: wanted, targets });
          setAt(0);
        },
        () => undefined,
      );
    }, PAUSE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [wanted]);

  const targets = wanted === "" ? [] : found.targets;
  useEffect(() => {
    if (entered === found.text) open(found.targets[0]);
  }, [entered, found]);
  const press = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step !== undefined && targets.length > 0) {
      event.preventDefault();
      setAt((at + step + targets.length) % targets.length);
    } else if (event.key === "Enter") {
      event.preventDefault();
      // The list may still belong to the text before.
      if (found.text === wanted) open(targets[at]);
      else setEntered(wanted);
    }
  };

  return (
    <Dialog title="Find">
      <div class="jump-box">
        <Icon name="search" />
        <input
          type="text"
          role="combobox"
          aria-label="Id, payload, queue or worker"
          aria-expanded={targets.length > 0}
          aria-controls={`${id}list`}
          aria-activedescendant={targets.length > 0 ? `${id}${at}` : undefined}
          placeholder="Id, text of a payload, order.id:100015, queue or worker"
          autocomplete="off"
          spellcheck={false}
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
          onKeyDown={press}
        />
      </div>
      <ul id={`${id}list`} role="listbox" aria-label="Found" class="targets">
        {targets.map((target, row) => (
          <li
            key={target.address}
            id={`${id}${row}`}
            role="option"
            aria-selected={row === at}
            onMouseMove={() => setAt(row)}
            onClick={() => open(target)}
          >
            <Icon name={target.icon} />
            <b class="long">{target.title}</b>
            <span>{target.detail}</span>
          </li>
        ))}
      </ul>
      {wanted !== "" && found.text === wanted && targets.length === 0 && (
        <p class="fine" role="status">
          Nothing found. Queues, batches and workers are found by any part of their name, and tasks by their id or short
          id.
        </p>
      )}
    </Dialog>
  );
}
