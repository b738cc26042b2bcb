/** A payload or result, indented and with its letters, or exactly as it was sent. */
import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import { bytes } from "../format";
import { indented } from "../json";
import { previewText, withLetters } from "../text";
import { Button, Choice, copy } from "./basics";

/** Letters that are shown at first. */
const FIRST = 4096;

/** Splits a text before and after each string. */
const STRING = /("(?:[^"\\]|\\.)*")/;

/** The beginning of a payload in one line. Isolated strings keep their order also with right-to-left letters. */
export function JsonPreview({ start = "" }: { start: string | undefined }): JSX.Element {
  const parts = previewText(start).split(STRING);
  return <code class="preview">{parts.map((part, at) => (at % 2 === 0 ? part : <bdi key={at}>{part}</bdi>))}</code>;
}

export function JsonText({ text, label }: { text: string; label: string }): JSX.Element {
  const [isWhole, setWhole] = useState(false);
  const [form, setForm] = useState<"indented" | "sent">("indented");
  const shown = isWhole ? text : text.slice(0, FIRST);
  const tokens = useMemo(
    () => (form === "indented" ? indented(shown === text ? withLetters(text) : previewText(shown)) : []),
    [shown, text, form],
  );
  return (
    <div class="json">
      <div class="json-bar">
        <span>{bytes(new Blob([text]).size)}</span>
        <Choice
          label={`Form of the ${label.toLowerCase()}`}
          value={form}
          options={[
            { value: "indented", text: "Indented" },
            { value: "sent", text: "As sent" },
          ]}
          onChange={setForm}
        />
        <Button
          kind="quiet"
          icon="copy"
          label={`Copy the ${label.toLowerCase()} as it was sent`}
          onClick={() => copy(text)}
        />
      </div>
      <pre tabIndex={0} role="group" aria-label={label}>
        {form === "sent"
          ? shown
          : tokens.map((token, at) =>
              token.kind === "mark" ? (
                token.text
              ) : (
                <span key={at} class={token.kind}>
                  {token.text}
                </span>
              ),
            )}
      </pre>
      {!isWhole && text.length > FIRST && <Button onClick={() => setWhole(true)}>Show all {bytes(text.length)}</Button>}
    </div>
  );
}
