/** Why the leader changed, how long it took, and what each node did meanwhile. Works while an election runs. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { download } from "../download";
import { clock, duration, exact, plural } from "../format";
import { readCluster } from "../http";
import { allows, health, now, subscribe } from "../live";
import { prefer, preferences, zone } from "../preferences";
import { place, setQuery, to } from "../router";
import { useResource } from "../resource";
import { samples, useHistory } from "../samples";
import { type Story, layoutOf, storyOf, timeOf, withoutEarlierSnapshots } from "../story";
import type { Election, ElectionEvents, Members, Timeline } from "../types";
import {
  Badge,
  Button,
  Command,
  Empty,
  Fact,
  Facts,
  Failed,
  Loading,
  Panel,
  Region,
  Time,
  copy,
  endpoint,
} from "../ui/basics";
import { Icon } from "../ui/icons";

const EVERY_MS = 2000;
/** The events of one election arrive within a moment. */
const SETTLE_MS = 300;
const ELECTIONS_MAX = 200;
const DAY_MS = 86_400_000;

/** Elections with the same cause: a node that goes away moves all shards that it led. */
interface Cause {
  elections: Election[];
  at: number;
}

/** Shards that move for one reason elect within this time. */
const TOGETHER_MS = 10_000;

function causesOf(elections: readonly Election[]): Cause[] {
  const causes: Cause[] = [];
  for (const election of elections) {
    const at = Date.parse(election.wonAt);
    const last = causes.at(-1);
    const [first] = last?.elections ?? [];
    const isSame =
      first?.previous === election.previous && first.cause === election.cause && first.group !== election.group;
    if (last !== undefined && isSame && at - last.at < TOGETHER_MS) last.elections.push(election);
    else causes.push({ elections: [election], at });
  }
  return causes.reverse();
}

export function Elections(): JSX.Element {
  const { query } = place.value;
  const [group, term] = [query.get("group"), query.get("term")];
  const isFollowing = term === null;
  const found = useResource(
    `${group ?? ""} ${term ?? ""}`,
    async (signal) => {
      const [list, timeline, members] = await Promise.all([
        readCluster<{ elections: Election[] }>("elections", { last: ELECTIONS_MAX }, signal),
        readCluster<Timeline>("timeline", term === null ? { last: 1 } : { group: group ?? "0", term }, signal),
        readCluster<Members>("nodes", {}, signal),
      ]);
      return { elections: list.elections, timeline, members: members.nodes.map((node) => node.name) };
    },
    allows("clusterView").allowed ? EVERY_MS * 5 : EVERY_MS,
  );
  const { reload } = found;
  useEffect(() => {
    if (!allows("clusterView").allowed) return;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const stop = subscribe("cluster", (event) => {
      if (!event.event.startsWith("raft.")) return;
      clearTimeout(timer);
      timer = setTimeout(reload, SETTLE_MS);
    });
    return () => {
      stop();
      clearTimeout(timer);
    };
  }, [reload]);

  const last = found.value?.timeline.elections.at(-1);
  const told = last && { ...last, events: withoutEarlierSnapshots(last.events) };
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Elections</h1>
        <Button pressed={isFollowing} icon="play" onClick={() => setQuery({ group: undefined, term: undefined })}>
          {isFollowing ? "Following the latest" : "Follow the latest"}
        </Button>
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={reload} />}
      {found.value === undefined ? (
        found.problem === undefined && <Loading />
      ) : found.value.elections.length === 0 && told === undefined ? (
        <section class="panel" aria-label="Elections">
          <Empty icon="elections" title="No elections">
            <p>
              A single node without a peer port elects nobody. Start a cluster of three to survive the loss of a node:
            </p>
            <Command label="Command that starts a cluster" text="codeq dev --nodes 3" />
          </Empty>
        </section>
      ) : (
        <>
          <Day elections={found.value.elections} />
          <div class="elections">
            <List causes={causesOf(found.value.elections)} shown={told} />
            {told === undefined ? (
              <Empty icon="search" title="No node keeps this election any more" />
            ) : (
              <Detail told={told} missing={found.value.timeline.missing} members={found.value.members} />
            )}
          </div>
        </>
      )}
    </>
  );
}

