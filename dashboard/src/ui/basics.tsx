/** Small parts that all pages use. */
import { useComputed } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { isAllTenants, refusalOf, shownTenant } from "../access";
import { NONE, age, capital, duration, exact } from "../format";
import { type Problem, problemOf } from "../http";
import { now, ticks } from "../live";
import { preferences, zone } from "../preferences";
import type { PermissionName, State } from "../names";
import { to } from "../router";
import type { Task } from "../types";
import { Icon, type IconName } from "./icons";
import { notify } from "./notices";

/** How the states of a task look. `RETRYING` is a delayed task after an attempt, as the server counts them. */
const STATES: Record<State | "RETRYING", { word: string; icon: IconName }> = {
  WAITING: { word: "Waiting", icon: "pause" },
  DELAYED: { word: "Delayed", icon: "clock" },
  RETRYING: { word: "Retrying", icon: "retry" },
  READY: { word: "Ready", icon: "ready" },
  LEASED: { word: "Leased", icon: "leased" },
  COMPLETED: { word: "Completed", icon: "completed" },
  FAILED: { word: "Failed", icon: "failed" },
  DEAD: { word: "Dead", icon: "dead" },
  CANCELLED: { word: "Cancelled", icon: "cancelled" },
};

export function StateBadge({ task }: { task: Pick<Task, "state" | "attempts"> }): JSX.Element {
  const state = task.state === "DELAYED" && (task.attempts ?? 0) > 0 ? "RETRYING" : task.state;
  return (
    <span class={`badge ${state.toLowerCase()}`}>
      <Icon name={STATES[state].icon} />
      {STATES[state].word}
    </span>
  );
}

export function Badge({
  tone,
  icon,
  children,
  tip,
}: {
  tone: string;
  icon?: IconName;
  children: ComponentChildren;
  tip?: string | undefined;
}): JSX.Element {
  return (
    <span class={`badge ${tone}`} data-tip={tip}>
      {icon !== undefined && <Icon name={icon} />}
      {children}
    </span>
  );
}

/**
 * A moment as time from now, or exact if the user prefers that. The other form is in the tip. `reachable` puts it into the tab order, for
 * pages with few times.
 */
export function Time({
  at,
  reachable = false,
}: {
  at: string | number | null | undefined;
  reachable?: boolean;
}): JSX.Element {
  const ms = typeof at === "string" ? Date.parse(at) : at;
  const text = useComputed(() => {
    if (ms == null) return NONE;
    if (preferences.value.times !== "relative") return exact(ms, zone());
    const past = now.value - ms;
    if (past < 0) return past > -1000 ? "now" : `in ${age(-past)}`;
    return past < 1000 ? "just now" : `${age(past)} ago`;
  });
  if (ms == null) return <span class="none">{NONE}</span>;
  return (
    <time
      dateTime={new Date(ms).toISOString()}
      data-tip={`${exact(ms, "local")} local\n${exact(ms, "utc")} UTC`}
      tabIndex={reachable ? 0 : undefined}
    >
      {text}
    </time>
  );
}

/** Time since a moment of the server's clock, which grows while one looks. */
export function Since({ at }: { at: number | null | undefined }): JSX.Element {
  const text = useComputed(() =>
    at == null ? NONE : duration(Math.max(0, Math.floor((now.value - at) / 1000) * 1000)),
  );
  return at == null ? <span class="none">{NONE}</span> : <>{text}</>;
}

/** A number in a table: zeros step back, so that the others stand out. */
export function Quantity({
  value,
  tone,
  children,
}: {
  value: number | null | undefined;
  tone?: string;
  children?: ComponentChildren;
}): JSX.Element {
  if (value == null) return <span class="none">{NONE}</span>;
  return <span class={value === 0 ? "zero" : (tone ?? "")}>{children ?? value.toLocaleString("en")}</span>;
}

interface ButtonProps {
  children?: ComponentChildren;
  icon?: IconName;
  /** For buttons that show only an icon. */
  label?: string;
  kind?: "primary" | "danger" | "quiet";
  /** What the user must be allowed to do. */
  needs?: PermissionName;
  /** Why the button does not work now. It stays reachable, so that everyone can read the reason. */
  why?: string | undefined;
  type?: "button" | "submit";
  isBusy?: boolean;
  pressed?: boolean;
  /** If it returns a promise, the button is busy until that settles, and a notice reports its failure. */
  onClick?: (() => unknown) | undefined;
}

