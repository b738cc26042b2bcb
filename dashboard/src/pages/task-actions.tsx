/** What one can do with a task on its page. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { refusalOf } from "../access";
import { referenceIn } from "../format";
import { request } from "../http";
import { go, to } from "../router";
import type { Task } from "../types";
import { Button, quoted, tenantFlags } from "../ui/basics";
import { ActionDialog, ClearSteps, Field, openDialog } from "../ui/dialog";
import { notify } from "../ui/notices";
import { repair } from "./batch-repairs";
import { cloneTask, editTask, isEditedByRedrive } from "./queue-actions";
import { runNow } from "./task-selection";

export function Actions({
  task,
  payload,
  reload,
}: {
  task: Task;
  payload: string | undefined;
  reload: () => void;
}): JSX.Element {
  const reference = referenceIn(task.id);
  if (reference !== undefined) {
    const skip = (): void =>
      repair("skip", { ...reference, name: task.waiting?.name }, () => go(to(["batches", reference.batchId])));
    return (
      <Button icon="skip" needs="operate" onClick={skip}>
        Skip
      </Button>
    );
  }
  const hasEnded = ["COMPLETED", "FAILED", "DEAD", "CANCELLED"].includes(task.state);
  const isDelayed = task.state === "DELAYED";
  const run = async (): Promise<void> => {
    await (isDelayed ? runNow(task) : redrive(task, {})).finally(reload);
    notify("The task will run again");
  };
  const whyNot = {
    READY: "It is ready already",
    LEASED: "A worker has it",
    COMPLETED: "It has completed. Clone it to run it again",
  }[task.state as string];
  return (
    <>
      <Button
        icon="retry"
        needs={isDelayed ? "produce" : "operate"}
        why={whyNot}
        onClick={
          hasEnded && task.savedState !== undefined
            ? () => openDialog(() => <Redrive task={task} reload={reload} />)
            : run
        }
      >
        {hasEnded ? "Redrive" : "Run now"}
      </Button>
      <Button
        icon="edit"
        needs={isEditedByRedrive(task) ? "operate" : "produce"}
        why={refusalOf("viewPayloads") ?? (task.state === "READY" ? undefined : whyNot)}
        onClick={() => editTask(task.id, reload)}
      >
        Edit
      </Button>
      <Button
        icon="cancelled"
        needs="produce"
        why={hasEnded ? "It has ended" : undefined}
        onClick={() => openDialog(() => <Cancel task={task} reload={reload} />)}
      >
        Cancel
      </Button>
      <Button
        icon="copy"
        needs="produce"
        why={refusalOf("viewPayloads")}
        onClick={() => cloneTask(task, payload ?? "")}
      >
        Clone
      </Button>
    </>
  );
}

function Cancel({ task, reload }: { task: Task; reload: () => void }): JSX.Element {
  const [reason, setReason] = useState("");
  const [force, setForce] = useState(false);
  return (
    <ActionDialog
      title="Cancel this task"
      action="Cancel the task"
      isDangerous
      command={`codeq task cancel ${task.id}${reason === "" ? "" : ` --reason ${quoted(reason)}`}${force ? " --force" : ""}${tenantFlags()}`}
      act={async () => {
        const { value } = await request<Task>("POST", `v1/codeq/tasks/${task.id}/cancel`, {
          body: { reason: reason === "" ? undefined : reason, force },
        });
        reload();
        return value.state === "CANCELLED"
          ? "The task is cancelled"
          : "The worker learns of it with its next sign of life";
      }}
    >
      <Field label="Reason" name="reason" value={reason} onInput={setReason} placeholder="Stored with the task" />
      {task.state === "LEASED" && (
        <label class="check">
          <input type="checkbox" checked={force} onChange={(event) => setForce(event.currentTarget.checked)} />
          End the lease of {task.instance ?? task.workerId} at once
        </label>
      )}
    </ActionDialog>
  );
}

const redrive = (task: Task, body: object): Promise<unknown> =>
  request("POST", `v1/codeq/tasks/${task.id}/redrive`, { body });

/** For a task with saved steps. Any other one needs no choice. */
function Redrive({ task, reload }: { task: Task; reload: () => void }): JSX.Element {
  const [clears, setClears] = useState(false);
  return (
    <ActionDialog
      title="Redrive this task"
      action="Redrive"
      command={`codeq task redrive ${task.id}${clears ? " --saved-state clear" : ""}${tenantFlags()}`}
      act={async () => {
        await redrive(task, clears ? { savedState: "clear" } : {});
        reload();
        return "The task will run again";
      }}
    >
      <p>The task has saved steps. Its next attempt uses their values unless you clear them.</p>
      <ClearSteps clears={clears} onChange={setClears} />
    </ActionDialog>
  );
}
