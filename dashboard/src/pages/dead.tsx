/** Dead letters or failed tasks, grouped by their error, and the ways to bring them back. */
import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

import { isAllTenants, permissionFor, tenantsQuery } from "../access";
import { bytes, capital, count, plural } from "../format";
import { type Chosen, chosenIn, conditionsOf, readsPayloads } from "../filters";
import { read } from "../http";
import { errorText } from "../life";
import { inTenant, place, to } from "../router";
import { useResource } from "../resource";
import type { DeadGroup, DeadGroups, UsageReport } from "../types";
import { Button, Empty, Failed, Loading, Table, Time } from "../ui/basics";
import { StateTabs } from "../ui/list";
import { deleteDead, redriveTasks } from "./bulk-actions";
import { Export } from "./dead-export";
import { FilterBar } from "./filter-bar";
import { TaskResults, useTasks } from "./task-results";

const EVERY_MS = 5000;
const GROUPS_MAX = 100;

const KINDS = {
  DEAD: {
    noun: "dead letter",
    meaning: "A task comes here when all its attempts have failed. By default it stays until it is redriven or purged.",
  },
  FAILED: { noun: "failed task", meaning: "A task comes here when its worker ends it without a retry." },
};

const TABS = [
  { state: "", text: "Dead letters" },
  { state: "FAILED", text: "Failed tasks" },
];

interface Scope {
  state: keyof typeof KINDS;
  /** The other filters. */
  chosen: Chosen;
}

export function DeadLetters(): JSX.Element {
  const state = place.value.query.get("state") === "FAILED" ? "FAILED" : "DEAD";
  const { noun } = KINDS[state];
  const typed = chosenIn(place.value.query, false);
  const chosen = conditionsOf(typed);
  const [isEmpty, setEmpty] = useState(false);
  // The server groups no tasks that it must search for.
  const isSearch = readsPayloads(chosen) || chosen.shortId !== undefined;
  const isFiltered = Object.keys(chosen).length > 0;
  const what = isFiltered ? `the matching ${noun}s` : `all ${noun}s`;
  const none = isEmpty && !isSearch ? `There are no ${noun}s` : undefined;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Dead letters</h1>
        <Button
          icon="retry"
          kind="primary"
          needs="operate"
          why={none}
          onClick={() => redriveTasks(what, chosen, [state])}
        >
          Redrive {isFiltered ? "matching" : "all"}
        </Button>
        <Export state={state} chosen={chosen} why={none} />
        {state === "DEAD" && (
          <Button icon="trash" needs="delete" why={none} onClick={() => deleteDead(what, chosen)}>
            Delete {isFiltered ? "matching" : "all"}
          </Button>
        )}
      </div>
      <StateTabs tabs={TABS} chosen={[state === "DEAD" ? "" : state]} />
      <FilterBar chosen={typed} />
      {isSearch ? (
        <Found state={state} chosen={chosen} />
      ) : (
        <Grouped key={state} state={state} chosen={chosen} onLoad={setEmpty} />
      )}
    </>
  );
}

function Found({ state, chosen }: Scope): JSX.Element {
  const tasks = useTasks({ ...chosen, state: [state] });
  return <TaskResults tasks={tasks} empty={<Empty icon="search" title={`No ${KINDS[state].noun} matches`} />} />;
}

function Grouped({ state, chosen, onLoad }: Scope & { onLoad: (isEmpty: boolean) => void }): JSX.Element {
  const { noun, meaning } = KINDS[state];
  const found = useResource(
    JSON.stringify(chosen),
    // One group more than the page shows reveals that there are more.
    async (signal) =>
      (
        await read<DeadGroups>(
          "v1/codeq/dlq/groups",
          { ...tenantsQuery(), ...chosen, state, limit: GROUPS_MAX + 1 },
          signal,
        )
      ).value,
    EVERY_MS,
  );
  const groups = found.value?.groups.slice(0, GROUPS_MAX);
  const hasMore = (found.value?.groups.length ?? 0) > GROUPS_MAX;
  const isPartial = found.value?.partial === true;
  const total = groups?.reduce((sum, group) => sum + group.count, 0) ?? 0;
  const isFiltered = Object.keys(chosen).length > 0;
  const isEmpty = groups?.length === 0 && !isPartial;
  useLayoutEffect(() => onLoad(isEmpty), [isEmpty, onLoad]);
  return (
    <>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {groups === undefined ? (
        found.problem === undefined && <Loading />
      ) : (
        <section class={`panel${found.isPrevious ? " rows-old" : ""}`} aria-label={`${capital(noun)}s by error`}>
          {isEmpty ? (
            <Empty icon="completed" title={isFiltered ? `No ${noun} matches` : `No ${noun}s`}>
              {!isFiltered && <p>{meaning}</p>}
            </Empty>
          ) : (
            <>
              <header>
                <h2>
                  {plural(total, noun)} in {plural(groups.length, "group")}
                  {isPartial && " so far: the search stopped at its limit"}
                </h2>
                <span class="fine">
                  The oldest ended <Time at={Math.min(...groups.map((group) => Date.parse(group.firstAt)))} />.{" "}
                  {state === "DEAD" && <Size queues={chosen.command} />}
                </span>
              </header>
              <Groups state={state} groups={groups} chosen={chosen} />
              {hasMore && (
                <p class="pager">
                  These are the {GROUPS_MAX} largest groups. Filter to see others. The buttons at the top also act on
                  the groups that are not shown.
                </p>
              )}
            </>
          )}
        </section>
      )}
    </>
  );
}