/** The last 24 hours as a strip. The list has the same elections as links. */
function Day({ elections }: { elections: readonly Election[] }): JSX.Element {
  const end = now.value;
  const recent = elections.filter((election) => end - Date.parse(election.wonAt) < DAY_MS);
  const worst = Math.max(0, ...recent.map((election) => election.outageMs ?? 0));
  const more = recent.length >= ELECTIONS_MAX ? "At least " : "";
  const text =
    recent.length === 0
      ? "No elections in the last 24 hours"
      : `${more}${plural(recent.length, "election")} in the last 24 hours${worst === 0 ? "" : `, longest outage ${duration(worst)}`}`;
  return (
    <section class="panel day" aria-label="Last 24 hours">
      <p>{text}</p>
      <div aria-hidden="true">
        {recent.map((election) => (
          <i
            key={`${election.group} ${election.term}`}
            class={election.cause === "transfer" || election.cause === "bootstrap" ? "planned" : ""}
            style={{ left: `${100 - ((end - Date.parse(election.wonAt)) / DAY_MS) * 100}%` }}
          />
        ))}
      </div>
      <p class="fine" aria-hidden="true">
        <span>24 h ago</span>
        <span>12 h</span>
        <span>now</span>
      </p>
    </section>
  );
}

function List({ causes, shown }: { causes: readonly Cause[]; shown: ElectionEvents | undefined }): JSX.Element {
  return (
    <ol class="causes" aria-label="Elections, latest first">
      {causes.map(({ elections, at }) => {
        const [first] = elections;
        if (first === undefined) return null;
        const worst = Math.max(...elections.map((election) => election.outageMs ?? 0));
        const isShown = elections.some((election) => election.group === shown?.group && election.term === shown.term);
        return (
          <li key={`${first.group} ${first.term}`}>
            <a
              href={to(["elections"], { group: String(first.group), term: String(first.term) })}
              aria-current={isShown ? "true" : undefined}
            >
              <b>{first.leader} leads</b>
              <small>
                <Time at={at} />
              </small>
              <span>{first.sentence}</span>
              <small>
                {elections.length > 1 && `${elections.length} shards, `}
                {first.outageMs === null ? `term ${first.term}` : `outage of ${duration(worst)}`}
              </small>
            </a>
            {elections.length > 1 && (
              <p>
                {elections.map((election) => (
                  <a
                    key={election.group}
                    href={to(["elections"], { group: String(election.group), term: String(election.term) })}
                  >
                    shard {election.group}
                  </a>
                ))}
              </p>
            )}
          </li>
        );
      })}
    </ol>
  );
}

function Detail({
  told,
  missing,
  members,
}: {
  told: ElectionEvents;
  missing: readonly string[];
  members: readonly string[];
}): JSX.Element {
  const { election } = told;
  const story = storyOf(told, members);
  const isRunning = election == null;
  return (
    <div class="election">
      <section class="panel" aria-label="Summary">
        <header>
          <h2>
            {isRunning ? "No candidate has won yet" : `${election.leader} leads since term ${election.term}`}
            {isRunning && health.value?.leader === undefined && <Badge tone="bad">No leader</Badge>}
          </h2>
          <span class="fine">shard {told.group}</span>
        </header>
        <div class="body">
          <p class="cause">{isRunning ? "Candidates need the votes of a majority." : `Cause: ${election.sentence}.`}</p>
          {election != null && <Durations election={election} />}
        </div>
      </section>
      <Panel title="What each node did" aside={<Explain />}>
        <Diagram story={story} />
        {missing.length > 0 && (
          <p class="body fine">
            No data from {missing.join(", ")}: {missing.length === 1 ? "it does" : "they do"} not answer. Their side of
            the story is missing.
          </p>
        )}
      </Panel>
      <Felt story={story} />
      <div class="columns">
        <EventList told={told} start={story.leaderless?.from} />
        {election != null && <Votes election={election} />}
      </div>
    </div>
  );
}

