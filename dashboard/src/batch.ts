/** Reads batches and their members. */
import { previewQuery } from "./access";
import { read } from "./http";
import { elementTexts, inOneLine, memberText } from "./json";
import { to } from "./router";
import type { Batch, BatchCounts, BatchMember, BatchPage, BatchTaskPage, Task, TaskPage } from "./types";

/** Members on a page. A batch that fits on one page is small: the dashboard shows all its dependencies. */
export const MEMBERS_MAX = 100;

export const routeOf = (id: string): string => `v1/codeq/batches/${encodeURIComponent(id)}`;

export const readBatch = async (id: string, signal: AbortSignal): Promise<Batch> =>
  (await read<Batch>(routeOf(id), {}, signal)).value;

export const COUNTED = ["completed", "skipped", "failed", "dead", "cancelled", "active", "waiting"] as const;

/** The number of its members. A child batch counts as one. */
export function sizeOf({ counts }: Batch): number {
  return COUNTED.reduce((sum, state) => sum + (counts[state] ?? 0), 0);
}

/** Whether a batch can no longer change. */
export const isSettled = ({ state }: Batch): boolean => state === "SUCCEEDED" || state === "CANCELLED";

export const FAILURES = ["FAILED", "DEAD"];

export const hasFailed = ({ state }: { state: string }): boolean => FAILURES.includes(state);

/** The number of members in a state. A skipped one has the state `CANCELLED`. */
export function countIn({ counts }: Batch, state: string): number {
  return (counts[state.toLowerCase() as keyof BatchCounts] ?? 0) + (state === "CANCELLED" ? (counts.skipped ?? 0) : 0);
}

/** A task or child batch of a batch. */
export interface Member extends BatchMember {
  batchId: string;
  /** Absent before the member starts, and after its task is deleted. */
  task: Task | undefined;
  /** Its task has ended and was purged, or its retention time is over. The batch still knows how it ended. */
  isDeleted: boolean;
}

export interface MemberPage {
  query: MemberQuery;
  members: Member[];
  nextCursor: string | undefined;
  /** The page has all members of the batch. */
  isWhole: boolean;
}

export interface MemberQuery {
  cursor?: string;
  state?: readonly string[];
}

/** The server ends a page after some thousand members, so this follows the cursor until it has `wanted` ones. */
async function readPage(id: string, query: MemberQuery, signal: AbortSignal, wanted: number): Promise<BatchTaskPage> {
  const tasks: BatchMember[] = [];
  let { cursor } = query;
  do {
    const limit = MEMBERS_MAX - tasks.length;
    const { value } = await read<BatchTaskPage>(`${routeOf(id)}/tasks`, { ...query, cursor, limit }, signal);
    tasks.push(...value.tasks);
    cursor = value.nextCursor;
  } while (cursor !== undefined && tasks.length < Math.min(wanted, MEMBERS_MAX));
  return { tasks, nextCursor: cursor };
}

export async function readMembers(batch: Batch, query: MemberQuery, signal: AbortSignal): Promise<MemberPage> {
  const id = batch.batchId;
  const wanted = query.state?.reduce((sum, state) => sum + countIn(batch, state), 0) ?? MEMBERS_MAX;
  const page = await readPage(id, query, signal, wanted);
  const ids = page.tasks.flatMap((member) => member.taskId ?? []);
  const hasChildren = page.tasks.some((member) => member.childBatchId !== undefined);
  const [found, children] = await Promise.all([
    ids.length > 0
      ? read<TaskPage>("v1/codeq/tasks", { ids, ...previewQuery(), limit: MEMBERS_MAX }, signal)
      : undefined,
    hasChildren ? read<BatchPage>("v1/codeq/batches", { parentId: id, limit: MEMBERS_MAX }, signal) : undefined,
  ]);
  const tasks = new Map(found?.value.tasks.map((task) => [task.id, task]));
  const names = new Map(children?.value.batches.map((child) => [child.batchId, child.name]));
  const members = page.tasks.map((member) => {
    const name = member.name ?? names.get(member.childBatchId ?? "");
    const task = tasks.get(member.taskId ?? "");
    // The shard of a task that has just started can lag behind that of its batch.
    const isExpected = member.taskId !== undefined && member.state !== "ACTIVE" && found?.value.partial !== true;
    return { ...member, batchId: id, name, task, isDeleted: isExpected && task === undefined };
  });
  const isWhole = query.cursor === undefined && query.state === undefined && page.nextCursor === undefined;
  return { query, members, nextCursor: page.nextCursor, isWhole };
}

/** As long as the server's previews. */
const PREVIEW_CHARS = 120;

/** The beginnings of the payloads of a page, by number. The response has whole payloads, so do not poll it. */
export async function readPreviews(
  id: string,
  query: MemberQuery,
  signal: AbortSignal,
): Promise<Map<number, string | undefined>> {
  const { text } = await read(`${routeOf(id)}/tasks`, { ...query, include: "payload", limit: MEMBERS_MAX }, signal);
  return new Map(
    elementTexts(inOneLine(memberText(text, "tasks") ?? "[]")).map((member) => [
      Number(memberText(member, "number")),
      memberText(member, "payload")?.slice(0, PREVIEW_CHARS),
    ]),
  );
}

export const nameOf = (member: Pick<BatchMember, "name" | "number">): string => member.name ?? `#${member.number}`;

/** The page of a member, if it has one. */
export function addressOf({ batchId, number, state, childBatchId, taskId, isDeleted }: Member): string | undefined {
  if (childBatchId !== undefined) return to(["batches", childBatchId]);
  if (state === "WAITING") return to(["tasks", `${batchId}.${number}`]);
  return taskId === undefined || isDeleted ? undefined : to(["tasks", taskId]);
}

/** Names the members that have added `member` and on which it depends. Those on other pages appear as numbers. */
export function relationsText({ parent, dependsOn = [], dependsOnAll }: Member, members: readonly Member[]): string {
  const name = (number: number): string => nameOf(members.find((other) => other.number === number) ?? { number });
  const names = [...(dependsOnAll === true ? ["all other tasks"] : []), ...dependsOn.map(name)];
  return [parent !== undefined && `Added by ${name(parent)}`, names.length > 0 && `Depends on ${names.join(", ")}`]
    .filter(Boolean)
    .join(". ");
}