export function Button(props: ButtonProps): JSX.Element {
  const why = (props.needs === undefined ? undefined : refusalOf(props.needs)) ?? props.why;
  const kind = props.kind === undefined ? "" : ` ${props.kind}`;
  const bare = props.children === undefined ? " bare" : "";
  const [isRunning, setRunning] = useState(false);
  const isBusy = isRunning || props.isBusy === true;
  const click = (event: MouseEvent): void => {
    // The second click of a double click would repeat the action, or hit the button that has replaced this one.
    // Icons, such as those that zoom, count every click.
    const isRepeated = event.detail > 1 && props.children !== undefined;
    if (why !== undefined) notify(why, "info");
    if (why !== undefined || isBusy || isRepeated) {
      event.preventDefault();
      return;
    }
    const action = props.onClick?.();
    if (!(action instanceof Promise)) return;
    setRunning(true);
    action.catch((error: unknown) => notify(capital(problemOf(error).detail), "bad")).finally(() => setRunning(false));
  };
  return (
    <button
      type={props.type ?? "button"}
      class={`button${kind}${bare}`}
      aria-label={props.label}
      aria-pressed={props.pressed}
      aria-disabled={why !== undefined || isBusy}
      data-tip={why ?? props.label}
      onClick={click}
    >
      {props.icon !== undefined && <Icon name={props.icon} />}
      {props.children}
      {why !== undefined && <span class="hidden">({why})</span>}
    </button>
  );
}

/** Copies `text`. `navigator.clipboard` exists only on HTTPS and localhost; elsewhere the text is selected in a hidden field and copied. */
export async function copy(text: string): Promise<void> {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    const field = document.createElement("textarea");
    field.value = text;
    field.className = "hidden";
    const before = document.activeElement;
    (document.querySelector("dialog[open]") ?? document.body).append(field);
    field.select();
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- The only way without a clipboard.
    const isCopied = document.execCommand("copy");
    field.remove();
    if (before instanceof HTMLElement) before.focus();
    if (!isCopied) {
      notify("The browser does not allow copying. Select the text instead", "bad");
      return;
    }
  }
  notify("Copied");
}

/** A command that does the same as the page. */
export function Command({ text, label }: { text: string; label?: string }): JSX.Element {
  return (
    <div class="command">
      <code tabIndex={0} aria-label={label ?? "Command"} role="group">
        {text}
      </code>
      <Button kind="quiet" icon="copy" label="Copy" onClick={() => copy(text)} />
    </div>
  );
}

/** The commands of a page, folded. */
export function CommandPanel({ children }: { children: ComponentChildren }): JSX.Element {
  return (
    <details class="panel">
      <summary>As a command</summary>
      <div class="body stack">{children}</div>
    </details>
  );
}

