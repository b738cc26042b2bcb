/** The frame around all pages: navigation, state of the connection, dialogs, shortcuts. */
import { signal } from "@preact/signals";
import type { ComponentType, JSX } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { choosesTenant, isAllTenants, isOperator, permissionFor, samplesFit } from "./access";
import { capital, clock, duration } from "./format";
import { Failure, type Problem, problemOf } from "./http";
import {
  allows,
  health,
  heardAt,
  isOutdated,
  isPaused,
  isSignedOut,
  link,
  me,
  others,
  retryAt,
  retryNow,
  server,
  start,
  ticks,
} from "./live";
import { openJump } from "./jump";
import type { PermissionName } from "./names";
import { Overview } from "./pages/overview";
import { SignIn } from "./pages/sign-in";
import { NeedsTenant, NoAccess, TenantButton, tenantText } from "./pages/tenants";
import { prefer, preferences, zone } from "./preferences";
import { addressedTenant, go, inTenant, place, to } from "./router";
import { samples, useSamples } from "./samples";
import { signOut } from "./session";
import { Badge, Button, Failed, Loading } from "./ui/basics";
import { Dialog, OpenDialog, closeDialog, openDialog } from "./ui/dialog";
import { Icon, type IconName } from "./ui/icons";
import { Notices } from "./ui/notices";

export interface PageProps {
  /** The segments of the path after the page's name. */
  rest: readonly string[];
}

interface PageEntry {
  name: string;
  title: string;
  icon: IconName;
  /** Letter that leads to the page. */
  key: string;
  /** What the token must permit. */
  needs?: PermissionName;
  load: () => Promise<ComponentType<PageProps>>;
}

const WORK: readonly PageEntry[] = [
  { name: "", title: "Overview", icon: "overview", key: "o", load: () => Promise.resolve(Overview) },
  {
    name: "queues",
    title: "Queues",
    icon: "queues",
    key: "q",
    needs: "view",
    load: async () => (await import("./pages/queues")).Queues,
  },
  {
    name: "tasks",
    title: "Tasks",
    icon: "tasks",
    key: "t",
    needs: "view",
    load: async () => (await import("./pages/tasks")).Tasks,
  },
  {
    name: "batches",
    title: "Batches",
    icon: "batches",
    key: "a",
    needs: "view",
    load: async () => (await import("./pages/batches")).Batches,
  },
  {
    name: "dead",
    title: "Dead letters",
    icon: "dead",
    key: "d",
    needs: "view",
    load: async () => (await import("./pages/dead")).DeadLetters,
  },
  {
    name: "schedules",
    title: "Schedules",
    icon: "schedules",
    key: "r",
    needs: "view",
    load: async () => (await import("./pages/schedules")).Schedules,
  },
  {
    name: "workers",
    title: "Workers",
    icon: "workers",
    key: "w",
    needs: "view",
    load: async () => (await import("./pages/workers")).Workers,
  },
  {
    name: "operations",
    title: "Operations",
    icon: "operations",
    key: "b",
    needs: "inspect",
    load: async () => (await import("./pages/operations")).Operations,
  },
  {
    name: "webhooks",
    title: "Webhooks",
    icon: "webhooks",
    key: "h",
    needs: "inspect",
    load: async () => (await import("./pages/webhooks")).Webhooks,
  },
  {
    name: "usage",
    title: "Usage",
    icon: "usage",
    key: "u",
    needs: "view",
    load: async () => (await import("./pages/usage")).Usage,
  },
];
const CLUSTER: readonly PageEntry[] = [
  {
    name: "cluster",
    title: "Cluster",
    icon: "cluster",
    key: "c",
    load: async () => (await import("./pages/cluster")).Cluster,
  },
  {
    name: "elections",
    title: "Elections",
    icon: "elections",
    key: "e",
    load: async () => (await import("./pages/elections")).Elections,
  },
  {
    name: "settings",
    title: "Settings",
    icon: "settings",
    key: "s",
    load: async () => (await import("./pages/settings")).Settings,
  },
];
const PAGES = [...WORK, ...CLUSTER];

/** An operator who sees all tenants can open every page, after the choice of one. */
const isOffered = ({ needs }: PageEntry): boolean => needs === undefined || isAllTenants() || allows(needs).allowed;

/** Time between the attempts to reach the server while the page opens. */
const AGAIN_MS = 5000;

const isMenuOpen = signal(false);

