/** Tasks without attempts left, grouped by their error, and the ways to bring them back. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { bytes, count, plural } from "../format";
import { type Chosen, chosenIn } from "../filters";
import { problemOf, read } from "../http";
import { elementTexts, memberText } from "../json";
import { errorText } from "../life";
import { place, to } from "../router";
import { useResource } from "../resource";
import type { DeadGroup, DeadGroups, TaskPage } from "../types";
import { Button, Empty, Failed, Loading, Table, Time } from "../ui/basics";
import { notify } from "../ui/notices";
import { deleteDead, redriveDead } from "./bulk-actions";
import { FilterBar } from "./filter-bar";

const EVERY_MS = 5000;
const GROUPS_MAX = 100;

export function DeadLetters(): JSX.Element {
  const chosen = chosenIn(place.value.query, false);
  const found = useResource(
    JSON.stringify(chosen),
    // One group more than the page shows reveals that there are more.
    async (signal) =>
      (await read<DeadGroups>("v1/codeq/dlq/groups", { ...chosen, limit: GROUPS_MAX + 1 }, signal)).value,
    EVERY_MS,
  );
  const groups = found.value?.groups.slice(0, GROUPS_MAX);
  const hasMore = (found.value?.groups.length ?? 0) > GROUPS_MAX;
  const isPartial = found.value?.partial === true;
  const total = groups?.reduce((sum, group) => sum + group.count, 0) ?? 0;
  const isFiltered = Object.keys(chosen).length > 0;
  const what = isFiltered ? "the matching dead letters" : "all dead letters";
  const none = total === 0 && !isPartial ? "There are no dead letters" : undefined;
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
      <FilterBar chosen={chosen} />
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {groups === undefined ? (
        found.problem === undefined && <Loading />
      ) : (
        <section class={`panel${found.isPrevious ? " rows-old" : ""}`} aria-label="Dead letters by error">
          {groups.length === 0 && !isPartial ? (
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
        { name: "Queue", class: "wide-only" },
        { name: "Tasks", class: "number" },
        { name: "First", class: "number wide-only" },
        { name: "Last", class: "number wide-only" },
        { name: <span class="hidden">Actions</span> },
      ]}
    >
      {groups.map((group) => {
        const filter: Chosen = { ...chosen, command: [group.command], fingerprint: [group.fingerprint] };
        return (
          <tr key={`${group.command} ${group.fingerprint}`}>
            <th scope="row" class="error">
              <a href={to(["tasks"], { state: "DEAD", ...filter })}>
                {group.errorSummary ?? (group.error === "" ? "No error message" : errorText(group.error))}
              </a>
              <small class="narrow-only">{group.command}</small>
            </th>
            <td class="wide-only">
              <a href={to(["queues", group.command])}>{group.command}</a>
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

const EXPORT_PAGE = 200;
/** Letters that the browser collects before it saves the file. */
const EXPORT_MAX = 256 * 1024 * 1024;

/** Saves the dead letters with their payloads, one JSON object a line, as the server sends them. */
function Export({ chosen, why }: { chosen: Chosen; why: string | undefined }): JSX.Element {
  const [progress, setProgress] = useState<number | undefined>();
  const save = async (): Promise<void> => {
    const lines: string[] = [];
    let size = 0;
    let cursor: string | undefined;
    setProgress(0);
    try {
      do {
        const { value, text } = await read<TaskPage>("v1/codeq/dlq", {
          ...chosen,
          cursor,
          limit: EXPORT_PAGE,
          include: "payload",
        });
        for (const line of elementTexts(memberText(text, "tasks") ?? "[]")) {
          lines.push(`${line}\n`);
          size += line.length;
        }
        setProgress(lines.length);
        cursor = value.nextCursor;
      } while (cursor !== undefined && size < EXPORT_MAX);
      download("dead-letters.ndjson", lines);
      notify(
        cursor === undefined
          ? `Saved ${plural(lines.length, "task")}`
          : `Saved the latest ${plural(lines.length, "task")}. Further ones exceed ${bytes(EXPORT_MAX)}: use codeq dlq list`,
      );
    } catch (error) {
      notify(problemOf(error).detail, "bad");
    }
    setProgress(undefined);
  };
  return (
    <Button icon="download" needs="viewPayloads" why={why} isBusy={progress !== undefined} onClick={save}>
      {progress === undefined ? "Export" : `${count(progress)} read`}
    </Button>
  );
}

export function download(name: string, parts: readonly string[]): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([...parts]));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}