/** Writes a word for a POSIX shell. */
export function quoted(word: string): string {
  return /^[\w./:@=,-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** The commands of the manual ask the server that this page comes from. */
export function endpoint(): string {
  return new URL("..", document.baseURI).href.replace(/\/$/, "");
}

/** The flags with which a command acts on the server and the tenant of this page, with a space in front. */
export function tenantFlags(): string {
  const tenant = isAllTenants() ? "TENANT" : (shownTenant() ?? "");
  return `${tenant === "" ? "" : ` --tenant ${quoted(tenant)}`} --endpoints ${endpoint()}`;
}

interface FailedProps {
  problem: Problem;
  retry?: (() => unknown) | undefined;
  /** Label of the button for `retry`. */
  again?: string | undefined;
}

export function Failed({ problem, retry, again = "Try again" }: FailedProps): JSX.Element {
  const [begun, setBegun] = useState(0);
  useEffect(() => setBegun(Date.now()), [problem]);
  // The server says when it makes sense to ask again.
  const wait = begun === 0 ? 0 : Math.ceil((begun + (problem.retryAfterMs ?? 0) - ticks.value) / 1000);
  return (
    <div class={`notice ${problem.definite ? "bad" : "unsure"}`} role="alert">
      <Icon name={problem.definite ? "failed" : "warning"} />
      <div>
        <strong>{problem.definite ? sentence(problem.title) : "The outcome is unknown"}</strong>
        <p>
          {sentence(problem.detail)}
          {!problem.definite && " The request may have taken effect. Check before you repeat it."}
        </p>
        {problem.hint !== undefined && <p>{sentence(problem.hint)}</p>}
        <p class="fine">
          <code>{problem.code}</code>
          {problem.requestId !== undefined && (
            <>
              {" · request "}
              <code>{problem.requestId}</code>
            </>
          )}
        </p>
      </div>
      {retry !== undefined && problem.status !== 403 && (
        <Button onClick={retry}>{wait > 0 ? `${again} in ${wait} s` : again}</Button>
      )}
    </div>
  );
}

function sentence(text: string): string {
  return /[.!?]$/.test(text) ? capital(text) : `${capital(text)}.`;
}

/** What a page is for, where it has nothing to show. */
export function Empty({
  icon,
  title,
  children,
}: {
  icon: IconName;
  title: string;
  children?: ComponentChildren;
}): JSX.Element {
  return (
    <div class="empty">
      <Icon name={icon} />
      <h2>{title}</h2>
      {children}
    </div>
  );
}

/** The page for an id that the server does not know. `children` names the possible reasons. */
export function Missing({
  what,
  id,
  children,
}: {
  what: string;
  id: string;
  children: ComponentChildren;
}): JSX.Element {
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>{capital(what)} not found</h1>
      </div>
      <section class="panel" aria-label={capital(what)}>
        <Empty
          icon="search"
          title={`${isAllTenants() ? "No tenant has a" : "This tenant has no"} ${what} with this id`}
        >
          <code class="long">{id}</code>
          <p>{children}</p>
        </Empty>
      </section>
    </>
  );
}

/** Grey bars, after a moment: data that comes at once should not flicker. */
export function Loading({ rows = 5 }: { rows?: number }): JSX.Element {
  const [isSlow, setSlow] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSlow(true), 200);
    return () => clearTimeout(timer);
  }, []);
  return (
    <div class="loading" role="status" aria-label="Loading">
      {isSlow && Array.from({ length: rows }, (_, row) => <div key={row} />)}
    </div>
  );
}

/** A table that scrolls sideways if it must, by keyboard too. */
export function Region({ label, children }: { label: string; children: ComponentChildren }): JSX.Element {
  return (
    <div class="region" role="group" aria-label={label} tabIndex={0}>
      {children}
    </div>
  );
}

interface TableProps {
  label: string;
  /** The headers, with the classes of their cells. */
  columns: readonly { name: ComponentChildren; class?: string }[];
  class?: string;
  /** The rows. */
  children: ComponentChildren;
}

export function Table({ label, columns, children, ...rest }: TableProps): JSX.Element {
  return (
    <Region label={label}>
      <table class={rest.class}>
        <thead>
          <tr>
            {columns.map((column, at) => (
              <th key={at} scope="col" class={column.class}>
                {column.name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </Region>
  );
}

export function Panel({
  title,
  aside,
  children,
  id,
}: {
  title: string;
  aside?: ComponentChildren;
  children?: ComponentChildren;
  id?: string;
}): JSX.Element {
  return (
    <section class="panel" id={id} aria-label={title}>
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
      {children}
    </section>
  );
}

/** A choice of one among a few, as buttons side by side. */
export function Choice<T extends string>(props: {
  label: string;
  value: T;
  options: readonly { value: T; text: string; icon?: IconName }[];
  onChange: (value: T) => void;
}): JSX.Element {
  return (
    <div class="choice" role="group" aria-label={props.label}>
      {props.options.map((option) => (
        <button
          key={option.value}
          type="button"
          aria-pressed={option.value === props.value}
          onClick={() => props.onChange(option.value)}
        >
          {option.icon !== undefined && <Icon name={option.icon} />}
          {option.text}
        </button>
      ))}
    </div>
  );
}

/** Pairs of a name and a value. */
export function Facts({ children }: { children: ComponentChildren }): JSX.Element {
  return <dl class="facts">{children}</dl>;
}

export function Fact({
  name,
  tip,
  children,
}: {
  name: string;
  tip?: string;
  children: ComponentChildren;
}): JSX.Element {
  return (
    <div>
      <dt data-tip={tip}>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}

/** Labels as a fact. Each leads to the list `page`, filtered by it. */
export function Labels({ labels, page }: { labels: Record<string, string>; page: string }): JSX.Element {
  return (
    <Fact name="Labels">
      <span class="links long">
        {Object.entries(labels).map(([name, value]) => (
          <a key={name} href={to([page], { label: `${name}:${value}` })}>
            {name}:{value}
          </a>
        ))}
      </span>
    </Fact>
  );
}
