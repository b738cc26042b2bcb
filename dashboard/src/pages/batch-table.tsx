/** Batches as a table, and the parts that show the state and the progress of a batch. */
import type { JSX } from "preact";

import { COUNTED, hasFailed, sizeOf } from "../batch";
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
  const callback = batch.callbacks?.find(hasFailed);
  return (
    <span class="badges">
      <Badge tone={tone} icon={icon}>
        {word}
      </Badge>
      {callback !== undefined && (
        <Badge tone="bad" icon="warning">
          Callback {callback.state.toLowerCase()}
        </Badge>
      )}
      {batch.heldBy !== undefined && (
        <Badge tone="warn" icon="pause">
          Waits for room
        </Badge>
      )}
    </span>
  );
}

/** The states that tasks of the batch are in. */
export const statesOf = (batch: Batch): (keyof BatchCounts)[] =>
  COUNTED.filter((state) => (batch.counts[state] ?? 0) > 0);

/** Only completed and skipped tasks fill the bar. A mark at its end shows that tasks have failed. */
export function Shares({ batch }: { batch: Batch }): JSX.Element {
  const { completed, skipped = 0, failed, dead } = batch.counts;
  const share = (tasks: number): string => `${(100 * tasks) / sizeOf(batch)}%`;
  const text =
    statesOf(batch)
      .map((state) => `${count(batch.counts[state])} ${state}`)
      .join(", ") || "No tasks";
  return (
    <div class="shares" role="img" aria-label={text} data-tip={text}>
      {completed > 0 && <i class="completed" style={{ width: share(completed) }} />}
      {skipped > 0 && <i class="skipped" style={{ width: share(skipped) }} />}
      {failed + dead > 0 && <i class="dead" />}
    </div>
  );
}

interface TableProps {
  batches: readonly Batch[];
  label: string;
}

export function BatchTable({ batches, label }: TableProps): JSX.Element {
  const times = ["Created", "Changed"].map((name) => ({ name, class: "number wide-only" }));
  const columns = [{ name: "Batch" }, { name: "State" }, { name: "Completed" }, ...times];
  return (
    <Table label={label} columns={columns} class="batches">
      {batches.map((batch) => (
        <Row key={batch.batchId} batch={batch} />
      ))}
    </Table>
  );
}

function Row({ batch }: { batch: Batch }): JSX.Element {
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
      {[batch.createdAt, batch.updatedAt].map((time, at) => (
        <td key={at} class="number wide-only">
          <Time at={time} />
        </td>
      ))}
    </tr>
  );
}