/** The disk space of all dead letters of `queues`. The server has no figure for other filters. */
function Size({ queues }: { queues: readonly string[] | undefined }): JSX.Element | null {
  const { value } = useResource(
    "usage",
    async (signal) => (await read<UsageReport>("v1/codeq/usage", tenantsQuery(), signal)).value.tenants,
    EVERY_MS,
  );
  const rows = (value ?? [])
    .flatMap((tenant) => tenant.rows)
    .filter(({ kind, command = "" }) => kind === "deadLetters" && queues?.includes(command) !== false);
  if (rows.length === 0) return null;
  return (
    <span class="long">
      All dead letters{queues !== undefined && ` of ${queues.join(", ")}`} take{" "}
      {bytes(rows.reduce((sum, row) => sum + row.diskBytes, 0))} of disk space.
    </span>
  );
}

function Groups({ groups, state, chosen }: Scope & { groups: readonly DeadGroup[] }): JSX.Element {
  return (
    <Table
      label={`${capital(KINDS[state].noun)}s by error`}
      class="groups"
      columns={[
        { name: "Error" },
        ...(isAllTenants() ? [{ name: "Tenant" }] : []),
        { name: "Queue", class: "wide-only" },
        { name: "Tasks", class: "number" },
        { name: "First", class: "number wide-only" },
        { name: "Last", class: "number wide-only" },
        { name: <span class="hidden">Actions</span> },
      ]}
    >
      {groups.map((group) => {
        // If the page shows one variant, the fingerprint of its group would select the others too.
        const fingerprint = (groups.length === 1 ? chosen.fingerprint : undefined) ?? [group.fingerprint];
        const filter: Chosen = { ...chosen, command: [group.command], fingerprint };
        const error =
          errorText(group.title ?? group.errorSummary ?? group.error) ||
          (permissionFor("viewPayloads").allowed ? "No error message" : "Hidden error");
        const tenant = isAllTenants() ? group.tenantId : undefined;
        return (
          <tr key={`${group.tenantId} ${group.command} ${group.fingerprint}`}>
            <th scope="row" class="error">
              <a href={to(["tasks"], { state, ...filter, tenant })}>{error}</a>
              {group.location !== undefined && (
                <small>
                  in <code>{group.location}</code>
                </small>
              )}
              <small class="narrow-only">
                {group.command}, first <Time at={group.firstAt} />
              </small>
              <Variants
                group={group}
                addressOf={(variant) => to(["dead"], { state, ...filter, fingerprint: variant, tenant })}
              />
            </th>
            {tenant !== undefined && (
              <td>
                <a href={inTenant(tenant)}>{tenant}</a>
              </td>
            )}
            <td class="wide-only">
              <a href={to(["queues", group.command], { tenant })}>{group.command}</a>
            </td>
            <td class="number">
              <b>{count(group.count)}</b>
            </td>
            <td class="number wide-only">
              <Time at={group.firstAt} />
            </td>
            <td class="number wide-only">
              <Time at={group.lastAt} />
            </td>
            <td class="number small">
              <Button
                needs="operate"
                icon="retry"
                label="Redrive"
                onClick={() =>
                  redriveTasks(`${plural(group.count, "task")} of ${group.command}`, filter, [state], error)
                }
              >
                <span class="wide-only">Redrive</span>
              </Button>
            </td>
          </tr>
        );
      })}
    </Table>
  );
}

/** More variants are folded: they usually differ only by an id. */
const VARIANTS_OPEN_MAX = 3;

/** The different messages of a group. Each leads to this page with its tasks alone. */
function Variants({
  group,
  addressOf,
}: {
  group: DeadGroup;
  addressOf: (fingerprint: string) => string;
}): JSX.Element | null {
  const { variants, otherCount } = group;
  if (variants === undefined) return null;
  return (
    <details class="variants" open={variants.length <= VARIANTS_OPEN_MAX}>
      <summary>
        {otherCount !== undefined && "More than "}
        {plural(variants.length, "variant")}
      </summary>
      <ul>
        {variants.map((variant) => (
          <li key={variant.fingerprint}>
            <span>{count(variant.count)} ×</span>{" "}
            <a href={addressOf(variant.fingerprint)}>{errorText(variant.message) || "No error message"}</a>
          </li>
        ))}
        {otherCount !== undefined && (
          <li>
            <span>{count(otherCount)} ×</span> other messages
          </li>
        )}
      </ul>
    </details>
  );
}
