/** Runs a batch again from one of its members, or continues it without one. */
import type { JSX } from "preact";

import { type Member, nameOf, routeOf } from "../batch";
import { request } from "../http";
import { Button, tenantFlags } from "../ui/basics";
import { ActionDialog, openDialog } from "../ui/dialog";

const REPAIRS = {
  rerun: {
    action: "Rerun",
    done: "will run again",
    effect:
      "The batch discards this run, cancels the tasks that it has added, and runs it as a new task without saved steps. The tasks that depend on it run again too, also those that have completed.",
  },
  skip: {
    action: "Skip",
    done: "is skipped",
    effect:
      "The batch continues without it, and can succeed. The tasks that depend on it start without its result. It can no longer be redriven, and a child batch is cancelled.",
  },
};

export function repair(
  kind: keyof typeof REPAIRS,
  member: Pick<Member, "batchId" | "number" | "name">,
  then: () => void,
): void {
  const { action, done, effect } = REPAIRS[kind];
  openDialog(() => (
    <ActionDialog
      title={`${action} ${nameOf(member)}`}
      action={action}
      isDangerous
      command={`codeq batch ${kind} ${member.batchId} ${member.number}${tenantFlags()}`}
      act={async () => {
        await request("POST", `${routeOf(member.batchId)}/${kind}`, { body: { task: member.number } });
        then();
        return `${nameOf(member)} ${done}`;
      }}
    >
      <p>{effect}</p>
    </ActionDialog>
  ));
}

/** The buttons that the state of a member allows. */
export function Repairs({ member, reload }: { member: Member; reload: () => void }): JSX.Element {
  const { state, task, skipped = false } = member;
  const button = (kind: keyof typeof REPAIRS): JSX.Element => (
    <Button
      icon={kind === "skip" ? "skip" : "retry"}
      needs="operate"
      label={`${REPAIRS[kind].action} ${nameOf(member)}`}
      onClick={() => repair(kind, member, reload)}
    >
      <span class="wide-only">{REPAIRS[kind].action}</span>
    </Button>
  );
  return (
    <div class="repairs">
      {state !== "ACTIVE" && state !== "WAITING" && task !== undefined && button("rerun")}
      {state !== "ACTIVE" && state !== "COMPLETED" && !skipped && button("skip")}
    </div>
  );
}
