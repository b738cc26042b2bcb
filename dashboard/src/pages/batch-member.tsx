/** The parts that show one member of a batch. */
import type { JSX } from "preact";

import { type Member, addressOf, nameOf } from "../batch";
import { duration } from "../format";
import type { State } from "../names";
import { Badge, Since, StateBadge } from "../ui/basics";

/** The state that the batch knows. For an active member, that of its task says more. */
export function MemberBadge({ member }: { member: Partial<Member> & { state: string } }): JSX.Element {
  if (member.skipped === true)
    return (
      <Badge tone="cancelled" icon="skip">
        Skipped
      </Badge>
    );
  if (member.state !== "ACTIVE") return <StateBadge task={{ state: member.state as State }} />;
  if (member.task !== undefined) return <StateBadge task={member.task} />;
  return (
    <Badge tone="leased" icon="leased">
      Active
    </Badge>
  );
}

/** The time from its entry into its queue to its end, or until now. */
export function MemberDuration({ member: { state, startedAt, finishedAt } }: { member: Member }): JSX.Element | null {
  if (startedAt === undefined || state === "WAITING") return null;
  if (state === "ACTIVE") return <Since key={startedAt} at={Date.parse(startedAt)} />;
  return finishedAt === undefined ? null : <>{duration(Date.parse(finishedAt) - Date.parse(startedAt))}</>;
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
  return member.command ?? member.task?.command;
}
