/** What creates tasks at certain times. */
import type { JSX } from "preact";

import { place, setQuery } from "../router";
import { Button, Command, Empty, Failed, Loading, tenantFlags } from "../ui/basics";
import { Pager } from "../ui/list";
import { FilterField } from "./filter-bar";
import { ScheduleDetail } from "./schedule";
import { createSchedule } from "./schedule-actions";
import { ScheduleTable, useSchedules } from "./schedule-table";

export function Schedules({ rest }: { rest: readonly string[] }): JSX.Element {
  const [command, name] = rest;
  return command === undefined || name === undefined ? (
    <ScheduleList />
  ) : (
    <ScheduleDetail command={command} name={name} />
  );
}

function ScheduleList(): JSX.Element {
  const { query } = place.value;
  const command = query.get("command") ?? "";
  const page = useSchedules(command, query.get("cursor") ?? "");
  const found = page.value;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Schedules</h1>
        <Button icon="plus" needs="produce" onClick={() => createSchedule(command)}>
          New schedule
        </Button>
      </div>
      {(command !== "" || (found !== undefined && found.schedules.length > 0)) && (
        <div class="bar">
          <FilterField name="command" label="Queue" placeholder="Any" value={command} />
        </div>
      )}
      {page.problem !== undefined && <Failed problem={page.problem} retry={page.reload} />}
      {found === undefined ? (
        page.problem === undefined && <Loading />
      ) : (
        <section class={`panel${page.isPrevious ? " rows-old" : ""}`} aria-label="Schedules">
          {found.schedules.length > 0 ? (
            <>
              <ScheduleTable loaded={found} reload={page.reload} />
              <Pager next={found.nextCursor} shown={found.schedules.length} what="schedules" />
            </>
          ) : command !== "" ? (
            <Empty icon="schedules" title={`No schedule creates tasks in ${command}`}>
              <Button onClick={() => setQuery({ command: undefined })}>Show all schedules</Button>
            </Empty>
          ) : (
            <Empty icon="schedules" title="No schedules yet">
              <p>
                A schedule creates a task at certain times, for example each night or every 15 minutes. It is replicated
                like the tasks, so no run depends on a single machine.
              </p>
              <Command
                label="Command that creates a schedule"
                text={`codeq schedule set report nightly '{"kind":"daily"}' --cron '30 2 * * *'${tenantFlags()}`}
              />
            </Empty>
          )}
        </section>
      )}
    </>
  );
}
