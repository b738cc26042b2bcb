/** Batches as a table, and the parts that show the state and the progress of a batch. */
import type { JSX } from "preact";

import { sizeOf } from "../batch";
import { count } from "../format";
import { to } from "../router";
import type { Batch, BatchCounts } from "../types";
import { Badge, Table, Time } from "../ui/basics";
import type { IconName } from "../ui/icons";

export const BATCH_STATES: Record<Batch["state"], { word: string; tone: string; icon: IconName }> = {
  OPEN: { word: "Open", tone: "ready", icon: "plus" },
  RUNNING: { word: "Running", tone: "leased", icon: "leased" },
  SUCCEEDED: { word: "Succeeded", tone: "completed", icon: "completed" },
  FAILED: { word: "Failed", tone: "dead", icon: "failed" },
  CANCELLED: { word: "Cancelled", tone: "cancelled", icon: "cancelled" },
};

export function BatchBadge({ batch }: { batch: Batch }): JSX.Element {
  const { word, tone, icon } = BATCH_STATES[batch.state];
  return (
    <Badge tone={tone} icon={icon}>
      {word}
    </Badge>
  );
}

const ORDER: readonly (keyof BatchCounts)[] = ["completed", "failed", "dead", "cancelled", "active", "waiting"];

/** The states that tasks of the batch are in, in the order of the bar. */
export const statesOf = (batch: Batch): (keyof BatchCounts)[] => ORDER.filter((state) => batch.counts[state] > 0);

/** The share of each state. A single dead task among a million keeps a visible width. */
export function Shares({ batch }: { batch: Batch }): JSX.Element {
  const states = statesOf(batch);
  const text = states.map((state) => `${count(batch.counts[state])} ${state}`).join(", ") || "No tasks";
  return (
    <div class="shares" role="img" aria-label={text} data-tip={text}>
      {states.map((state) => (
        <i key={state} class={state} style={{ flexGrow: batch.counts[state] }} />
      ))}
    </div>
  );
}

interface TableProps {
  batches: readonly Batch[];
  label: string;
  /** Leaves out the times. */
  isNarrow?: boolean;
}

export function BatchTable({ batches, label, isNarrow = false }: TableProps): JSX.Element {
  const times = ["Created", "Changed"].map((name) => ({ name, class: "number wide-only" }));
  const columns = [{ name: "Batch" }, { name: "State" }, { name: "Completed" }, ...(isNarrow ? [] : times)];
  return (
    <Table label={label} columns={columns} class="batches">
      {batches.map((batch) => (
        <Row key={batch.batchId} batch={batch} times={isNarrow ? [] : [batch.createdAt, batch.updatedAt]} />
      ))}
    </Table>
  );
}

function Row({ batch, times }: { batch: Batch; times: readonly string[] }): JSX.Element {
  const { batchId, name, labels = {}, counts } = batch;
  const remarks = Object.entries(labels).map((label) => label.join(":"));
  if (batch.parentId !== undefined) remarks.unshift("child batch");
  return (
    <tr>
      <th scope="row" class="what">
        <a href={to(["batches", batchId])} data-tip={batchId}>
          {name === undefined ? <code>{batchId}</code> : <b>{name}</b>}
        </a>
        {remarks.length > 0 && <span class="preview">{remarks.join(" · ")}</span>}
      </th>
      <td>
        <BatchBadge batch={batch} />
      </td>
      <td>
        <div class="progress">
          <span>
            {count(counts.completed)} <small>of {count(sizeOf(batch))}</small>
            <small class="wide-only tone-dead">
              {counts.failed > 0 && ` · ${count(counts.failed)} failed`}
              {counts.dead > 0 && ` · ${count(counts.dead)} dead`}
            </small>
          </span>
          <Shares batch={batch} />
        </div>
      </td>
      {times.map((time, at) => (
        <td key={at} class="number wide-only">
          <Time at={time} />
        </td>
      ))}
    </tr>
  );
}
