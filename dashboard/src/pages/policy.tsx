/** The rules of a queue: what its policy decides, what the settings decide, how much of its limits is in use, and the form that edits it. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { shownTenant } from "../access";
import { backoffText, count, secondsIn, timeText } from "../format";
import { read, readCluster, request } from "../http";
import { allows } from "../live";
import { type Resource, useResource } from "../resource";
import type { Queue, Settings, Topic, TopicPage, TopicPolicy } from "../types";
import { Button, Fact, Facts, Failed, Loading, Panel, tenantFlags, quoted } from "../ui/basics";
import { ActionDialog, Field, openDialog } from "../ui/dialog";

interface Rule {
  /** Member of the policy. */
  path: string;
  label: string;
  /** Flag of `codeq queue policy set`. */
  flag: string;
  /** `interval`: a limit in whole seconds. */
  kind: "limit" | "interval" | "count" | "seconds" | "text" | "numbers" | "flag";
  /** Member that decides without a value. */
  general?: string;
  /** Setting that decides without a value. */
  setting?: string;
  /** What applies if the setting has no value either. */
  otherwise?: string;
  /** Member whose value applies if it is longer than the setting. */
  least?: string;
  /** Member whose value applies if it is shorter than the setting. */
  most?: string;
  options?: readonly string[];
  hint?: string;
  /** `usesOf` tells how much of this limit is in use. */
  isMeasured?: boolean;
}

const rule = (path: string, label: string, flag: string, kind: Rule["kind"], more: Partial<Rule> = {}): Rule => ({
  path,
  label,
  flag: `--${flag}`,
  kind,
  ...more,
});
const general = "retentionSeconds";
const options = ["fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter"];
const isMeasured = true;

const LIMITS: readonly Rule[] = [
  rule("limits.maxInFlight", "Leased tasks", "max-in-flight", "limit", { isMeasured }),
  rule("maxConsumers", "Workers with tasks", "max-consumers", "limit", { isMeasured }),
  rule("limits.maxPending", "Waiting tasks", "max-pending", "limit", { isMeasured }),
  rule("limits.maxPayloadBytes", "Bytes of a payload", "max-payload-bytes", "limit"),
  rule("limits.claimsPerMinute", "Claims per minute", "claims-per-minute", "limit", { isMeasured }),
  rule("limits.claimIntervalSeconds", "Time between claims", "claim-interval", "interval", {
    hint: "Instead of claims per minute, for example 10m",
  }),
  rule("limits.claimBurst", "Claims at once", "claim-burst", "limit"),
  rule("limits.maxPendingPerKey", "Waiting tasks per fairness key", "max-pending-per-key", "limit"),
  rule("limits.maxInFlightPerKey", "Leased tasks per fairness key", "max-in-flight-per-key", "limit"),
  rule("limits.claimsPerMinutePerKey", "Claims per minute per key", "claims-per-minute-per-key", "limit"),
  rule("limits.claimIntervalSecondsPerKey", "Time between claims per key", "claim-interval-per-key", "interval"),
  rule("limits.claimBurstPerKey", "Claims at once per key", "claim-burst-per-key", "limit"),
];