const PHASES = {
  detect: {
    name: "Detect",
    text: "The followers hear no leader. They wait for their election timeout before they act, so that a short hiccup causes no election.",
  },
  elect: {
    name: "Elect",
    text: "A follower asks whether it could win, then requests votes in a new term. It needs a majority.",
  },
  ready: {
    name: "Ready",
    text: "The new leader writes an entry of its own term. Once a majority has it, the leader accepts writes.",
  },
} as const;

function Explain(): JSX.Element {
  return (
    <Button
      kind="quiet"
      pressed={preferences.value.explain}
      onClick={() => prefer({ explain: !preferences.value.explain })}
    >
      Explain
    </Button>
  );
}

/** The outage and its parts, to scale. */
function Durations({ election }: { election: Election }): JSX.Element {
  const parts = [
    { phase: PHASES.detect, ms: election.detectMs },
    { phase: PHASES.elect, ms: election.electMs },
    { phase: PHASES.ready, ms: election.readyMs },
  ];
  const total = parts.reduce((sum, part) => sum + (part.ms ?? 0), 0);
  return (
    <div class="durations">
      <p>
        <b>{duration(total)}</b>
        <span>{election.outageMs === null ? "to the first leader" : "without a leader"}</span>
      </p>
      {election.basis === "traffic" && election.outageMs !== null && (
        <p data-tip="From the last write before the election to the first one after it">
          <b>{duration(election.outageMs)}</b>
          <span>without writes</span>
        </p>
      )}
      <ol>
        {parts.map(({ phase, ms }) => (
          <li
            key={phase.name}
            class={phase.name.toLowerCase()}
            style={{ flexGrow: total === 0 ? 1 : (ms ?? 0) / total }}
          >
            <i />
            {phase.name} <b>{duration(ms)}</b>
          </li>
        ))}
      </ol>
    </div>
  );
}

/** Measures of the drawing, in pixels. */
const LANE = 64;
/** Longest name of a node in the drawing, in letters. */
const NAME_MAX = 20;
const TOP = 34;
const END = 44;

function useWidth(): { element: { current: HTMLDivElement | null }; width: number } {
  const element = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(600);
  useEffect(() => {
    const host = element.current;
    if (host === null) return;
    const observer = new ResizeObserver(() => setWidth(host.clientWidth));
    observer.observe(host);
    return () => observer.disconnect();
  }, []);
  return { element, width };
}