export function App(): JSX.Element {
  const [problem, setProblem] = useState<Problem | undefined>();
  const begin = (): void => {
    setProblem(undefined);
    start().catch((error: unknown) => {
      if (error instanceof Failure && error.problem.status === 401) isSignedOut.value = true;
      else setProblem(problemOf(error));
    });
  };
  useEffect(begin, []);
  // A user with roles in several tenants begins in the first one.
  const firstTenant = me.value?.tenantId === "" && !isOperator() ? me.value.tenants?.[0] : undefined;
  useEffect(() => {
    if (firstTenant !== undefined) go(inTenant(firstTenant, true), "replace");
  }, [firstTenant]);
  useEffect(() => {
    if (problem === undefined) return;
    const timer = setTimeout(begin, AGAIN_MS);
    return () => clearTimeout(timer);
  }, [problem]);
  if (isSignedOut.value) return <SignIn onSignIn={begin} />;
  if (problem !== undefined) {
    return (
      <main class="alone">
        <h1>codeq</h1>
        <Failed problem={problem} retry={begin} />
        {addressedTenant !== undefined && problem.status >= 400 && problem.status < 500 && (
          <Button onClick={() => location.assign(document.baseURI)}>Open your own tenant</Button>
        )}
      </main>
    );
  }
  if (me.value === undefined || firstTenant !== undefined) return <Loading />;
  return <Shell />;
}

function Shell(): JSX.Element {
  useShortcuts();
  useSamples();
  // Links in a dialog lead away from it. A later effect would close a dialog that the user has opened since.
  const path = place.value.path;
  useLayoutEffect(closeDialog, [path]);
  const isOld = link.value === "lost";
  return (
    <>
      <button type="button" class="skip" onClick={() => document.querySelector("h1")?.focus()}>
        Skip to the content
      </button>
      <div class={`shell${isMenuOpen.value ? " menu-open" : ""}`}>
        <Navigation />
        <div class="side">
          <TopBar />
          <Banners />
          <main class={isOld ? "old" : ""}>
            <CurrentPage />
          </main>
        </div>
      </div>
      <Notices />
      <Announcements />
      <OpenDialog />
    </>
  );
}

/** The API has lists of all tenants for these pages. The list of tasks also finds the tenant of one task. */
const showsAllTenants = (name: string, rest: readonly string[]): boolean =>
  ["tasks", "dead", "usage"].includes(name) || (name === "queues" && rest.length === 0);

/** Loaded pages, so that a second visit does not wait. */
const loaded = new Map<string, ComponentType<PageProps>>();

function CurrentPage(): JSX.Element {
  const [name = "", ...rest] = place.value.path
    .split("/")
    .filter((part) => part !== "")
    .map(decodeURIComponent);
  const entry = PAGES.find((page) => page.name === name);
  const [, setCount] = useState(0);
  const [problem, setProblem] = useState<Problem | undefined>();
  const isFirst = useRef(true);
  const Page = entry === undefined ? NoPage : loaded.get(entry.name);

  useEffect(() => {
    if (entry === undefined || loaded.has(entry.name)) return;
    setProblem(undefined);
    entry.load().then(
      (page) => {
        loaded.set(entry.name, page);
        setCount((count) => count + 1);
      },
      () =>
        setProblem({
          status: 0,
          code: "page_not_loaded",
          title: "page not loaded",
          detail: "The server did not send this page. Load the dashboard again",
          definite: true,
        }),
    );
  }, [entry]);

  const title = [rest[0], entry?.title ?? "Not found"].filter((part) => part !== undefined).join(" · ");
  useEffect(() => {
    document.title = `${title} · codeq`;
    isMenuOpen.value = false;
  }, [title]);

  // A new page starts at its heading, also for those who do not see it change. The first one starts where the browser starts.
  const path = place.value.path;
  const isReady = Page !== undefined;
  useEffect(() => {
    if (!isReady) return;
    if (isFirst.current) isFirst.current = false;
    else {
      scrollTo(0, 0);
      document.querySelector("h1")?.focus({ preventScroll: true });
    }
  }, [path, isReady]);

  if (entry?.needs !== undefined) {
    if (!isOffered(entry)) return <NoAccess title={entry.title} reason={allows(entry.needs).reason} />;
    if (isAllTenants() && !showsAllTenants(entry.name, rest)) return <NeedsTenant title={entry.title} />;
  }
  if (problem !== undefined) return <Failed problem={problem} retry={() => location.reload()} />;
  return Page === undefined ? <Loading /> : <Page key={path} rest={rest} />;
}

