/** The events of an election as a drawing: lanes of nodes, their roles over time, marks, and the requests between them. */
import type { ClusterEvent, ElectionEvents } from "./types";

export interface Mark {
  /** Milliseconds since 1970, with fractions. */
  at: number;
  node: string;
  label: string;
  tone: "good" | "bad" | "warn" | "plain";
  /** The whole event in words. */
  text: string;
}

export interface Span {
  node: string;
  role: string;
  from: number;
  to: number;
}

export interface Arrow {
  from: { node: string; at: number };
  to: { node: string; at: number };
  kind: "pre-vote" | "vote";
  /** An answer, given or refused. */
  isGranted?: boolean;
}

export interface Phase {
  name: "detect" | "elect" | "ready";
  from: number;
  to: number;
}

export interface Story {
  nodes: string[];
  from: number;
  to: number;
  marks: Mark[];
  roles: Span[];
  /** `role` is the term. */
  terms: Span[];
  arrows: Arrow[];
  phases: Phase[];
  /** The time in which the group accepted no writes. */
  leaderless: { from: number; to: number; isOver: boolean } | undefined;
}

/** Marks that fit beside each other. The list of events has all of them. */
const MARKS_MAX = 60;

/** Time of an event, with microseconds, which `Date.parse` drops. */
export function timeOf(event: ClusterEvent): number {
  const fraction = /\.(\d+)Z$/.exec(event.ts)?.[1] ?? "0";
  return Math.floor(Date.parse(event.ts) / 1000) * 1000 + Number(`0.${fraction}`) * 1000;
}

const text = (event: ClusterEvent, field: string): string => {
  const value = event[field];
  return typeof value === "string" || typeof value === "number" ? String(value) : "";
};

function markOf(event: ClusterEvent): Pick<Mark, "label" | "tone"> | undefined {
  switch (event.event) {
    case "raft.heartbeat.timeout":
      return { label: "timeout", tone: "warn" };
    case "raft.leader.closed":
      return { label: "closed", tone: "warn" };
    case "raft.prevote.started":
      return { label: "asks", tone: "plain" };
    case "raft.prevote.lost":
      return { label: "too few", tone: "bad" };
    case "raft.vote.cast":
      return event.granted === true ? { label: "yes", tone: "good" } : { label: "no", tone: "bad" };
    case "raft.candidate":
      return { label: "candidate", tone: "plain" };
    case "raft.election.timeout":
      return { label: event.split === true ? "split vote" : "no majority", tone: "bad" };
    case "raft.election.won":
      return { label: "won", tone: "good" };
    case "raft.leader.elected":
      return event.node === text(event, "leader") ? undefined : { label: "follows", tone: "plain" };
    case "raft.leader.ready":
      return { label: "ready", tone: "good" };
    case "raft.leader.stepdown":
      return { label: "steps down", tone: "warn" };
    case "raft.transfer.started":
      return { label: "hands over", tone: "plain" };
    case "raft.transfer.failed":
      return { label: "stays leader", tone: "bad" };
    case "raft.started":
      return { label: "starts", tone: "plain" };
    case "raft.snapshot.installed":
      return { label: "snapshot", tone: "plain" };
    case "raft.member.promoted":
      return { label: "promoted", tone: "plain" };
    case "cluster.quorum.lost":
      return { label: "cut off", tone: "bad" };
    default:
      return undefined;
  }
}

/** Leaves out pre-votes that had no effect: those before a candidate's last round, and repeated answers. */
function withoutRepeats(events: readonly ClusterEvent[]): ClusterEvent[] {
  const isPre = (event: ClusterEvent): boolean => event.event.startsWith("raft.prevote.") || event.pre === true;
  const candidateOf = (event: ClusterEvent): string =>
    event.event === "raft.vote.cast" ? text(event, "for") : event.node;
  return events.filter((event, place) => {
    if (!isPre(event)) return true;
    const later = events.slice(place + 1).filter((one) => isPre(one) && candidateOf(one) === candidateOf(event));
    return !later.some(
      (one) =>
        one.event === "raft.prevote.started" ||
        (one.event === "raft.vote.cast" && event.event === one.event && event.node === one.node),
    );
  });
}

