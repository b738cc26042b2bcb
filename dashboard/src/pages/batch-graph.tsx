/** The members of a small batch as a graph. */
import type { JSX } from "preact";
import { useId, useMemo, useState } from "preact/hooks";

import { type Member, hasFailed, nameOf, relationsText } from "../batch";
import { BOX, drawingOf } from "../graph";
import { Icon } from "../ui/icons";
import { Zoom, rem } from "../ui/zoom";
import { MemberBadge, MemberDuration, MemberName, placeOf } from "./batch-member";

const LEGEND = [
  { kind: "added", text: "Dotted: added by that task." },
  { kind: "of-all", text: "Dashed: waits for all other tasks." },
];

/** The boxes are a list, whose items name their dependencies for screen readers. The lines only repeat that. */
export function MemberGraph({ members }: { members: readonly Member[] }): JSX.Element {
  const { width, height, boxes, lines } = useMemo(() => drawingOf(members), [members]);
  const [marked, setMarked] = useState<number | undefined>();
  const arrow = useId();
  const legend = LEGEND.filter(({ kind }) => lines.some((line) => line.kind === kind)).map(({ text }) => text);
  return (
    <Zoom
      label="Graph of the dependencies"
      width={width}
      height={height}
      legend={["Times include the wait in the queue.", ...legend].join(" ")}
    >
      <div class="graph">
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
          {lines.map(({ from, to, kind, path }) => (
            <path
              key={`${from} ${to}`}
              d={path}
              class={`${kind}${from === marked || to === marked ? " marked" : ""}`}
              marker-end={`url(#${arrow})`}
            />
          ))}
        </svg>
        <ol>
          {boxes.map(({ member, x, y }) => {
            const relations = relationsText(member, members);
            return (
              <li
                key={member.number}
                class={`${member.childBatchId === undefined ? "" : "child"}${hasFailed(member) ? " bad" : ""}`}
                style={{ left: rem(x), top: rem(y), width: rem(BOX.width), height: rem(BOX.height) }}
                data-tip={[nameOf(member), placeOf(member), relations].filter(Boolean).join("\n")}
                onMouseEnter={() => setMarked(member.number)}
                onMouseLeave={() => setMarked(undefined)}
                onFocusIn={() => setMarked(member.number)}
                onFocusOut={() => setMarked(undefined)}
              >
                <div>
                  {member.childBatchId !== undefined && <Icon name="batches" />}
                  <MemberName member={member} />
                  <small class="took">
                    <MemberDuration member={member} />
                  </small>
                </div>
                <div>
                  <MemberBadge member={member} /> <small>{placeOf(member)}</small>
                </div>
                {relations !== "" && <span class="hidden">{relations}</span>}
              </li>
            );
          })}
        </ol>
      </div>
    </Zoom>
  );
}
