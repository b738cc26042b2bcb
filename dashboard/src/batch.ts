/** Reads batches and their members. */
import { read } from "./http";
import { to } from "./router";
import type { Batch, BatchMember, BatchPage, BatchTaskPage, Task, TaskPage } from "./types";

/** Members on a page. A batch that fits on one page is small: the dashboard shows all its dependencies. */
export const MEMBERS_MAX = 100;

export const routeOf = (id: string): string => `v1/codeq/batches/${encodeURIComponent(id)}`;

export const readBatch = async (id: string, signal: AbortSignal): Promise<Batch> =>
  (await read<Batch>(routeOf(id), {}, signal)).value;

/** The number of its members. A child batch counts as one. */
export function sizeOf({ counts }: Batch): number {
  return counts.waiting + counts.active + counts.completed + counts.failed + counts.dead + counts.cancelled;
}

/** A task or child batch of a batch. */
export interface Member extends BatchMember {
  /** Absent before the member starts, and after its task is deleted. */
  task: Task | undefined;
  /** Its task has ended and was purged, or its retention time is over. The batch still knows how it ended. */
  isDeleted: boolean;
}

export interface MemberPage {
  members: Member[];
  nextCursor: string | undefined;
  /** The page has all members of the batch. */
  isWhole: boolean;
}

export async function readMembers(id: string, cursor: string, signal: AbortSignal): Promise<MemberPage> {
  const { value: page } = await read<BatchTaskPage>(`${routeOf(id)}/tasks`, { cursor, limit: MEMBERS_MAX }, signal);
  const ids = page.tasks.flatMap((member) => member.taskId ?? []);
  const hasChildren = page.tasks.some((member) => member.childBatchId !== undefined);
  const [found, children] = await Promise.all([
    ids.length > 0 ? read<TaskPage>("v1/codeq/tasks", { ids, limit: MEMBERS_MAX }, signal) : undefined,
    hasChildren ? read<BatchPage>("v1/codeq/batches", { parentId: id, limit: MEMBERS_MAX }, signal) : undefined,
  ]);
  const tasks = new Map(found?.value.tasks.map((task) => [task.id, task]));
  const names = new Map(children?.value.batches.map((child) => [child.batchId, child.name]));
  const members = page.tasks.map((member) => {
    const name = member.name ?? names.get(member.childBatchId ?? "");
    const task = tasks.get(member.taskId ?? "");
    // The shard of a task that has just started can lag behind that of its batch.
    const isExpected = member.taskId !== undefined && member.state !== "ACTIVE" && found?.value.partial !== true;
    return { ...member, name, task, isDeleted: isExpected && task === undefined };
  });
  return { members, nextCursor: page.nextCursor, isWhole: cursor === "" && page.nextCursor === undefined };
}

export const nameOf = (member: Pick<BatchMember, "name" | "number">): string => member.name ?? `#${member.number}`;

/** The page of a member, if it has one. */
export function addressOf({ childBatchId, taskId, isDeleted }: Member): string | undefined {
  if (childBatchId !== undefined) return to(["batches", childBatchId]);
  return taskId === undefined || isDeleted ? undefined : to(["tasks", taskId]);
}

/** The names of the members on which `member` depends. Those on other pages appear as numbers. */
export function dependenciesText(member: Member, members: readonly Member[]): string {
  const names = (member.dependsOn ?? []).map((number) =>
    nameOf(members.find((other) => other.number === number) ?? { number }),
  );
  return [...(member.dependsOnAll === true ? ["all other tasks"] : []), ...names].join(", ");
}
