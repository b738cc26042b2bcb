/** The dependencies among all members of a batch, and their drawing in columns from left to right. */
import type { BatchMember } from "./types";

type Vertex = Pick<BatchMember, "number" | "dependsOn" | "dependsOnAll" | "parent">;

/** The members that one depends on by name, and the one that has added it. They all have lower numbers. */
const sourcesOf = ({ dependsOn = [], parent }: Vertex): number[] =>
  parent === undefined || dependsOn.includes(parent) ? dependsOn : [...dependsOn, parent];

/**
 * The members that `dependsOnAll` waits for: those that neither have it nor follow one that has. The children of such a
 * task follow it, or the graph would have a cycle.
 */
function awaitedByAll<T extends Vertex>(members: readonly T[]): T[] {
  const late = new Set<number>();
  for (const member of members)
    if (member.dependsOnAll === true || sourcesOf(member).some((other) => late.has(other))) late.add(member.number);
  return members.filter((member) => !late.has(member.number));
}

/** The members that depend on `member`, by name or with `dependsOnAll`. */
export function dependentsOf<T extends Vertex>(member: T, members: readonly T[]): T[] {
  const isAwaited = awaitedByAll(members).includes(member);
  return members.filter(
    ({ dependsOn = [], dependsOnAll = false }) => dependsOn.includes(member.number) || (dependsOnAll && isAwaited),
  );
}

interface Edge {
  from: number;
  to: number;
  /** It stands for `dependsOn`, `dependsOnAll` or `parent`. */
  kind: "named" | "of-all" | "added";
}

/** For `dependsOnAll`, an edge comes from the end of each chain. The rest of the chain is implied. */
function edgesOf(members: readonly Vertex[]): Edge[] {
  const awaited = awaitedByAll(members);
  const inner = new Set(awaited.flatMap(sourcesOf));
  const ends = awaited.map((member) => member.number).filter((number) => !inner.has(number));
  // The children of a discarded run are no longer members.
  const present = new Set(members.map((member) => member.number));
  return members.flatMap((member) => {
    const { number: to, dependsOn = [], dependsOnAll = false } = member;
    const sources = sourcesOf(member).filter((from) => present.has(from));
    return [
      ...sources.map((from): Edge => ({ from, to, kind: dependsOn.includes(from) ? "named" : "added" })),
      ...(dependsOnAll ? ends : [])
        .filter((from) => !sources.includes(from))
        .map((from): Edge => ({ from, to, kind: "of-all" })),
    ];
  });
}

/** The column of each member: the length of the longest chain of dependencies before it. */
function columnsOf(edges: readonly Edge[]): (number: number) => number {
  const known = new Map<number, number>();
  const columnOf = (number: number): number => {
    const column =
      known.get(number) ??
      Math.max(0, ...edges.filter((edge) => edge.to === number).map((edge) => columnOf(edge.from) + 1));
    known.set(number, column);
    return column;
  };
  return columnOf;
}

/** Lengths are in rem, so that the drawing grows with the letters. */
export const BOX = { width: 12.5, height: 3.5 };
const COLUMN_GAP = 2.25;
const ROW_GAP = 0.6;
const COLUMN = BOX.width + COLUMN_GAP;

export interface Drawing<T> {
  width: number;
  height: number;
  /** Column by column, with their upper left corners. */
  boxes: { member: T; x: number; y: number }[];
  /** `path` is an SVG path that ends at the left side of a box. */
  lines: (Edge & { path: string })[];
}

/**
 * Places each box as near as possible to the height of its highest dependency. The lines from a member to later
 * columns share a lane between the boxes of the columns that they cross, so no line runs behind a box.
 */
export function drawingOf<T extends Vertex>(members: readonly T[]): Drawing<T> {
  const edges = edgesOf(members);
  const columnOf = columnsOf(edges);
  const boxes: Drawing<T>["boxes"] = [];
  /** For each column, the height of the middle of each box and lane, by the number of its member. */
  const heights: Map<number, number>[] = [];
  const heightOf = (number: number, column: number): number => heights[column]?.get(number) ?? 0;
  const last = Math.max(0, ...members.map((member) => columnOf(member.number)));
  let height = 0;
  for (let column = 0; column <= last; column += 1) {
    const crossing = edges.filter((edge) => columnOf(edge.from) < column && column < columnOf(edge.to));
    const lanes = [...new Set(crossing.map((edge) => edge.from))].map((number) => ({
      number,
      member: undefined,
      wanted: heightOf(number, column - 1),
    }));
    const own = members
      .filter((member) => columnOf(member.number) === column)
      .map((member) => {
        const sources = edges.filter((edge) => edge.to === member.number);
        const wanted = column === 0 ? 0 : Math.min(...sources.map((edge) => heightOf(edge.from, column - 1)));
        return { number: member.number, member, wanted };
      });
    const placed = new Map<number, number>();
    let top = 0;
    for (const { number, member, wanted } of [...own, ...lanes].sort((a, b) => a.wanted - b.wanted)) {
      const half = member === undefined ? 0 : BOX.height / 2;
      const middle = Math.max(wanted, top + half);
      placed.set(number, middle);
      if (member !== undefined) boxes.push({ member, x: column * COLUMN, y: middle - half });
      top = middle + half + ROW_GAP;
    }
    heights.push(placed);
    height = Math.max(height, top);
  }

  const pathOf = ({ from, to }: Edge): string => {
    const [first, end] = [columnOf(from), columnOf(to)];
    let path = `M${first * COLUMN + BOX.width} ${heightOf(from, first)}`;
    for (let column = first + 1; column <= end; column += 1) {
      const [x, before] = [column * COLUMN, heightOf(from, column - 1)];
      const y = heightOf(column === end ? to : from, column);
      path += `C${x - COLUMN_GAP / 2} ${before} ${x - COLUMN_GAP * 0.7} ${y} ${x - COLUMN_GAP / 7} ${y}`;
      path += `H${column === end ? x : x + BOX.width}`;
    }
    return path;
  };
  const lines = edges.map((edge) => ({ ...edge, path: pathOf(edge) }));
  return { width: last * COLUMN + BOX.width, height, boxes, lines };
}