const GROUPS: readonly { title: string; rules: readonly Rule[] }[] = [
  { title: "Limits", rules: LIMITS },
  {
    title: "Attempts",
    rules: [
      rule("maxAttempts", "Attempts", "max-attempts", "count", {
        setting: "queue.maxAttempts",
        hint: "Also the most that a task can ask for",
      }),
      rule("backoff.policy", "Backoff", "backoff", "text", { setting: "queue.backoff.policy", options }),
      rule("backoff.baseSeconds", "First delay", "backoff-base", "seconds", {
        setting: "queue.backoff.base",
        most: "backoff.maxSeconds",
      }),
      rule("backoff.maxSeconds", "Longest delay", "backoff-max", "seconds", {
        setting: "queue.backoff.max",
        least: "backoff.baseSeconds",
      }),
      rule("maxRunSeconds", "Longest attempt", "max-run", "seconds"),
    ],
  },
  {
    title: "Leases",
    rules: [
      rule("lease.defaultSeconds", "Lease", "lease", "seconds", {
        setting: "queue.lease.default",
        least: "lease.minSeconds",
        most: "lease.maxSeconds",
      }),
      rule("lease.minSeconds", "Shortest lease", "lease-min", "seconds", { setting: "queue.lease.min" }),
      rule("lease.maxSeconds", "Longest lease", "lease-max", "seconds", { setting: "queue.lease.max" }),
    ],
  },
  {
    title: "After the end",
    rules: [
      rule(general, "Keep ended tasks", "retention", "seconds"),
      rule("retention.completedSeconds", "Keep completed", "retention-completed", "seconds", {
        general,
        setting: "queue.retention.completed",
      }),
      rule("retention.failedSeconds", "Keep failed", "retention-failed", "seconds", {
        general,
        setting: "queue.retention.failed",
      }),
      rule("retention.deadLetteredSeconds", "Keep dead", "retention-dead", "seconds", {
        general,
        setting: "queue.retention.deadLettered",
        otherwise: "until redriven or purged",
      }),
      rule("idempotencyWindowSeconds", "Keep idempotency keys", "idempotency-window", "seconds", {
        setting: "queue.idempotencyWindow",
      }),
    ],
  },
  {
    title: "Names",
    rules: [
      rule("priorityTiers", "Priorities", "priority-tiers", "numbers"),
      rule("deadLetterTopicRef", "Label of dead letters", "dead-letter-label", "text"),
    ],
  },
  {
    title: "Shards",
    rules: [
      rule("spread", "Spread over all shards", "spread", "flag", {
        options: ["true", "false"],
        hint: "Ends the exact order. A limit returns the queue to one shard",
      }),
    ],
  },
];
const RULES = GROUPS.flatMap((group) => group.rules);

/** What the fields of the form hold, by the paths of their rules. Empty: the policy does not decide. */
type Texts = Readonly<Record<string, string>>;

type Value = string | boolean | number | readonly number[];

/** The first text that is not empty. */
const first = (...texts: readonly (string | undefined)[]): string | undefined =>
  texts.find((text) => text !== undefined && text !== "");

const isDuration = (kind: Rule["kind"]): boolean => kind === "seconds" || kind === "interval";

function textsOf(policy: TopicPolicy | undefined): Texts {
  const texts = RULES.map(({ path, kind }) => {
    const value = path
      .split(".")
      .reduce<unknown>((from, name) => (from as Record<string, unknown> | undefined)?.[name], policy) as
      Value | undefined;
    const text = value === undefined || value === 0 ? "" : isDuration(kind) ? timeText(Number(value)) : value;
    return [path, String(text)];
  });
  return Object.fromEntries(texts) as Texts;
}

/** The value that a text stands for. An empty text leaves the decision to the settings. */
function valueOf({ kind }: Rule, text: string): Value | undefined {
  if (text === "") return undefined;
  if (kind === "text") return text;
  if (kind === "flag") return text === "true";
  if (kind === "numbers") return text.split(",").map(Number);
  return isDuration(kind) ? secondsIn(text) : Number(text);
}

/** Says how to correct a text that stands for no value. */
function adviceFor({ kind, label }: Rule, text: string): string | undefined {
  if (text === "") return undefined;
  // The server would read 0 as no value.
  if (kind === "seconds" && !(secondsIn(text) > 0))
    return `${label}: write a duration such as 250ms, 30s, 5m, 12h or 7d, or leave it empty`;
  if (kind === "interval" && !(secondsIn(text) > 0 && Number.isInteger(secondsIn(text))))
    return `${label}: write a duration in whole seconds, such as 90s, 10m or 1d, or leave it empty`;
  if (kind === "numbers" && !/^\d+(, ?\d+)*$/.test(text)) return `${label}: write numbers such as 0,5,9`;
  return undefined;
}

