/** Data that a part of a page loads, and loads again while it is shown. */
import { effect } from "@preact/signals";
import { useCallback, useEffect, useRef, useState } from "preact/hooks";

import { type Problem, problemOf } from "./http";
import { POLL_MS, isHidden, isPaused, link } from "./live";

export interface Resource<T> {
  /** The last data that arrived, also while newer data loads or cannot be loaded. Absent once its object is deleted. */
  value: T | undefined;
  /** `value` belongs to an earlier `key`. */
  isPrevious: boolean;
  /** Why the last attempt failed. */
  problem: Problem | undefined;
  /** Browser time at which `value` arrived. */
  at: number;
  reload: () => void;
}

/** The pause after an answer, as a multiple of the time that the server needed: a search through many tasks must not run without end. */
const REST = 9;
const REST_MAX_MS = 60_000;

/**
 * Loads when the page opens and when `key` changes, and then every `every` milliseconds. Without `every`, the stream keeps the data
 * current, and the resource loads again only while there is no stream. With `Infinity` it never does.
 */
export function useResource<T>(key: string, load: (signal: AbortSignal) => Promise<T>, every?: number): Resource<T> {
  const [state, setState] = useState<{ key: string; value?: T; problem?: Problem; at: number }>({ key, at: 0 });
  const latest = useRef(load);
  latest.current = load;
  const running = useRef<AbortController | undefined>(undefined);
  const restsUntil = useRef(0);

  const reload = useCallback(() => {
    running.current?.abort();
    const controller = new AbortController();
    running.current = controller;
    const begun = Date.now();
    latest
      .current(controller.signal)
      .then((value) => {
        if (!controller.signal.aborted) setState({ key, value, at: Date.now() });
      })
      .catch((error: unknown) => {
        if (controller.signal.aborted) return;
        const problem = problemOf(error);
        const isDeleted = problem.status === 404 && problem.code.endsWith("_not_found");
        setState((before) => (before.key === key && !isDeleted ? { ...before, problem } : { key, problem, at: 0 }));
      })
      .finally(() => {
        if (running.current !== controller) return;
        running.current = undefined;
        restsUntil.current = Date.now() + Math.min((Date.now() - begun) * REST, REST_MAX_MS);
      });
  }, [key]);

  useEffect(() => {
    reload();
    return () => running.current?.abort();
  }, [reload]);

  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    let wasAway = false;
    const stop = effect(() => {
      clearInterval(timer);
      if (isPaused.value || isHidden.value || link.value === "lost") {
        wasAway = true;
        return;
      }
      if (wasAway && every !== Infinity) reload();
      wasAway = false;
      const period = link.value === "live" || every === Infinity ? every : Math.min(every ?? POLL_MS, POLL_MS);
      if (period === undefined || period === Infinity) return;
      timer = setInterval(() => {
        // An answer that takes longer than the period would otherwise never arrive.
        if (running.current === undefined && Date.now() >= restsUntil.current) reload();
      }, period);
    });
    return () => {
      stop();
      clearInterval(timer);
    };
  }, [reload, every]);

  return { value: state.value, isPrevious: state.key !== key, problem: state.problem, at: state.at, reload };
}
