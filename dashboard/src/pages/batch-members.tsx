/** The members of a batch, as a table and as a graph of their dependencies. */
import type { JSX } from "preact";
import { useId, useMemo, useState } from "preact/hooks";

import { type Member, addressOf, dependenciesText, nameOf } from "../batch";
import { BOX, drawingOf } from "../graph";
import { errorText } from "../life";
import type { State } from "../names";
import { Badge, Region, StateBadge, Table } from "../ui/basics";
import { Icon } from "../ui/icons";

/** The state of its task, which says more than `ACTIVE`. Without a task, the state that the batch knows. */
export function MemberBadge({ member }: { member: Member }): JSX.Element {
  if (member.task !== undefined) return <StateBadge task={member.task} />;
  if (member.state === "WAITING") {
    return (
      <Badge tone="delayed" icon="pause">
        Waiting
      </Badge>
    );
  }
  if (member.state === "ACTIVE") {
    return (
      <Badge tone="leased" icon="leased">
        Active
      </Badge>
    );
  }
  return <StateBadge task={{ state: member.state as State }} />;
}

/** Its name, as a link if it has a page. */
export function MemberName({ member }: { member: Member }): JSX.Element {
  const address = addressOf(member);
  return address === undefined ? <span>{nameOf(member)}</span> : <a href={address}>{nameOf(member)}</a>;
}

/** Its queue, or why it has none. */
export function placeOf(member: Member): string | undefined {
  if (member.childBatchId !== undefined) return "child batch";
  if (member.isDeleted) return "task deleted";
  if (member.taskId === undefined && member.state === "CANCELLED") return "never started";
  return member.task?.command;
}

export function MemberTable({ members }: { members: readonly Member[] }): JSX.Element {
  const columns = [
    { name: "Task" },
    { name: "State" },
    { name: "Depends on", class: "wide-only" },
    { name: "Error", class: "wide-only" },
  ];
  return (
    <Table label="Tasks" columns={columns} class="members">
      {members.map((member) => {
        const dependencies = dependenciesText(member, members);
        const { errorSummary, error, lastError } = member.task ?? {};
        const reason = errorText(errorSummary ?? error ?? lastError ?? "");
        return (
          <tr key={member.number}>
            <th scope="row" class="name">
              <MemberName member={member} />
              <small class="under">{placeOf(member)}</small>
            </th>
            <td>
              <MemberBadge member={member} />
            </td>
            <td class="wide-only details">
              <span data-tip={dependencies}>{dependencies}</span>
            </td>
            <td class="wide-only details">
              <span data-tip={reason}>{reason}</span>
            </td>
          </tr>
        );
      })}
    </Table>
  );
}

const rem = (length: number): string => `${length}rem`;

/** The boxes are a list, whose items name their dependencies for screen readers. The lines only repeat that. */
export function MemberGraph({ members }: { members: readonly Member[] }): JSX.Element {
  const { width, height, boxes, lines } = useMemo(() => drawingOf(members), [members]);
  const [marked, setMarked] = useState<number | undefined>();
  const arrow = useId();
  return (
    <Region label="Graph of the dependencies">
      <div class="graph" style={{ width: rem(width), height: rem(height) }}>
        <svg viewBox={`0 0 ${width} ${height}`} aria-hidden="true">
          <marker
            id={arrow}
            viewBox="0 0 6 6"
            refX="6"
            refY="3"
            markerUnits="userSpaceOnUse"
            markerWidth="0.5"
            markerHeight="0.5"
          >
            <polygon points="0,0 6,3 0,6" />
          </marker>
          {lines.map(({ from, to, isOfAll, path }) => (
            <path
              key={`${from} ${to}`}
              d={path}
              class={`${isOfAll ? "of-all" : ""}${from === marked || to === marked ? " marked" : ""}`}
              marker-end={`url(#${arrow})`}
            />
          ))}
        </svg>
        <ol>
          {boxes.map(({ member, x, y }) => {
            const dependencies = dependenciesText(member, members);
            return (
              <li
                key={member.number}
                class={member.childBatchId === undefined ? "" : "child"}
                style={{ left: rem(x), top: rem(y), width: rem(BOX.width), height: rem(BOX.height) }}
                data-tip={dependencies === "" ? nameOf(member) : `${nameOf(member)}\ndepends on ${dependencies}`}
                onMouseEnter={() => setMarked(member.number)}
                onMouseLeave={() => setMarked(undefined)}
                onFocusIn={() => setMarked(member.number)}
                onFocusOut={() => setMarked(undefined)}
              >
                <div>
                  {member.childBatchId !== undefined && <Icon name="batches" />}
                  <MemberName member={member} />
                </div>
                <div>
                  <MemberBadge member={member} /> <small>{placeOf(member)}</small>
                </div>
                {dependencies !== "" && <span class="hidden">Depends on {dependencies}</span>}
              </li>
            );
          })}
        </ol>
      </div>
    </Region>
  );
}
