/** Dialogs. One is open at a time; the shell shows it. */
import { signal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";

import { type Problem, problemOf } from "../http";
import { me } from "../live";
import { Button, Command, Failed } from "./basics";
import { notify } from "./notices";

const current = signal<(() => JSX.Element) | undefined>();

export function openDialog(render: () => JSX.Element): void {
  current.value = render;
}

export function closeDialog(): void {
  current.value = undefined;
}

export function OpenDialog(): JSX.Element | null {
  const Content = current.value;
  return Content === undefined ? null : <Content />;
}

export function Dialog({
  title,
  children,
  wide = false,
}: {
  title: string;
  children: ComponentChildren;
  wide?: boolean;
}): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  // A later effect would lose the keys that the user types before the next frame.
  useLayoutEffect(() => {
    const opener = document.activeElement;
    const element = dialog.current;
    element?.addEventListener("close", closeDialog);
    element?.showModal();
    // The browser would choose the button that closes the dialog.
    element?.querySelector<HTMLElement>("input, select, textarea")?.focus();
    return () => {
      element?.removeEventListener("close", closeDialog);
      element?.close();
      // The browser returns the focus. If what opened the dialog is gone, the page's heading takes it.
      if (opener instanceof HTMLElement && opener.isConnected) opener.focus();
      else document.querySelector("h1")?.focus();
    };
  }, []);
  return (
    <dialog ref={dialog} class={wide ? "wide" : ""} aria-labelledby={id}>
      <header>
        <h2 id={id}>{title}</h2>
        <Button kind="quiet" icon="close" label="Close" onClick={closeDialog} />
      </header>
      {children}
    </dialog>
  );
}

interface FormProps {
  title: string;
  /** Label of the button that sends. */
  action: string;
  /** Sends the request. Returns what the user reads afterwards. */
  act: () => Promise<string>;
  /** The command that does the same. */
  command?: string | undefined;
  isDangerous?: boolean;
  isWide?: boolean;
  /** The user types this before the button works. */
  confirm?: string;
  /** Why the form cannot be sent yet. */
  why?: string | undefined;
  children?: ComponentChildren;
}

/** A dialog that sends one request, and stays open with the reason if it fails. */
export function ActionDialog(props: FormProps): JSX.Element {
  const [isBusy, setBusy] = useState(false);
  const [problem, setProblem] = useState<Problem | undefined>();
  const [typed, setTyped] = useState("");
  const isConfirmed = props.confirm === undefined || typed === props.confirm;
  const why = props.why ?? (isConfirmed ? undefined : `Type ${props.confirm ?? ""} first`);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (isBusy || why !== undefined) return;
    setBusy(true);
    setProblem(undefined);
    try {
      notify(await props.act());
      closeDialog();
    } catch (error) {
      setProblem(problemOf(error));
    }
    setBusy(false);
  };
  return (
    <Dialog title={props.title} wide={props.isWide === true}>
      <form onSubmit={submit}>
        <div class="fields">{props.children}</div>
        {props.confirm !== undefined && <Confirm word={props.confirm} typed={typed} onType={setTyped} />}
        {problem !== undefined && <Failed problem={problem} />}
        {props.command !== undefined && (
          <details>
            <summary>Command</summary>
            <Command text={props.command} />
          </details>
        )}
        <footer>
          <Button onClick={closeDialog}>Cancel</Button>
          <Button type="submit" kind={props.isDangerous === true ? "danger" : "primary"} isBusy={isBusy} why={why}>
            {props.action}
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}

/** A word that the user types before data is deleted, with the tenant that it concerns. */
export function Confirm({
  word,
  typed,
  onType,
}: {
  word: string;
  typed: string;
  onType: (text: string) => void;
}): JSX.Element {
  const tenant = me.value?.tenantId;
  return (
    <label class="field">
      <span>
        This cannot be undone{tenant !== undefined && tenant !== "" && <> (tenant {tenant})</>}. Type{" "}
        <code>{word}</code> to confirm.
      </span>
      <input
        value={typed}
        autocomplete="off"
        spellcheck={false}
        onInput={(event) => onType(event.currentTarget.value)}
      />
    </label>
  );
}

interface FieldProps {
  label: string;
  hint?: string | undefined;
  value: string;
  onInput: (value: string) => void;
  type?: "text" | "number" | "datetime-local" | "search";
  placeholder?: string;
  min?: number;
  max?: number;
  required?: boolean;
  list?: string;
  /** Offers these values instead of a free text. */
  options?: readonly string[] | undefined;
}

export function Field(props: FieldProps): JSX.Element {
  const id = useId();
  return (
    <label class="field">
      <span>{props.label}</span>
      {props.options !== undefined ? (
        <select value={props.value} onChange={(event) => props.onInput(event.currentTarget.value)}>
          <option value="">{props.placeholder}</option>
          {props.options.map((option) => (
            <option key={option}>{option}</option>
          ))}
        </select>
      ) : (
        <input
          type={props.type ?? "text"}
          value={props.value}
          placeholder={props.placeholder}
          min={props.min}
          max={props.max}
          required={props.required}
          list={props.list}
          spellcheck={false}
          autocomplete="off"
          aria-describedby={props.hint === undefined ? undefined : id}
          onInput={(event) => props.onInput(event.currentTarget.value)}
        />
      )}
      {props.hint !== undefined && <small id={id}>{props.hint}</small>}
    </label>
  );
}

/** The choice that an edit or a redrive has for the saved state. */
export function ClearSteps({
  clears,
  onChange,
}: {
  clears: boolean;
  onChange: (clears: boolean) => void;
}): JSX.Element {
  return (
    <label class="check">
      <input type="checkbox" checked={clears} onChange={(event) => onChange(event.currentTarget.checked)} />
      Clear the saved steps, so that they run again
    </label>
  );
}
