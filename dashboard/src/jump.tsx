/** The box that leads to a task, batch, queue or worker. */
import type { JSX } from "preact";
import { useEffect, useId, useState } from "preact/hooks";

import { routeOf, sizeOf } from "./batch";
import { plural } from "./format";
import { read } from "./http";
import { go, to } from "./router";
import type { Batch, QueuePage, TaskPage, Workers } from "./types";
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
  const tasks = (page: TaskPage): Target[] =>
    page.tasks.map((task) => ({
      icon: "tasks",
      title: task.id,
      detail: (
        <>
          {task.command} <StateBadge task={task} />
        </>
      ),
      address: to(["tasks", task.id]),
    }));
  const batches = (batch: Batch): Target[] => [
    {
      icon: "batches",
      title: batch.name ?? batch.batchId,
      detail: `batch of ${plural(sizeOf(batch), "task")}, ${batch.state.toLowerCase()}`,
      address: to(["batches", batch.batchId]),
    },
  ];
  const found = await Promise.all([
    BATCH_ID.test(text) ? ask<Batch, Target>(routeOf(text.toLowerCase()), {}, batches) : [],
    isId ? ask<TaskPage, Target>("v1/codeq/tasks", { ids: text.toLowerCase(), limit: 1 }, tasks) : [],
    ask<QueuePage, Target>("v1/codeq/queues", { search: text, limit: QUEUES_MAX }, (page) =>
      page.queues.map((queue) => ({
        icon: "queues",
        title: queue.command,
        detail: `${plural(queue.ready, "task")} ready`,
        address: to(["queues", queue.command]),
      })),
    ),
    ask<Workers, Target>("v1/codeq/workers", { prefix: text, limit: OTHERS_MAX }, (page) =>
      page.workers.map((worker) => ({
        icon: "workers",
        title: worker.workerId,
        detail: `worker, holds ${plural(worker.tasks, "task")}`,
        address: to(["tasks"], { workerId: worker.workerId }),
      })),
    ),
  ]);
  return found.flat();
}

export function openJump(): void {
  openDialog(() => <Jump />);
}

function Jump(): JSX.Element {
  const [text, setText] = useState("");
  const [found, setFound] = useState<{ text: string; targets: Target[] }>({ text: "", targets: [] });
  const [at, setAt] = useState(0);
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
  const open = (target: Target | undefined): void => {
    if (target === undefined) return;
    closeDialog();
    go(target.address);
  };
  const press = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step !== undefined && targets.length > 0) {
      event.preventDefault();
      setAt((at + step + targets.length) % targets.length);
    } else if (event.key === "Enter") {
      event.preventDefault();
      open(targets[at]);
    }
  };

  return (
    <Dialog title="Go to">
      <div class="jump-box">
        <Icon name="search" />
        <input
          type="text"
          role="combobox"
          aria-label="Task id, batch id, queue or worker"
          aria-expanded={targets.length > 0}
          aria-controls={`${id}list`}
          aria-activedescendant={targets.length > 0 ? `${id}${at}` : undefined}
          placeholder="Task id, batch id, queue or worker"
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
          Nothing found. Queues are found by any part of their name, workers by its beginning, tasks and batches by
          their whole id.
        </p>
      )}
    </Dialog>
  );
}