/** The value that applies to a rule without one of its own, and its origin. */
function inherited(
  one: Rule,
  texts: Texts,
  settings: Loaded["settings"],
): { value?: string | undefined; origin?: string } {
  const [general = "", least = "", most = ""] = [one.general, one.least, one.most].map((path) => texts[path ?? ""]);
  if (general !== "") return { value: general, origin: "policy" };
  const setting = settings.find(({ name }) => name === one.setting);
  if (setting === undefined) return {};
  if (secondsIn(least) > secondsIn(setting.value)) return { value: least, origin: "policy" };
  if (most !== "" && secondsIn(most) < secondsIn(setting.value)) return { value: most, origin: "policy" };
  return { value: setting.value === "unset" ? one.otherwise : setting.value, origin: setting.origin };
}

/** The server needs a burst with each rate. As in the command line, the default is the claims of one second. */
function withBursts(texts: Texts): Texts {
  const bursts = ["", "PerKey"].map((key): [string, string] => {
    const [burst, perMinute = "", interval = ""] = ["claimBurst", "claimsPerMinute", "claimIntervalSeconds"].map(
      (name) => texts[`limits.${name}${key}`],
    );
    const fallback = perMinute + interval === "" ? "" : String(Math.max(1, Math.ceil(Number(perMinute) / 60)));
    return [`limits.claimBurst${key}`, first(burst) ?? fallback];
  });
  return { ...texts, ...Object.fromEntries(bursts) };
}

/** Puts the texts of `rules` into a policy, whose other members stay. */
function withTexts(policy: TopicPolicy, rules: readonly Rule[], texts: Texts): object {
  const changed = structuredClone(policy) as Record<string, object | Value | undefined>;
  for (const one of rules) {
    const value = valueOf(one, texts[one.path] ?? "");
    const [name = "", member] = one.path.split(".");
    changed[name] = member === undefined ? value : { ...(changed[name] as object | undefined), [member]: value };
  }
  return changed;
}

export interface Use {
  label: string;
  used: number;
  limit: number;
}

const MINUTE_MS = 60_000;

/** How much of the limits of its policy a queue uses now. */
export function usesOf(policy: TopicPolicy, queue: Queue): Use[] {
  const { limits = {}, maxConsumers = 0 } = policy;
  const claimed = queue.series?.claimed.slice(-MINUTE_MS / queue.series.intervalMs);
  return [
    { label: "Leased tasks", used: queue.inProgress, limit: limits.maxInFlight ?? 0 },
    { label: "Workers with tasks", used: queue.consumers, limit: maxConsumers },
    { label: "Waiting tasks", used: queue.ready + queue.delayed, limit: limits.maxPending ?? 0 },
    {
      label: "Claims in the last minute",
      used: claimed?.reduce((sum, value) => sum + value, 0) ?? 0,
      limit: limits.claimsPerMinute ?? 0,
    },
  ].filter((use) => use.limit > 0);
}

const address = (queue: string): string => `v1/codeq/admin/topics/${encodeURIComponent(queue)}`;

/** Reads the policy of a queue as a list, because browsers log a missing one as an error. */
async function readTopic(queue: string, signal?: AbortSignal): Promise<Topic | undefined> {
  const { value } = await read<TopicPage>("v1/codeq/admin/topics", { prefix: queue, limit: 1 }, signal);
  return value.topics.find((topic) => topic.topicName === queue);
}

const EVERY_MS = 10_000;

interface Loaded {
  /** Absent: the queue has no policy, or the token does not show it. */
  topic: Topic | undefined;
  /** The token does not show policies. */
  isHidden: boolean;
  /** Empty: the token does not show the settings. */
  settings: Settings["settings"];
}

