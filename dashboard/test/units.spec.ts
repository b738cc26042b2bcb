import { readFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { duration, secondsIn, shortId, timeText, wallTime } from "../src/format";
import { BOX, dependentsOf, drawingOf } from "../src/graph";
import { elementTexts, indented, memberText } from "../src/json";
import { periodsOf, withoutType } from "../src/life";
import { NO_EVENT, layoutOf, storyOf, withoutEarlierSnapshots } from "../src/story";
import type { ClusterEvent } from "../src/types";
import { whenText } from "../src/when";
import { TYPES_FILE, generateTypes } from "./support/types.ts";

/** Goal: durations are short, have a unit, and never claim more than was measured. */
test("durations @quick", () => {
  const cases: [number, string][] = [
    [0, "0 ms"],
    [0.4, "0.4 ms"],
    [842, "842 ms"],
    [4230, "4.2 s"],
    [41_000, "41 s"],
    [59_900, "1 min"],
    [200_000, "3 min 20 s"],
    [187_200_000, "2 d 4 h"],
  ];
  for (const [ms, text] of cases) expect(duration(ms)).toBe(text);
  expect(shortId("981187cf-092c-8000-8000-00000fa40000")).toBe("…fa40000");
  expect(shortId("981187cf-092c-8000-8000-000000000001")).toBe("…0001");
  expect(shortId("981187cf-092c-8000-8012-000000070001")).toBe("…12000000070001");
});

/** Goal: the form of a policy writes durations as the flags do, and reads them again. */
test("durations of policies @quick", () => {
  for (const [seconds, text] of [
    [0.25, "250ms"],
    [90, "1m30s"],
    [5400, "1h30m"],
    [604_800, "7d"],
  ] as const) {
    expect(timeText(seconds)).toBe(text);
    expect(secondsIn(text)).toBe(seconds);
  }
  expect(secondsIn("5 min")).toBeNaN();
});

/** Goal: pages show cron expressions in words, and times with an offset by the clocks of their place. */
test("times of schedules @quick", () => {
  for (const [cron, text] of [
    ["30 2 * * 1-5", "At 02:30, Monday through Friday"],
    ["@daily", "At 00:00, every day"],
    ["0 9 * * MON#1", "At 09:00, on the first Monday of the month"],
    ["not one", "not one"],
    ["*/15 * * * *", "Every 15 minutes"],
    ["*/120 * * * *", "Every hour"],
    ["*/45 * * * *", "At 0 and 45 minutes past the hour"],
    ["*/7 * * * *", "Every 7 minutes, minutes 0 through 56 past the hour"],
    ["10-50/90 * * * *", "At 10 minutes past the hour"],
    ["*/45 * * * * *", "At 0 and 45 seconds past the minute"],
    ["0 */7 * * *", "At 00:00, 07:00, 14:00 and 21:00"],
    ["0 */48 * * *", "At 00:00, every day"],
    ["0 0 */10 * *", "At 00:00, on day 1, 11, 21, and 31 of the month"],
    ["0 0 1 */5 *", "At 00:00, on day 1 of the month, only in January, June, and November"],
    ["0 0 * * */2", "At 00:00, only on Sunday, Tuesday, Thursday, and Saturday"],
    ["0 0 * * */7", "At 00:00, only on Sunday"],
  ] as const)
    expect(whenText({ cron })).toBe(text);
  expect(whenText({ intervalSeconds: 900 })).toBe("Every 15 min");
  expect(whenText({ intervalSeconds: 907_200 })).toBe("Every 10 d 12 h");
  expect(wallTime("2026-01-31T02:30:00+09:00")).toBe("Sat 2026-01-31 02:30");
});

/** Goal: the text of a payload survives, whatever is in it. */
test("payloads keep their letters @quick", () => {
  const payload = '{"n":12345678901234567890,"s":"a \\"}]\\\\", "e":[ ],"l":[1,{"x":null}]}';
  const body = `{"id":"1","payload":${payload},"state":"READY"}`;
  expect(memberText(body, "payload")).toBe(payload);
  expect(memberText(body, "result")).toBeUndefined();
  expect(elementTexts(`[${payload}, 2 ,"x,]"]`)).toEqual([payload, "2", '"x,]"']);
  const text = indented(payload)
    .map((token) => token.text)
    .join("");
  expect(text).toContain('"n": 12345678901234567890,\n  "s": "a \\"}]\\\\",\n  "e": [],\n  "l": [\n    1,');
  expect(indented('"cut off')).toEqual([{ kind: "string", text: '"cut off' }]);
});

/** Goal: a history becomes periods, in which an extended lease starts nothing new. */
test("the life of a task @quick", () => {
  const at = (second: number): string => `2026-01-01T00:00:0${second}.000Z`;
  const periods = periodsOf([
    { type: "created", at: at(0), to: "READY" },
    { type: "claimed", at: at(1), to: "LEASED", attempt: 1, actor: { kind: "worker", workerId: "w" } },
    { type: "extended", at: at(2), to: "LEASED", attempt: 1 },
    { type: "retry", at: at(3), to: "DELAYED", reason: "busy" },
  ]);
  expect(periods.map((period) => [period.state, (period.to ?? 0) - period.from])).toEqual([
    ["READY", 1000],
    ["LEASED", 2000],
    ["DELAYED", -Date.parse(at(3))],
  ]);
  expect(periods[1]).toMatchObject({ attempt: 1, worker: "w", end: "retry", reason: "busy" });
});

/** Goal: the drawing of an election shows the node that is gone, and its labels do not touch. */
test("the story of an election @quick", () => {
  const event = (ms: number, node: string, name: string, more: object = {}): ClusterEvent => ({
    ...NO_EVENT,
    event: name,
    ts: `2026-01-01T00:00:01.${String(ms).padStart(3, "0")}Z`,
    hlc: String(ms),
    msg: name,
    node,
    level: "info",
    term: 2,
    ...more,
  });
  const story = storyOf(
    {
      group: 0,
      term: 2,
      election: {
        ...{
          number: 2,
          leaderId: "",
          group: 0,
          term: 2,
          wonAt: "2026-01-01T00:00:01.030Z",
          leader: "b",
          previous: "a",
          cause: "timeout",
        },
        ...{
          sentence: "",
          needed: 2,
          votes: [],
          attempts: 1,
          detectMs: 600,
          electMs: 20,
          readyMs: 10,
          outageMs: 630,
          basis: "contact",
        },
      },
      events: [
        event(10, "b", "raft.heartbeat.timeout", { lastLeader: "a" }),
        event(11, "b", "raft.candidate"),
        event(15, "c", "raft.vote.cast", { for: "b", granted: true, pre: false }),
        event(20, "b", "raft.vote.received", { from: "c" }),
        event(30, "b", "raft.election.won"),
        event(40, "b", "raft.leader.ready"),
      ],
    },
    ["a", "b", "c"],
  );
  expect(story.marks.map((mark) => `${mark.node} ${mark.label}`)).toEqual([
    "a gone",
    "b timeout",
    "b candidate",
    "c yes",
    "b won",
    "b ready",
  ]);
  const names = ["raft.snapshot.taken", "raft.prevote.started", "raft.snapshot.installed"];
  const kept = withoutEarlierSnapshots(names.map((name, ms) => event(ms, "b", name)));
  expect(kept.map((one) => one.event)).toEqual(names.slice(1));
  expect(story.arrows).toHaveLength(2);
  expect((story.leaderless?.to ?? 0) - (story.leaderless?.from ?? 0)).toBeCloseTo(630);
  const places = layoutOf(story, 300).places;
  expect((places[2] ?? 0) - (places[1] ?? 0)).toBeGreaterThan(50);
});

/** Goal: `dependsOnAll` follows the server's rule, also for members that were added later, and no box covers another. */
test("the graph of a batch @quick", () => {
  const first = { number: 0 };
  const report = { number: 3, dependsOn: [2] };
  const members = [
    first,
    { number: 1, dependsOn: [0] },
    { number: 2, dependsOnAll: true },
    report,
    { number: 4, dependsOnAll: true },
    { number: 5 },
  ];
  expect(dependentsOf(first, members).map((member) => member.number)).toEqual([1, 2, 4]);
  expect(dependentsOf(report, members)).toEqual([]);

  const { boxes, lines } = drawingOf(members);
  expect(lines.map(({ from, to }) => `${from}>${to}`)).toEqual(["0>1", "1>2", "5>2", "2>3", "1>4", "5>4"]);
  const columns = [...new Set(boxes.map((box) => box.x))].map((x) => boxes.filter((box) => box.x === x));
  expect(columns.map((column) => column.map((box) => box.member.number))).toEqual([[0, 5], [1], [2, 4], [3]]);
  for (const [upper, lower] of columns) expect(lower?.y ?? Infinity).toBeGreaterThan((upper?.y ?? 0) + BOX.height);
});

/** Goal: an added task follows its parent, also one with `dependsOnAll`, and no line begins at a discarded task. */
test("added tasks in the graph @quick", () => {
  const { boxes, lines } = drawingOf([
    { number: 0 },
    { number: 1, dependsOnAll: true },
    { number: 3, parent: 0, dependsOn: [2] },
    { number: 4, parent: 1 },
  ]);
  expect(lines.map(({ from, to, kind }) => `${from}>${to} ${kind}`)).toEqual(["3>1 of-all", "0>3 added", "1>4 added"]);
  expect(boxes.map((box) => box.member.number)).toEqual([0, 3, 1, 4]);
});

/** Goal: a message that begins with its type does not repeat it. */
test("the type of an error appears once @quick", () => {
  const messages = ["Error: 502", "Error", "Errors: 2", "502"];
  expect(messages.map((message) => withoutType(message, "Error"))).toEqual(["502", "", "Errors: 2", "502"]);
});

/** Goal: the type checker compares the pages with the API as it is now. */
test("the types match the description of the API @quick", async () => {
  const outdated = "src/types.ts is outdated: run `npm run types` and `npm run build`, and commit the result";
  expect(readFileSync(TYPES_FILE, "utf8"), outdated).toBe(await generateTypes());
});
