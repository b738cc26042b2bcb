/** The attempts of a task: where each one ran, why it failed, and what it logged. */
import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import type { Attempt } from "../attempts";
import { shownFailure } from "../failure";
import { bytes, duration, plural } from "../format";
import { errorText, withoutType } from "../life";
import { now } from "../live";
import { to } from "../router";
import { plain } from "../text";
import type { AttemptLog, Task } from "../types";
import { Badge, Button, Panel, Time, copy } from "../ui/basics";
import { Icon } from "../ui/icons";
import { ErrorText, isShort } from "./task-error";

/** Attempts that are listed at first. */
const LATEST = 5;

interface Props {
  task: Task;
  /** The latest first. */
  attempts: readonly Attempt[];
  /** The number of attempts whose logs the server has dropped. */
  omittedLogs: number;
}

export function Attempts({ task, attempts, omittedLogs }: Props): JSX.Element | null {
  const [isWhole, setWhole] = useState(false);
  if (attempts.length === 0) return null;
  const shown = isWhole ? attempts : attempts.slice(0, LATEST);
  // While a task runs again, the failure before is still the news.
  const failure = task.state === "COMPLETED" ? undefined : attempts.find((attempt) => attempt.reason !== undefined);
  return (
    <Panel
      title="Attempts"
      aside={
        omittedLogs > 0 && (
          <span class="fine">{plural(omittedLogs, "earlier log is", "earlier logs are")} not kept</span>
        )
      }
    >
      <ol class="attempts">
        {shown.map((attempt, row) => (
          <Item key={attempt.position} task={task} attempt={attempt} isOpen={row === 0 || attempt === failure} />
        ))}
      </ol>
      {shown.length < attempts.length && (
        <p class="pager">
          <Button onClick={() => setWhole(true)}>Show {plural(attempts.length - LATEST, "earlier attempt")}</Button>
        </p>
      )}
    </Panel>
  );
}

/** How an attempt ended, by the type of the history's entry. */
const OUTCOMES: Record<string, { word: string; tone: string }> = {
  completed: { word: "Completed", tone: "completed" },
  released: { word: "Returned", tone: "delayed" },
  expired: { word: "Lease expired", tone: "retrying" },
  cancelled: { word: "Cancelled", tone: "cancelled" },
};

function outcomeOf({ end, isInHistory }: Attempt): { word: string; tone: string } {
  if (!isInHistory) return { word: "Outcome not kept", tone: "delayed" };
  return end === undefined ? { word: "Running", tone: "leased" } : (OUTCOMES[end] ?? { word: "Failed", tone: "dead" });
}

function Item({ task, attempt, isOpen }: { task: Task; attempt: Attempt; isOpen: boolean }): JSX.Element {
  const [choice, setChoice] = useState<boolean | undefined>();
  const { reason, errorType, errorStack, log } = attempt;
  const name = `attempt ${attempt.attempt ?? ""}`;
  const isRunning = attempt.isInHistory && attempt.end === undefined;
  const hasError = reason !== undefined || errorType !== undefined || errorStack !== undefined;
  const hasMore = hasError || log !== undefined;
  const isExpanded = hasMore && (choice ?? isOpen);
  const { word, tone } = outcomeOf(attempt);
  const failure = useMemo(
    () => shownFailure({ type: errorType, message: reason, stack: errorStack, log: log?.text }),
    [errorType, reason, errorStack, log?.text],
  );
  const message = plain(reason ?? "");
  const summary = [failure.type, isShort(message) ? errorText(withoutType(message, failure.type)) : ""]
    .filter(Boolean)
    .join(": ");
  return (
    <li aria-label={`Attempt ${attempt.attempt ?? ""}`}>
      <div class="attempt">
        {hasMore ? (
          <button type="button" aria-expanded={isExpanded} onClick={() => setChoice(!isExpanded)}>
            <Icon name={isExpanded ? "down" : "right"} />
            Attempt {attempt.attempt}
          </button>
        ) : (
          <b>Attempt {attempt.attempt}</b>
        )}
        <Badge tone={tone}>{word}</Badge>
        <Place attempt={attempt} />
        <small>
          {isRunning ? `for ${duration(Math.max(0, now.value - attempt.from))}` : <Time at={attempt.from} />}
          {attempt.to !== undefined && `, took ${duration(attempt.to - attempt.from)}`}
        </small>
      </div>
      {!isExpanded && summary !== "" && <p class="preview">{summary}</p>}
      {isRunning && task.progress !== undefined && (
        <label class="use">
          <span class="long">{task.progressText ?? "Progress"}</span>
          <b>{task.progress} %</b>
          <progress max={100} value={task.progress} />
        </label>
      )}
      {isExpanded && (
        <div class="stack">
          {hasError && <ErrorText failure={failure} owner={name} />}
          {log !== undefined && failure.log !== "" && (
            <Log log={{ ...log, text: failure.log }} owner={name} isLive={isRunning} />
          )}
        </div>
      )}
    </li>
  );
}

/** The process that ran an attempt, and the worker whose token it used. */
function Place({ attempt: { instance, worker } }: { attempt: Attempt }): JSX.Element {
  return (
    <span class="long">
      {instance !== undefined && (
        <>
          on <a href={to(["workers"], { process: instance })}>{instance}</a>{" "}
        </>
      )}
      {worker !== undefined && <small>worker {worker}</small>}
    </span>
  );
}

/** Pixels from the end within which a reader counts as following the log. */
const END_PX = 8;

function Log({ log, owner, isLive }: { log: AttemptLog; owner: string; isLive: boolean }): JSX.Element {
  const lines = useRef<HTMLPreElement>(null);
  const isFollowing = useRef(true);
  // The last lines say most about a failure. A reader who has scrolled up stays there.
  useLayoutEffect(() => {
    if (isFollowing.current) lines.current?.scrollTo({ top: lines.current.scrollHeight });
  }, [log.text]);
  return (
    <div class="failure">
      <div class="caption small">
        <b>Log</b>
        {isLive && <small>updates while the attempt runs</small>}
        {log.omittedBytes > 0 && <small>{bytes(log.omittedBytes)} not kept</small>}
        <Button kind="quiet" icon="copy" label={`Copy the log of ${owner}`} onClick={() => copy(log.text)} />
      </div>
      <pre
        ref={lines}
        class="trace log"
        tabIndex={0}
        role="group"
        aria-label={`Log of ${owner}`}
        onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) =>
          (isFollowing.current = scrollHeight - scrollTop - clientHeight < END_PX)
        }
      >
        {log.text}
      </pre>
    </div>
  );
}