function Diagram({ story }: { story: Story }): JSX.Element {
  const { element, width } = useWidth();
  const { nodes, marks, phases, leaderless } = story;
  const left = 30 + 7.6 * Math.min(NAME_MAX, Math.max(...nodes.map((node) => node.length)));
  const layout = layoutOf(story, width - left - END);
  const x = (at: number): number => left + layout.x(at);
  const markX = (row: number): number => left + (layout.places[row] ?? 0);
  const y = (node: string): number => TOP + nodes.indexOf(node) * LANE + 16;
  const height = TOP + nodes.length * LANE + 26;
  const start = leaderless?.from ?? story.from;
  const summary = marks.map((mark) => `${mark.node} ${mark.label}`).join(", ");
  return (
    <div ref={element}>
      <Region label="Timeline of the nodes">
        <svg
          class="diagram"
          width={layout.width + left + END}
          height={height}
          role="img"
          aria-label={`Timeline: ${summary}. The list of events has the details.`}
        >
          {leaderless !== undefined && (
            <g class="leaderless">
              <rect
                x={x(leaderless.from)}
                y={TOP - 6}
                width={Math.max(2, x(leaderless.to) - x(leaderless.from))}
                height={nodes.length * LANE + 4}
              />
            </g>
          )}
          {phases.map((phase) => (
            <g key={phase.name} class={`phase ${phase.name}`}>
              <path d={`M${x(phase.from) + 1} 24H${x(phase.to) - 1}`} />
              <text x={(x(phase.from) + x(phase.to)) / 2} y={14}>
                {PHASES[phase.name].name.toLowerCase()} {duration(phase.to - phase.from)}
              </text>
            </g>
          ))}
          {nodes.map((node) => (
            <text key={node} class="lane" x={14} y={y(node) + 5}>
              {node.length > NAME_MAX ? `${node.slice(0, NAME_MAX - 1)}…` : node}
            </text>
          ))}
          {story.roles.map((span) => (
            <rect
              key={`${span.node}${span.from}`}
              class={`role ${span.role}`}
              x={x(span.from)}
              y={y(span.node) - 5}
              width={Math.max(1, x(span.to) + (span.to === story.to ? 14 : 0) - x(span.from))}
              height={10}
              data-tip={`${span.node}: ${span.role}`}
            />
          ))}
          {story.terms.map((span) => (
            <rect
              key={`${span.node}${span.from}`}
              class={Number(span.role) % 2 === 0 ? "term even" : "term odd"}
              x={x(span.from)}
              y={y(span.node) + 7}
              width={Math.max(1, x(span.to) + (span.to === story.to ? 14 : 0) - x(span.from))}
              height={4}
              data-tip={`${span.node}: term ${span.role}`}
            />
          ))}
          {story.arrows.map((arrow, row) => (
            <path
              key={row}
              class={`arrow ${arrow.kind} ${arrow.isGranted === false ? "refused" : ""}`}
              d={`M${x(arrow.from.at)} ${y(arrow.from.node)}L${x(arrow.to.at)} ${y(arrow.to.node)}`}
            />
          ))}
          {marks.map((mark, row) => (
            <g
              key={row}
              class={`mark ${mark.tone}`}
              data-tip={`${mark.node}: ${mark.text}\n+${duration(mark.at - start)}`}
            >
              <circle cx={markX(row)} cy={y(mark.node)} r={5.5} />
              <text x={markX(row)} y={y(mark.node) + 26}>
                {mark.label}
              </text>
            </g>
          ))}
          <text class="axis" x={x(start)} y={height - 8}>
            0
          </text>
          {marks.map((mark, row) => {
            const before = marks[row - 1];
            const isClose = before !== undefined && markX(row) - markX(row - 1) < 44;
            return mark.at <= start || isClose ? null : (
              <text key={row} class="axis" x={markX(row)} y={height - 8}>
                {duration(mark.at - start)}
              </text>
            );
          })}
        </svg>
      </Region>
      {preferences.value.explain && (
        <dl class="explained">
          {phases.map((phase) => (
            <div key={phase.name} class={phase.name}>
              <dt>{PHASES[phase.name].name}</dt>
              <dd>{PHASES[phase.name].text}</dd>
            </div>
          ))}
          <div>
            <dt>Bars</dt>
            <dd>
              Thick: the role of the node. Thin: its term; a node with another pattern has not heard of the new term.
              Times are not to scale.
            </dd>
          </div>
        </dl>
      )}
    </div>
  );
}

/** Seconds before and after the outage. */
const AROUND_S = 15;

