/** The queues of all tenants. The server lists them by name alone, and streams no numbers for them. */
import type { JSX } from "preact";

import { tenantsQuery } from "../access";
import { read } from "../http";
import { useResource } from "../resource";
import { inTenant, place, to } from "../router";
import type { Queue, QueuePage } from "../types";
import { Badge, Empty, Failed, Loading, Quantity, Table } from "../ui/basics";
import { PAGE_ROWS, Pager } from "../ui/list";
import { FilterField } from "./filter-bar";

const EVERY_MS = 5000;

const COLUMNS = [
  { name: "Queue" },
  { name: "Tenant" },
  { name: "Ready", class: "number" },
  { name: "Leased", class: "number wide-only" },
  { name: "Delayed", class: "number wide-only" },
  { name: "Dead", class: "number" },
];

export function QueuesOfTenants(): JSX.Element {
  const { query } = place.value;
  const [prefix, cursor] = [query.get("prefix") ?? "", query.get("cursor") ?? ""];
  const found = useResource(
    JSON.stringify([prefix, cursor]),
    async (signal) =>
      (await read<QueuePage>("v1/codeq/queues", { ...tenantsQuery(), prefix, cursor, limit: PAGE_ROWS }, signal)).value,
    EVERY_MS,
  );
  const page = found.value;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Queues</h1>
      </div>
      <div class="bar">
        <FilterField name="prefix" label="Name begins with" placeholder="Any" value={prefix} />
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {page === undefined ? (
        found.problem === undefined && <Loading rows={10} />
      ) : (
        <section class={`panel${found.isPrevious ? " rows-old" : ""}`} aria-label="Queues">
          {page.queues.length === 0 ? (
            <Empty icon="queues" title={prefix === "" ? "No tenant has a queue" : "No queue matches"} />
          ) : (
            <Table label="Queues of all tenants" columns={COLUMNS}>
              {page.queues.map((queue) => (
                <Row key={`${queue.tenantId} ${queue.command}`} queue={queue} />
              ))}
            </Table>
          )}
          <Pager next={page.nextCursor} shown={page.queues.length} what="queues" />
        </section>
      )}
    </>
  );
}

function Row({ queue }: { queue: Queue }): JSX.Element {
  return (
    <tr>
      <th scope="row" class="name">
        <a href={to(["queues", queue.command], { tenant: queue.tenantId })}>{queue.command}</a>
        {queue.paused && (
          <Badge tone="warn" icon="pause" tip={queue.pauseReason}>
            Paused
          </Badge>
        )}
      </th>
      <td class="long">
        <a href={inTenant(queue.tenantId)}>{queue.tenantId}</a>
      </td>
      <td class="number">
        <Quantity value={queue.ready} />
      </td>
      <td class="number wide-only">
        <Quantity value={queue.inProgress} />
      </td>
      <td class="number wide-only">
        <Quantity value={queue.delayed} />
      </td>
      <td class="number">
        <Quantity value={queue.dlq} tone="dead" />
      </td>
    </tr>
  );
}