/** Events with which an election can begin. */
const BEGINNINGS = /^raft\.(heartbeat\.timeout|leader\.closed|transfer\.started|prevote\.started|candidate)$/;

/** The server adds all events since the previous election, which can be hours ago. */
export function withoutEarlierSnapshots(events: readonly ClusterEvent[]): ClusterEvent[] {
  const begin = events.findIndex((event) => BEGINNINGS.test(event.event));
  return events.filter((event, place) => place >= begin || !event.event.startsWith("raft.snapshot."));
}

export function storyOf(told: ElectionEvents, members: readonly string[]): Story {
  const { election } = told;
  const events = withoutRepeats(told.events);
  const nodes = [...new Set([...members, ...events.map((event) => event.node)])].sort();
  const marks: Mark[] = [];
  for (const event of events) {
    const mark = markOf(event);
    // A node that hears no leader asks at once.
    const hasLostLeader = ["timeout", "closed"].includes(marks.at(-1)?.label ?? "");
    if (mark?.label === "asks" && marks.at(-1)?.node === event.node && hasLostLeader) continue;
    if (mark !== undefined) marks.push({ ...mark, at: timeOf(event), node: event.node, text: event.msg });
  }

  const won =
    election == null
      ? undefined
      : timeOf(events.find((event) => event.event === "raft.election.won") ?? { ...NO_EVENT, ts: election.wonAt });
  const first = Math.min(...marks.map((mark) => mark.at), won ?? Infinity);
  const phases = won === undefined ? [] : phasesOf(told, won);
  const lost = phases[0]?.from ?? first;
  const previous = election?.previous ?? text(events.find((event) => "lastLeader" in event) ?? NO_EVENT, "lastLeader");
  const isSilent =
    previous !== "" && !events.some((event) => event.node === previous) && election?.cause !== "transfer";
  if (isSilent)
    marks.push({ at: lost, node: previous, label: "gone", tone: "bad", text: `last contact with ${previous}` });
  marks.sort((one, other) => one.at - other.at);

  const latest = Math.max(...events.map(timeOf), phases.at(-1)?.to ?? -Infinity, lost);
  // Shows who led before.
  const from = Math.min(first, lost) - LEAD_MS;
  const roles: Span[] = [];
  const terms: Span[] = [];
  for (const node of nodes) {
    const own = events.filter((event) => event.node === node);
    const isPrevious = node === previous;
    roles.push(
      ...spans(
        node,
        isPrevious ? "leader" : "follower",
        from,
        latest,
        own
          .filter((event) => event.event === "raft.role")
          .map((event) => ({ at: timeOf(event), value: text(event, "to") })),
        isPrevious && isSilent ? { at: lost, value: "gone" } : undefined,
      ),
    );
    const begun = own[0]?.term ?? told.term - 1;
    const rises = own.map((event) => ({ at: timeOf(event), value: String(event.term ?? begun) }));
    terms.push(
      ...spans(node, String(Math.min(begun, told.term - 1)), from, latest, isSilent && isPrevious ? [] : rises),
    );
  }
  const isOver = phases.length > 0;
  return {
    nodes,
    from,
    to: latest,
    marks: marks.slice(-MARKS_MAX),
    roles,
    terms,
    arrows: arrowsOf(events),
    phases,
    leaderless: election?.cause === "bootstrap" ? undefined : { from: lost, to: phases.at(-1)?.to ?? latest, isOver },
  };
}

const LEAD_MS = 20;

export const NO_EVENT: ClusterEvent = {
  event: "",
  ts: "",
  hlc: "",
  msg: "",
  node: "",
  nodeId: "",
  level: "",
  boot: "",
  seq: 0,
  clusterId: null,
  group: null,
  term: null,
  role: null,
};

/** The record has the durations; the victory places them. */
function phasesOf({ election }: ElectionEvents, won: number): Phase[] {
  if (election == null) return [];
  const asked = won - (election.electMs ?? 0);
  const phases: Phase[] = [
    { name: "detect", from: asked - (election.detectMs ?? 0), to: asked },
    { name: "elect", from: asked, to: won },
    { name: "ready", from: won, to: won + (election.readyMs ?? 0) },
  ];
  return phases.filter((phase) => phase.to > phase.from);
}

