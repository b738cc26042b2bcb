/** Saves dead letters or failed tasks with their payloads as NDJSON: one JSON object a line, with the letters that the server sends. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { tenantsQuery } from "../access";
import { download } from "../download";
import type { Chosen } from "../filters";
import { bytes, count, plural } from "../format";
import { problemOf, read } from "../http";
import { elementTexts, inOneLine, memberText } from "../json";
import type { TaskPage } from "../types";
import { Button } from "../ui/basics";
import { notify } from "../ui/notices";

const EXPORT_PAGE = 200;
/** Letters that the browser collects before it saves the file. */
const EXPORT_MAX = 256 * 1024 * 1024;

export function Export({
  state,
  chosen,
  why,
}: {
  state: "DEAD" | "FAILED";
  chosen: Chosen;
  why: string | undefined;
}): JSX.Element {
  const [progress, setProgress] = useState<number | undefined>();
  const running = useRef<AbortController | undefined>(undefined);
  const stop = (): void => running.current?.abort();
  useEffect(() => stop, []);
  const save = async (): Promise<void> => {
    running.current = new AbortController();
    const { signal } = running.current;
    const lines: string[] = [];
    let size = 0;
    let cursor: string | undefined;
    setProgress(0);
    try {
      do {
        const query = { ...tenantsQuery(), ...chosen, cursor, limit: EXPORT_PAGE, include: "payload" };
        const { value, text } = await read<TaskPage>("v1/codeq/tasks", { ...query, state, order: "-finished" }, signal);
        for (const task of elementTexts(memberText(text, "tasks") ?? "[]")) {
          lines.push(`${inOneLine(task)}\n`);
          size += task.length;
        }
        setProgress(lines.length);
        cursor = value.nextCursor;
      } while (cursor !== undefined && size < EXPORT_MAX);
      download(state === "DEAD" ? "dead-letters.ndjson" : "failed-tasks.ndjson", lines);
      const saved = plural(lines.length, "task");
      if (cursor === undefined) notify(`Saved ${saved}`);
      else
        notify(
          `Saved only the latest ${saved}: an export ends at ${bytes(EXPORT_MAX)}. Filter by time for the others`,
          "bad",
        );
    } catch (error) {
      if (signal.aborted) notify("The export has stopped, and has saved nothing", "info");
      else notify(problemOf(error).detail, "bad");
    }
    setProgress(undefined);
  };
  return progress === undefined ? (
    <Button icon="download" needs="viewPayloads" why={why} onClick={save}>
      Export
    </Button>
  ) : (
    <Button key="stop" icon="close" onClick={stop}>
      Stop the export ({count(progress)} read)
    </Button>
  );
}