function NoPage(): JSX.Element {
  return (
    <>
      <h1 tabIndex={-1}>Page not found</h1>
      <p>
        The dashboard has no page at this address. <a href="./">Go to the overview</a>
      </p>
    </>
  );
}

function Navigation(): JSX.Element {
  const current = place.value.path.split("/")[0] ?? "";
  const dead = samplesFit() ? (samples.value.last("deadLetters") ?? 0) : 0;
  const state = health.value?.status;
  const mark = (page: PageEntry): JSX.Element | null => {
    if (page.name === "dead" && dead > 0) return <span class="count">{dead.toLocaleString("en")}</span>;
    if (page.name === "cluster" && state !== undefined && state !== "healthy")
      return <span class="dot bad" data-tip={health.value?.summary} />;
    return null;
  };
  const list = (pages: readonly PageEntry[]): JSX.Element => (
    <ul>
      {pages.filter(isOffered).map((page) => (
        <li key={page.name}>
          <a href={to([page.name])} aria-current={page.name === current ? "page" : undefined}>
            <Icon name={page.icon} />
            <span>{page.title}</span>
            {mark(page)}
          </a>
        </li>
      ))}
    </ul>
  );
  const who = me.value;
  return (
    <nav aria-label="Pages" id="menu">
      <a class="brand" href="./">
        <img src="icon.svg" alt="" width="24" height="24" />
        <span>
          <b>codeq</b>
          {!choosesTenant() && <small>{tenantText()}</small>}
        </span>
      </a>
      <TenantButton />
      {list(WORK)}
      {list(CLUSTER)}
      <footer>
        <Restriction />
        {who?.signIn === "cookie" && (
          <div class="who">
            <span data-tip={who.subject}>{who.sso?.name ?? who.subject}</span>
            <Button kind="quiet" icon="signout" label="Sign out" onClick={signOut} />
          </div>
        )}
        <p>
          {server.value?.node}
          <br />
          codeq {server.value?.build}
        </p>
      </footer>
    </nav>
  );
}

/** Says once why all buttons are grey. */
function Restriction(): JSX.Element | null {
  const [view, payloads, produce, operate] = (["view", "viewPayloads", "produce", "operate"] as const).map(
    permissionFor,
  );
  if (isAllTenants() || view?.allowed !== true || produce?.allowed === true || operate?.allowed === true) return null;
  return (
    <Badge tone="accent" icon="shield" tip={capital(produce?.reason ?? "")}>
      {payloads?.allowed === true ? "Read-only" : "Read-only, no payloads"}
    </Badge>
  );
}

const THEMES = ["system", "light", "dark"] as const;
const THEME_ICONS = { system: "system", light: "sun", dark: "moon" } as const;

function TopBar(): JSX.Element {
  const { theme } = preferences.value;
  const next = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length] ?? "system";
  return (
    <header class="top">
      <button
        type="button"
        class="button quiet bare menu"
        aria-label="Menu"
        aria-expanded={isMenuOpen.value}
        aria-controls="menu"
        onClick={() => (isMenuOpen.value = !isMenuOpen.value)}
      >
        <Icon name={isMenuOpen.value ? "close" : "menu"} />
      </button>
      <button type="button" class="jump" onClick={openJump}>
        <Icon name="search" />
        <span>Find a task, batch, payload, queue or worker</span>
        <kbd>/</kbd>
      </button>
      <Connection />
      <Button
        kind="quiet"
        icon={isPaused.value ? "play" : "pause"}
        label={isPaused.value ? "Resume updates" : "Pause updates"}
        onClick={() => (isPaused.value = !isPaused.value)}
      />
      <Button
        kind="quiet"
        icon={THEME_ICONS[theme]}
        label={`Theme: ${theme}. Switch to ${next}`}
        onClick={() => prefer({ theme: next })}
      />
    </header>
  );
}

const LINKS = {
  connecting: { tone: "wait", text: "Connecting", tip: "Waiting for the server" },
  live: { tone: "good", text: "Live", tip: "Updates arrive as they happen" },
  polling: {
    tone: "warn",
    text: "Polling",
    tip: "The event stream does not reach this page, for example because of a proxy. The page asks every 5 s instead",
  },
  lost: { tone: "bad", text: "No answer", tip: "The server does not answer" },
} as const;