export function usePolicy(queue: string): Resource<Loaded> {
  return useResource(
    queue,
    async (signal) => {
      const isHidden = !allows("inspect").allowed;
      const [topic, settings] = await Promise.all([
        isHidden ? undefined : readTopic(queue, signal),
        allows("clusterView").allowed ? readCluster<Settings>("settings", {}, signal) : undefined,
      ]);
      return { topic, isHidden, settings: settings?.settings ?? [] };
    },
    EVERY_MS,
  );
}

interface PanelProps {
  queue: Queue;
  policy: Resource<Loaded>;
}

/** The limits of a queue, and how much of them is in use. */
export function Limits({ queue, policy }: PanelProps): JSX.Element {
  const topic = policy.value?.topic;
  const uses = topic === undefined ? [] : usesOf(topic.policy, queue);
  const texts = textsOf(topic?.policy);
  const others = LIMITS.filter((one) => one.isMeasured !== true && texts[one.path] !== "");
  return (
    <Panel title="Limits">
      <div class="body stack">
        {uses.map((use) => (
          <label key={use.label} class="use">
            <span>{use.label}</span>
            <span>
              <b>{count(use.used)}</b> of {count(use.limit)}
            </span>
            <progress max={use.limit} value={use.used} class={use.used >= use.limit ? "full" : ""} />
          </label>
        ))}
        {others.map((one) => (
          <p key={one.path} class="use">
            <span>{one.label}</span> <b>{texts[one.path]}</b>
          </p>
        ))}
        {policy.value !== undefined && uses.length === 0 && others.length === 0 && (
          <p class="none">{policy.value.isHidden ? "Your token does not show them" : "This queue has no limits"}</p>
        )}
      </div>
    </Panel>
  );
}

/** What decides how the tasks of a queue are treated, with the origin of each value. */
export function Rules({ queue, policy }: PanelProps): JSX.Element {
  const loaded = policy.value;
  return (
    <Panel
      title="Rules"
      aside={
        <span class="small">
          <Button
            needs="administer"
            why={loaded === undefined ? "The policy is not loaded" : undefined}
            onClick={() => editPolicy({ queue: queue.command, settings: loaded?.settings ?? [], then: policy.reload })}
          >
            Edit policy
          </Button>
        </span>
      }
    >
      {policy.problem !== undefined && <Failed problem={policy.problem} retry={policy.reload} />}
      {loaded === undefined ? policy.problem === undefined && <Loading /> : <RuleList queue={queue} {...loaded} />}
    </Panel>
  );
}

function RuleList({ queue, topic, settings }: Loaded & { queue: Queue }): JSX.Element {
  const texts = textsOf(topic?.policy);
  return (
    <div class="body wide-facts">
      <Facts>
        {RULES.filter((one) => !LIMITS.includes(one) && one.kind !== "flag").map((one) => {
          const own = first(texts[one.path]);
          const setting = settings.find(({ name }) => name === one.setting);
          const { value, origin } =
            own === undefined ? inherited(one, texts, settings) : { value: own, origin: "policy" };
          return (
            value !== undefined &&
            one.path !== general && (
              <Fact key={one.path} name={one.label} tip={setting && `${setting.meaning}\n${setting.name}`}>
                {one.options === undefined ? value : backoffText(value)} <small>{origin}</small>
              </Fact>
            )
          );
        })}
        <Fact name="Totals">
          {count(queue.enqueuedTotal)} created, {count(queue.completedTotal)} completed, {count(queue.failedTotal)}{" "}
          failed
        </Fact>
        <Fact name="Shard">{queue.spread === true ? "Spread over all" : queue.shard}</Fact>
      </Facts>
    </div>
  );
}

interface EditProps {
  queue: string;
  settings: Loaded["settings"];
  then: () => void;
}

/** Opens the form that changes the current version of a policy. */
async function editPolicy(props: EditProps): Promise<void> {
  const topic = await readTopic(props.queue);
  openDialog(() => <Edit {...props} topic={topic} />);
}

