/** Who fills the memory and the disk of this node, and with what. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { isAllTenants, isOperator, tenantsQuery } from "../access";
import { bytes, capital, plural } from "../format";
import { read } from "../http";
import { useResource } from "../resource";
import { ALL_TENANTS, inTenant, place, setQuery, to } from "../router";
import type { NodeUsage, TenantUsage, UsageReport, UsageRow } from "../types";
import { Badge, Choice, Empty, Failed, Loading, Panel, Quantity, Table } from "../ui/basics";

const EVERY_MS = 10_000;

const KINDS: Record<string, string> = {
  tasks: "waiting and running tasks",
  results: "finished tasks",
  deadLetters: "dead letters",
  keys: "idempotency keys and their tasks",
  batches: "batches",
  values: "values, such as Celery results",
  schedules: "schedules",
  policies: "queues and policies",
  webhooks: "webhooks",
};

const REFUSALS: Record<string, string> = {
  newWork: "New work is refused",
  growth: "New work, children, large results and saved state are refused",
};

type Size = Pick<UsageRow, "memoryBytes" | "diskBytes">;

const ORDERS = [
  { value: "", text: "Largest first", size: (one: Size) => one.memoryBytes + one.diskBytes },
  { value: "memory", text: "By memory", size: (one: Size) => one.memoryBytes },
  { value: "disk", text: "By disk", size: (one: Size) => one.diskBytes },
] as const;

const COLUMNS = [{ name: "Data" }, { name: "Memory", class: "number" }, { name: "Disk", class: "number" }];

const chosenOrder = (): (typeof ORDERS)[number] =>
  ORDERS.find(({ value }) => value === place.value.query.get("by")) ?? ORDERS[0];

function sorted<T extends Size>(all: readonly T[]): T[] {
  const { size } = chosenOrder();
  return [...all].sort((one, other) => size(other) - size(one));
}

const kindOf = ({ kind }: UsageRow): string => KINDS[kind] ?? kind;

export function Usage(): JSX.Element {
  const found = useResource(
    "usage",
    async (signal) => (await read<UsageReport>("v1/codeq/usage", tenantsQuery(), signal)).value,
    EVERY_MS,
  );
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Usage</h1>
        {isOperator() && !isAllTenants() && (
          <a class="button" href={inTenant(ALL_TENANTS)}>
            Compare all tenants
          </a>
        )}
        <Choice label="Order" value={chosenOrder().value} options={ORDERS} onChange={(by) => setQuery({ by })} />
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {found.value === undefined ? found.problem === undefined && <Loading /> : <Report {...found.value} />}
    </>
  );
}

function Report({ node, tenants, omittedTenants }: UsageReport): JSX.Element {
  const sum = (field: keyof Size): number => tenants.reduce((total, tenant) => total + tenant[field], 0);
  const all = tenants.length > 1 ? { memoryBytes: sum("memoryBytes"), diskBytes: sum("diskBytes") } : undefined;
  return (
    <>
      {node !== undefined && <Node node={node} all={all} />}
      {tenants.length === 0 && (
        <section class="panel" aria-label="Usage">
          <Empty icon="usage" title="Nothing is stored" />
        </section>
      )}
      {sorted(tenants).map((tenant, at) => (
        <Tenant key={tenant.tenantId} tenant={tenant} all={all} isFirst={at === 0} />
      ))}
      <p class="fine">
        {omittedTenants > 0 && `${plural(omittedTenants, "smaller tenant is", "smaller tenants are")} not shown. `}
        The figures of a tenant are estimates for this node, and include what its tasks have reserved.
      </p>
    </>
  );
}

function Node({ node, all }: { node: NodeUsage; all: Size | undefined }): JSX.Element {
  const { name, memoryUsedBytes, memoryBudgetBytes, diskFreeBytes, diskTotalBytes } = node;
  // Other files can fill the disk too.
  const aside = all !== undefined && (
    <small>
      The tenants take {bytes(all.memoryBytes)} of memory and {bytes(all.diskBytes)} of disk space
    </small>
  );
  return (
    <Panel title={`Node ${name}`} aside={aside}>
      <div class="body grid">
        {memoryUsedBytes === undefined || memoryBudgetBytes === undefined ? (
          <p class="none">No memory budget</p>
        ) : (
          <Share name="Memory" part={memoryUsedBytes} whole={memoryBudgetBytes} of={bytes(memoryBudgetBytes)} />
        )}
        {diskFreeBytes === undefined || diskTotalBytes === undefined ? (
          <p class="none">No data directory</p>
        ) : (
          <Share
            name="Disk"
            part={diskTotalBytes - diskFreeBytes}
            whole={diskTotalBytes}
            of={`${bytes(diskTotalBytes)}, ${bytes(diskFreeBytes)} free`}
          />
        )}
      </div>
    </Panel>
  );
}

/** A size. If it is a part of something, with a bar; `of` names the whole. */
function Share({ name, part, whole = 0, of }: { name: string; part: number; whole?: number; of: string }): JSX.Element {
  return (
    <span class="use">
      <span>
        {name} <b>{bytes(part)}</b>
      </span>
      {whole > 0 && (
        <>
          <small>
            {Math.round((100 * part) / whole)} % of {of}
          </small>
          <progress max={whole} value={part} aria-hidden="true" />
        </>
      )}
    </span>
  );
}

interface TenantProps {
  tenant: TenantUsage;
  /** The sums of the listed tenants, if there are several. */
  all: Size | undefined;
  isFirst: boolean;
}

function Tenant({ tenant, all, isFirst }: TenantProps): JSX.Element {
  const { tenantId, refused } = tenant;
  const [isOpen, setOpen] = useState(isFirst);
  const name = tenantId === "" ? "Values and keys from earlier versions" : tenantId;
  const rows = sorted(tenant.rows);
  const [largest] = rows;
  return (
    <details class="panel usage" open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary class="long">
        {name}{" "}
        {refused !== undefined && (
          <Badge tone="bad" icon="warning">
            {REFUSALS[refused] ?? refused}
          </Badge>
        )}{" "}
        {largest !== undefined && (
          <small>
            Largest: {kindOf(largest)}
            {largest.command !== undefined && ` in ${largest.command}`}
          </small>
        )}
        <span class="grid">
          <Share name="Memory" part={tenant.memoryBytes} whole={all?.memoryBytes ?? 0} of="all tenants" />
          <Share name="Disk" part={tenant.diskBytes} whole={all?.diskBytes ?? 0} of="all tenants" />
        </span>
      </summary>
      {isOpen && (
        <Table label={`Usage of ${name}`} columns={COLUMNS}>
          {rows.map((row) => (
            <Row key={`${row.kind} ${row.command ?? ""}`} row={row} tenantId={tenantId} />
          ))}
        </Table>
      )}
    </details>
  );
}

function Row({ row, tenantId }: { row: UsageRow; tenantId: string }): JSX.Element {
  const { kind, command } = row;
  return (
    <tr>
      <th scope="row" class="long">
        {capital(kindOf(row))}
        {command === undefined ? (
          (kind === "tasks" || kind === "policies") && " in other queues"
        ) : (
          <>
            {" in "}
            <a href={to(["queues", command], { tenant: isAllTenants() ? tenantId : undefined })}>{command}</a>
          </>
        )}
      </th>
      {[row.memoryBytes, row.diskBytes].map((size, at) => (
        <td key={at} class="number">
          <Quantity value={size}>{bytes(size)}</Quantity>
        </td>
      ))}
    </tr>
  );
}