/** The state of the connection. Old data shows its age. */
function Connection(): JSX.Element {
  const state = LINKS[link.value];
  const node = server.value?.node ?? "";
  if (isPaused.value) {
    return (
      <span class="link">
        <i class="dot wait" />
        Paused at {clock(heardAt.value, zone())}
      </span>
    );
  }
  return (
    <span class="link" data-tip={state.tip}>
      <i class={`dot ${state.tone}`} />
      {state.text}
      <small>{node}</small>
    </span>
  );
}

function Banners(): JSX.Element | null {
  const state = health.value;
  if (link.value === "lost") {
    const wait = Math.max(0, Math.ceil((retryAt.value - ticks.value) / 1000));
    return (
      <div class="banner bad" role="alert">
        <Icon name="unlink" />
        <p>
          <strong>{server.value?.node ?? location.host} does not answer.</strong> You see its data as of{" "}
          {clock(heardAt.value, zone())}. {wait > 0 ? `Next attempt in ${duration(wait * 1000)}.` : "Connecting…"}
          {others.value.length > 0 && (
            <>
              {" "}
              Other nodes:{" "}
              {others.value.map((node, at) => (
                <span key={node.name}>
                  {at > 0 && ", "}
                  <a href={`${node.url}/ui/${place.value.path}${location.search}`}>{node.name}</a>
                </span>
              ))}
            </>
          )}
        </p>
        <Button onClick={retryNow}>Connect now</Button>
      </div>
    );
  }
  if (isOutdated.value) {
    return (
      <div class="banner info">
        <Icon name="info" />
        <p>The server has a new version.</p>
        <Button onClick={() => location.reload()}>Load it</Button>
      </div>
    );
  }
  if (state !== undefined && state.leader === undefined) {
    return (
      <div class="banner bad" role="alert">
        <Icon name="warning" />
        <p>
          <strong>No leader.</strong> You can read the data of this node. Changes wait or are refused until there is a
          leader. {capital(state.summary)}.
        </p>
        <a class="button" href="elections">
          Elections
        </a>
      </div>
    );
  }
  if (place.value.path === "" && isAllTenants() && !samplesFit()) {
    return (
      <div class="banner info">
        <Icon name="info" />
        <p>
          The figures and charts are those of your own tenant, {me.value?.tenantId}. The table at the end has all
          tenants.
        </p>
      </div>
    );
  }
  return null;
}

/** Tells screen readers when the state of the cluster changes, and nothing else. */
function Announcements(): JSX.Element {
  const state = health.value;
  const alarms = state?.alarms.map((alarm) => alarm.text).join(". ") ?? "";
  const text =
    link.value === "lost"
      ? "The server does not answer"
      : state?.status === "healthy"
        ? alarms
        : `${state?.summary ?? ""}. ${alarms}`;
  return (
    <div class="hidden" aria-live="polite">
      {text}
    </div>
  );
}

function useShortcuts(): void {
  useEffect(() => {
    const act = (event: KeyboardEvent): void => {
      if (event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented) return;
      if (!preferences.peek().shortcuts || document.querySelector("dialog[open]") !== null) return;
      if (event.target instanceof Element && event.target.closest("input, textarea, select, [role=slider]") !== null)
        return;
      const page = PAGES.find((one) => one.key === event.key);
      if (page !== undefined) go(to([page.name]));
      else if (event.key === "/") openJump();
      else if (event.key === "p") isPaused.value = !isPaused.peek();
      else if (event.key === "?") openDialog(() => <Shortcuts />);
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", act);
    return () => removeEventListener("keydown", act);
  }, []);
}

function Shortcuts(): JSX.Element {
  const keys = [
    ["/", "Find a task, batch, payload, queue or worker"],
    ["p", "Pause or resume updates"],
    ...PAGES.filter(isOffered).map((page) => [page.key, page.title]),
    ["?", "This list"],
  ];
  return (
    <Dialog title="Keyboard shortcuts">
      <dl class="keys">
        {keys.map(([key, text]) => (
          <div key={key}>
            <dt>
              <kbd>{key}</kbd>
            </dt>
            <dd>{text}</dd>
          </div>
        ))}
      </dl>
      <p class="fine">
        You can turn them off in the <a href="settings">settings</a>.
      </p>
    </Dialog>
  );
}
