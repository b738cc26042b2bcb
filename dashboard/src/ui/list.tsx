/** Parts of long tables: tabs for states, headers that sort, and pages. */
import type { ComponentChildren, JSX } from "preact";

import { short } from "../format";
import { place, setQuery } from "../router";
import { Icon } from "./icons";

export const PAGE_ROWS = 50;

interface TabsProps {
  /** The state `""` stands for all. */
  tabs: readonly { state: string; text: string; total?: number | null }[];
  chosen: readonly string[];
}

/** Buttons that set the filter `state` in the address. */
export function StateTabs({ tabs, chosen }: TabsProps): JSX.Element {
  return (
    <ul class="tabs" aria-label="States">
      {tabs.map(({ state, text, total }) => (
        <li key={state}>
          <button
            type="button"
            aria-pressed={chosen.includes(state)}
            onClick={() => setQuery({ state, cursor: undefined })}
          >
            {text}
            {total != null && <span>{short(total)}</span>}
          </button>
        </li>
      ))}
    </ul>
  );
}

interface SortProps {
  /** The server's name for this order. */
  order: string;
  /** The order without a choice. */
  isDefault?: boolean;
  direction?: "ascending" | "descending";
  class?: string;
  children: ComponentChildren;
}

/** A header whose button sorts. The server sorts, so the order holds for all pages. */
export function SortHeader({
  order,
  isDefault = false,
  direction = "descending",
  children,
  ...rest
}: SortProps): JSX.Element {
  const chosen = place.value.query.get("order") ?? "";
  const isCurrent = chosen === order || (chosen === "" && isDefault);
  return (
    <th scope="col" class={rest.class} aria-sort={isCurrent ? direction : undefined}>
      <button type="button" onClick={() => setQuery({ order: isDefault ? undefined : order, cursor: undefined })}>
        {children}
        {isCurrent && <Icon name={direction === "descending" ? "downward" : "up"} />}
      </button>
    </th>
  );
}

/** Leads to the next page, and back to the first. */
export function Pager({
  next,
  shown,
  what,
}: {
  next: string | undefined;
  shown: number;
  what: string;
}): JSX.Element | null {
  const { path, query } = place.value;
  const isFirst = !query.has("cursor");
  if (isFirst && next === undefined) return null;
  const address = (cursor: string | undefined): string => {
    const others = new URLSearchParams(query);
    others.delete("cursor");
    if (cursor !== undefined) others.set("cursor", cursor);
    return others.size === 0 ? path : `${path}?${others}`;
  };
  return (
    <nav class="pager" aria-label={`Pages of ${what}`}>
      {!isFirst && (
        <a class="button" href={address(undefined)}>
          First page
        </a>
      )}
      <span>
        {shown} {what} on this page
      </span>
      {next !== undefined && (
        <a class="button" href={address(next)}>
          Next page
          <Icon name="right" />
        </a>
      )}
    </nav>
  );
}
