/** Tasks without attempts left, grouped by their error, and the ways to bring them back. */
import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

import { isAllTenants, tenantsQuery } from "../access";
import { count, plural } from "../format";
import { type Chosen, chosenIn, conditionsOf, readsPayloads } from "../filters";
import { read } from "../http";
import { errorText } from "../life";
import { inTenant, place, to } from "../router";
import { useResource } from "../resource";
import type { DeadGroup, DeadGroups } from "../types";
import { Button, Empty, Failed, Loading, Table, Time } from "../ui/basics";
import { deleteDead, redriveDead } from "./bulk-actions";
import { Export } from "./dead-export";
import { FilterBar } from "./filter-bar";
import { TaskResults, useTasks } from "./task-results";

const EVERY_MS = 5000;
const GROUPS_MAX = 100;

export function DeadLetters(): JSX.Element {
  const typed = chosenIn(place.value.query, false);
  const chosen = conditionsOf(typed);
  const [isEmpty, setEmpty] = useState(false);
  // The server groups no tasks that it must search for.
  const isSearch = readsPayloads(chosen) || chosen.shortId !== undefined;
  const isFiltered = Object.keys(chosen).length > 0;
  const what = isFiltered ? "the matching dead letters" : "all dead letters";
  const none = isEmpty && !isSearch ? "There are no dead letters" : undefined;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Dead letters</h1>
        <Button icon="retry" kind="primary" needs="operate" why={none} onClick={() => redriveDead(what, chosen)}>
          Redrive {isFiltered ? "matching" : "all"}
        </Button>
        <Export chosen={chosen} why={none} />
        <Button icon="trash" needs="delete" why={none} onClick={() => deleteDead(what, chosen)}>
          Delete {isFiltered ? "matching" : "all"}
        </Button>
      </div>
      <FilterBar chosen={typed} />
      {isSearch ? <Found chosen={chosen} /> : <Grouped chosen={chosen} onLoad={setEmpty} />}
    </>
  );
}

function Found({ chosen }: { chosen: Chosen }): JSX.Element {
  const tasks = useTasks({ ...chosen, state: ["DEAD"] });
  return <TaskResults tasks={tasks} empty={<Empty icon="search" title="No dead letter matches" />} />;
}

function Grouped({ chosen, onLoad }: { chosen: Chosen; onLoad: (isEmpty: boolean) => void }): JSX.Element {
  const found = useResource(
    JSON.stringify(chosen),
    // One group more than the page shows reveals that there are more.
    async (signal) =>
      (await read<DeadGroups>("v1/codeq/dlq/groups", { ...tenantsQuery(), ...chosen, limit: GROUPS_MAX + 1 }, signal))
        .value,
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
        <section class={`panel${found.isPrevious ? " rows-old" : ""}`} aria-label="Dead letters by error">
          {isEmpty ? (
            <Empty icon="completed" title={isFiltered ? "No dead letter matches" : "No dead letters"}>
              {!isFiltered && (
                <p>
                  A task comes here when all its attempts have failed. It waits for a week by default, and you can
                  redrive it when the cause is repaired.
                </p>
              )}
            </Empty>
          ) : (
            <>
              <header>
                <h2>
                  {plural(total, "dead letter")} in {plural(groups.length, "group")}
                  {isPartial && " so far: the search stopped at its limit"}
                </h2>
              </header>
              <Groups groups={groups} chosen={chosen} />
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

function Groups({ groups, chosen }: { groups: readonly DeadGroup[]; chosen: Chosen }): JSX.Element {
  return (
    <Table
      label="Dead letters by error"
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
        const filter: Chosen = { ...chosen, command: [group.command], fingerprint: [group.fingerprint] };
        const tenant = isAllTenants() ? group.tenantId : undefined;
        return (
          <tr key={`${group.tenantId} ${group.command} ${group.fingerprint}`}>
            <th scope="row" class="error">
              <a href={to(["tasks"], { state: "DEAD", ...filter, tenant })}>
                {group.errorSummary ?? (group.error === "" ? "No error message" : errorText(group.error))}
              </a>
              <small class="narrow-only">{group.command}</small>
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
                onClick={() => redriveDead(`${plural(group.count, "task")} of ${group.command}`, filter)}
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
