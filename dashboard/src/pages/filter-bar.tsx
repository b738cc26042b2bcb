/** Filters as fields. They live in the address of the page. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { refusalOf } from "../access";
import { type Chosen, FILTERS, type FilterInput } from "../filters";
import { setQuery } from "../router";
import { Button } from "../ui/basics";
import { Icon } from "../ui/icons";
import { QueueNames } from "./queue-actions";

const TYPING_MS = 400;

const whyNot = (filter: FilterInput): string | undefined =>
  filter.readsPayloads === true || filter.readsErrors === true ? refusalOf("viewPayloads") : undefined;

export function FilterBar({
  chosen,
  filters = FILTERS,
  children,
}: {
  chosen: Chosen;
  filters?: readonly FilterInput[];
  children?: ComponentChildren;
}): JSX.Element {
  const hidden = filters.filter((filter) => filter.isDirect !== true && filter.isFromLink !== true);
  // A field shows one value, but the address can have several.
  const used = filters.filter(
    (filter) => (chosen[filter.name]?.length ?? 0) > (filter.isDirect === true && whyNot(filter) === undefined ? 1 : 0),
  );
  const [isOpen, setOpen] = useState(false);
  const field = (filter: FilterInput): JSX.Element => (
    <FilterField
      key={filter.name}
      name={filter.name}
      label={filter.label}
      placeholder={filter.placeholder ?? "Any"}
      value={chosen[filter.name]?.[0] ?? ""}
      isTime={filter.isTime === true}
      why={whyNot(filter)}
    />
  );
  return (
    <div class="filters">
      <div class="bar">
        {filters.filter((filter) => filter.isDirect === true).map(field)}
        {children}
        {hidden.length > 0 && (
          <Button icon="settings" pressed={isOpen} onClick={() => setOpen(!isOpen)}>
            More filters
          </Button>
        )}
      </div>
      {isOpen && <div class="more">{hidden.map(field)}</div>}
      {used.length > 0 && (
        <ul class="chips" aria-label="Active filters">
          {used.map((filter) => (
            <li key={filter.name}>
              {filter.label}: <b class="long">{chosen[filter.name]?.join(", ")}</b>
              <button
                type="button"
                aria-label={`Remove the filter ${filter.label}`}
                onClick={() => setQuery({ [filter.name]: undefined, cursor: undefined })}
              >
                <Icon name="close" />
              </button>
            </li>
          ))}
        </ul>
      )}
    </div>
  );
}

/** The form that `datetime-local` fields use, in local time. */
function localTime(text: string): string {
  const date = new Date(text);
  return Number.isNaN(date.getTime())
    ? ""
    : new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

export function FilterField({
  name,
  label,
  placeholder,
  value,
  isTime = false,
  why,
}: {
  name: string;
  label: string;
  placeholder: string;
  value: string;
  isTime?: boolean;
  /** Why the user cannot use this filter. */
  why?: string | undefined;
}): JSX.Element {
  const given = isTime ? localTime(value) : value;
  const [text, setText] = useState(given);
  // The address has the text without the spaces around it, and the next word needs the last of them.
  useEffect(() => setText((typed) => (typed.trim() === given ? typed : given)), [given]);
  useEffect(() => {
    if (text === given || text.trim() === given) return;
    const timer = setTimeout(
      () =>
        setQuery(
          { [name]: isTime && text !== "" ? new Date(text).toISOString() : text.trim(), cursor: undefined },
          "replace",
        ),
      TYPING_MS,
    );
    return () => clearTimeout(timer);
  }, [text, given, name, isTime]);
  return (
    <label class="inline" data-tip={why}>
      <span>{label}</span>
      <input
        {...(isTime ? { type: "datetime-local" as const, step: 1 } : { type: "text" as const })}
        value={text}
        placeholder={why === undefined ? placeholder : "Hidden"}
        disabled={why !== undefined}
        spellcheck={false}
        autocomplete="off"
        list={name === "command" ? "queues" : undefined}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      {name === "command" && <QueueNames id="queues" text={text} />}
    </label>
  );
}