function Edit({ queue, topic, settings, then }: EditProps & Pick<Loaded, "topic">): JSX.Element {
  const known = topic?.policy ?? {};
  const before = textsOf(known);
  const [typed, setTyped] = useState(before);
  const texts = withBursts(typed);
  const changed = RULES.filter((one) => texts[one.path] !== before[one.path]);
  const advice = first(...changed.map((one) => adviceFor(one, texts[one.path] ?? "")));
  const none = { limit: "none", interval: "none", count: "none", seconds: "0s", text: "", numbers: "", flag: "" };
  const flags = changed.map((one) => ` ${one.flag} ${quoted(first(texts[one.path]) ?? none[one.kind])}`);
  // No flag removes the priorities or `spread`.
  const hasCommand = !changed.some((one) => ["numbers", "flag"].includes(one.kind) && texts[one.path] === "");
  const placeholder = (one: Rule, others: Texts): string => {
    const setting = inherited(one, others, settings).value ?? (LIMITS.includes(one) ? "No limit" : "");
    return one.options === undefined || setting === "" ? setting : `${setting} (setting)`;
  };
  const shown = (one: Rule, all: Texts): string => first(all[one.path], placeholder(one, all)) ?? "no value";
  return (
    <ActionDialog
      title={`Policy of ${queue}`}
      action="Save"
      isWide
      reopen={() => editPolicy({ queue, settings, then })}
      why={advice ?? (changed.length === 0 ? "Nothing has changed" : undefined)}
      command={hasCommand ? `codeq queue policy set ${quoted(queue)}${flags.join("")}${tenantFlags()}` : undefined}
      act={async () => {
        await request("PUT", address(queue), { body: withTexts(known, changed, texts), version: topic?.version ?? 0 });
        then();
        return `The policy of ${queue} applies from now on`;
      }}
    >
      {GROUPS.map((group) => (
        <fieldset key={group.title}>
          <legend>{group.title}</legend>
          <div class="pair">
            {group.rules.map((one) => (
              <Field
                key={one.path}
                label={one.label}
                type={one.kind === "limit" || one.kind === "count" ? "number" : "text"}
                min={1}
                options={one.options}
                name={one.path}
                hint={one.hint}
                error={changed.includes(one) ? adviceFor(one, texts[one.path] ?? "") : undefined}
                value={typed[one.path] ?? ""}
                placeholder={first(texts[one.path]) ?? placeholder(one, texts)}
                onInput={(text) => setTyped({ ...typed, [one.path]: text })}
              />
            ))}
          </div>
        </fieldset>
      ))}
      {changed.length > 0 && (
        <div class="changes" role="group" aria-label="Changes">
          <Facts>
            {changed.map((one) => (
              <Fact key={one.path} name={one.label}>
                <del>{shown(one, before)}</del> → <ins>{shown(one, texts)}</ins>
              </Fact>
            ))}
          </Facts>
        </div>
      )}
      {topic !== undefined && (
        <Button
          icon="trash"
          needs="administer"
          onClick={() => openDialog(() => <Drop queue={queue} topic={topic} then={then} />)}
        >
          Delete the policy
        </Button>
      )}
    </ActionDialog>
  );
}

function Drop({ queue, topic, then }: { queue: string; topic: Topic; then: () => void }): JSX.Element {
  return (
    <ActionDialog
      title={`Delete the policy of ${queue}`}
      action="Delete"
      isDangerous
      command={`codeq queue policy delete ${quoted(queue)}${tenantFlags()}`}
      act={async () => {
        await request("DELETE", address(queue), {
          query: { deletionPolicy: "Delete", tenant: shownTenant() },
          version: topic.version,
        });
        then();
        return `The settings of the server apply to ${queue}`;
      }}
    >
      <p>The tasks stay. The queue has no limits any more, and the settings of the server decide all other rules.</p>
    </ActionDialog>
  );
}