/** What clients felt: completed tasks in each second around the outage. */
function Felt({ story }: { story: Story }): JSX.Element | null {
  useHistory();
  const gap = story.leaderless;
  if (gap === undefined) return null;
  const [from, to] = [gap.from - AROUND_S * 1000, gap.to + AROUND_S * 1000];
  const all = samples.value;
  const [times, completed, waits] = [all.column("at"), all.column("completed"), all.column("waitP99")];
  const seconds = times
    .map((at, row) => ({ at: at ?? 0, completed: completed[row] ?? 0, wait: waits[row] ?? null }))
    .filter((second) => second.at - 1000 >= from && second.at <= to);
  if (seconds.length < 2) return null;
  const highest = Math.max(1, ...seconds.map((second) => second.completed));
  const longest = Math.max(0, ...seconds.map((second) => second.wait ?? 0));
  const place = (at: number): number => ((at - from) / (to - from)) * 100;
  return (
    <Panel title="What clients felt" aside={<span class="fine">Longest wait for a worker: {duration(longest)}</span>}>
      <div class="felt body">
        <div
          role="img"
          aria-label={`Completed tasks per second, at most ${highest}. The outage lasted ${duration(gap.to - gap.from)}.`}
        >
          <i
            class="gap"
            style={{ left: `${place(gap.from)}%`, width: `${Math.max(0.4, place(gap.to) - place(gap.from))}%` }}
          />
          {seconds.map((second) => (
            <b
              key={second.at}
              style={{
                left: `${place(second.at - 1000)}%`,
                width: `${(1000 / (to - from)) * 100}%`,
                height: `${(second.completed / highest) * 100}%`,
              }}
              data-tip={`${clock(second.at, zone())}: ${plural(second.completed, "task")} completed${second.wait === null ? "" : `, wait p99 ${duration(second.wait)}`}`}
            />
          ))}
        </div>
        <p class="fine">
          <span>{clock(from, zone())}</span>
          <span>completed tasks per second</span>
          <span>{clock(to, zone())}</span>
        </p>
      </div>
    </Panel>
  );
}

function Votes({ election }: { election: Election }): JSX.Element {
  return (
    <Panel title="Votes">
      <div class="body">
        <Facts>
          {election.votes.map((vote) => (
            <Fact key={vote.node} name={vote.node}>
              <span class={vote.granted ? "tone-completed" : "tone-dead"}>
                <Icon name={vote.granted ? "check" : "close"} />
              </span>{" "}
              {vote.granted ? `for ${election.leader}` : `refused: ${vote.reason}`}
            </Fact>
          ))}
          <Fact name="Required">{election.needed}</Fact>
          <Fact name="Attempts">{election.attempts}</Fact>
          <Fact name="Won">{exact(Date.parse(election.wonAt), zone())}</Fact>
        </Facts>
      </div>
    </Panel>
  );
}

/** `+12 ms` after the loss of the leader, `−8 ms` before it. */
const offset = (ms: number): string => `${ms < 0 ? "−" : "+"}${duration(Math.abs(ms))}`;

/** The same events as text, for those who do not see the drawing, and to pass on. */
function EventList({ told, start: lost }: { told: ElectionEvents; start: number | undefined }): JSX.Element {
  const [first] = told.events;
  const start = lost ?? (first === undefined ? 0 : timeOf(first));
  const lines = told.events.map(
    (event) => `${(timeOf(event) - start).toFixed(1).padStart(9)} ms  ${event.node.padEnd(12)} ${event.msg}`,
  );
  return (
    <Panel
      title="Events"
      aside={
        <span class="small">
          <Button kind="quiet" icon="copy" onClick={() => copy(lines.join("\n"))}>
            Text
          </Button>
          <Button
            kind="quiet"
            icon="download"
            onClick={() => download(`election-${told.group}-${told.term}.json`, [JSON.stringify(told, null, 2)])}
          >
            JSON
          </Button>
        </span>
      }
    >
      <ol class="raft-events body" tabIndex={0} aria-label="Events">
        {told.events.map((event) => (
          <li key={`${event.hlc}${event.node}`}>
            <span>{offset(timeOf(event) - start)}</span>
            <b>{event.node}</b>
            <span>{event.msg}</span>
          </li>
        ))}
      </ol>
      <div class="body">
        <Command
          label="Command that prints this timeline"
          text={`codeq cluster timeline --group ${told.group} --term ${told.term} --endpoints ${endpoint()}`}
        />
      </div>
    </Panel>
  );
}