/** Joins changes of a value into spans. */
function spans(
  node: string,
  begun: string,
  from: number,
  to: number,
  changes: readonly { at: number; value: string }[],
  last?: { at: number; value: string },
): Span[] {
  const found: Span[] = [{ node, role: begun, from, to }];
  for (const { at, value } of last === undefined ? changes : [...changes, last]) {
    const open = found.at(-1);
    if (open === undefined || open.role === value) continue;
    open.to = at;
    found.push({ node, role: value, from: at, to });
  }
  return found.filter((span) => span.to > span.from);
}

function arrowsOf(events: readonly ClusterEvent[]): Arrow[] {
  const arrows: Arrow[] = [];
  events.forEach((event, place) => {
    if (event.event !== "raft.vote.cast") return;
    const candidate = text(event, "for");
    if (candidate === event.node) return;
    const kind = event.pre === true ? "pre-vote" : "vote";
    const here = { node: event.node, at: timeOf(event) };
    const asks = kind === "vote" ? ["raft.candidate"] : ["raft.prevote.started"];
    const request = events.slice(0, place).findLast((one) => one.node === candidate && asks.includes(one.event));
    if (request !== undefined) arrows.push({ from: { node: candidate, at: timeOf(request) }, to: here, kind });
    const answers = kind === "vote" ? ["raft.vote.received"] : ["raft.prevote.granted", "raft.prevote.denied"];
    const answer = events
      .slice(place)
      .find((one) => one.node === candidate && answers.includes(one.event) && text(one, "from") === event.node);
    if (answer !== undefined) {
      arrows.push({
        from: here,
        to: { node: candidate, at: timeOf(answer) },
        kind,
        isGranted: event.granted === true,
      });
    }
  });
  return arrows;
}

export interface Layout {
  width: number;
  /** Place of a time. */
  x: (at: number) => number;
  /** Places of the marks, in their order. */
  places: number[];
}

/** Pixels between two moments at least, and for each letter of a label. */
const STEP = 16;
const LETTER = 6.6;
const BETWEEN = 10;

/**
 * Places the story on a line. Votes follow each other within milliseconds, after a wait of hundreds: gaps grow with their logarithm, and
 * labels of one node do not touch.
 */
export function layoutOf(story: Story, width: number): Layout {
  const others = [story.from, story.to, ...story.phases.flatMap((phase) => [phase.from, phase.to])];
  const stops: { at: number; mark?: Mark }[] = [
    ...others.map((at) => ({ at })),
    ...story.marks.map((mark) => ({ at: mark.at, mark })),
  ];
  stops.sort((one, other) => one.at - other.at);
  const ends = new Map<string, number>();
  const places: number[] = [];
  stops.forEach(({ at, mark }, row) => {
    const before = stops[row - 1];
    const gap = before === undefined ? 0 : at - before.at;
    let place = (places.at(-1) ?? 0) + (gap === 0 ? 0 : STEP * (1 + Math.log10(1 + gap)));
    if (mark !== undefined) {
      const half = (mark.label.length * LETTER) / 2;
      place = Math.max(place, (ends.get(mark.node) ?? -half) + half + BETWEEN);
      ends.set(mark.node, place + half);
    }
    places.push(place);
  });
  const needed = places.at(-1) ?? 0;
  const stretch = needed === 0 ? 1 : Math.max(1, width / needed);
  const place = (row: number): number => (places[row] ?? 0) * stretch;
  return {
    width: Math.max(width, needed),
    places: story.marks.map((mark) => place(stops.findIndex((stop) => stop.mark === mark))),
    x: (at) => {
      const next = stops.findIndex((stop) => stop.at >= at);
      if (next <= 0) return next === 0 ? 0 : place(stops.length - 1);
      const [before = 0, after = 0] = [stops[next - 1]?.at, stops[next]?.at];
      return place(next - 1) + ((at - before) / (after - before)) * (place(next) - place(next - 1));
    },
  };
}
