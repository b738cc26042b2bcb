/** Dialogs. One is open at a time; the shell shows it. */
import { signal } from "@preact/signals";
import { type ComponentChildren, type JSX, createContext } from "preact";
import { useContext, useId, useLayoutEffect, useRef, useState } from "preact/hooks";

import { capital } from "../format";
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

/** The field that the server has refused, and why. */
const Refusal = createContext<{ name: string; text: string } | undefined>(undefined);

interface FormProps {
  problem: Problem | undefined;
  /** A button beside a problem that belongs to no field. */
  remedy?: { again: string; retry: () => unknown } | undefined;
  /** The command that does the same. */
  command: string | undefined;
  onSubmit: () => unknown;
  footer: ComponentChildren;
  children: ComponentChildren;
}

/** The API's names of fields, as in `limits.claimBurst`. */
const FIELD_NAME = /\b[a-z]+(?:[A-Z.]\w+)+/g;

/** Shows a problem at the field that it names, or else above the buttons, and scrolls there. */
export function Form({ problem, remedy, command, onSubmit, footer, children }: FormProps): JSX.Element {
  const form = useRef<HTMLFormElement>(null);
  const inputOf = (name: string): HTMLInputElement | undefined =>
    [...(form.current?.querySelectorAll<HTMLInputElement>("[name]") ?? [])].find((input) =>
      `.${input.name}`.endsWith(`.${name}`),
    );
  const labelOf = (name: string): string => {
    const label = inputOf(name)?.previousElementSibling?.textContent;
    return label === undefined ? name : `“${label}”`;
  };
  const input = problem?.field === undefined ? undefined : inputOf(problem.field);
  const refusal = problem && input && { name: input.name, text: capital(problem.detail.replace(FIELD_NAME, labelOf)) };
  useLayoutEffect(() => {
    if (problem === undefined) return;
    (input ?? form.current?.querySelector("[role=alert]"))?.scrollIntoView({ block: "center" });
    input?.focus();
  }, [problem, input]);
  const submit = (event: Event): void => {
    event.preventDefault();
    onSubmit();
  };
  return (
    <form ref={form} onSubmit={submit}>
      <Refusal.Provider value={refusal}>{children}</Refusal.Provider>
      {problem !== undefined && refusal === undefined && <Failed problem={problem} {...remedy} />}
      {command !== undefined && (
        <details>
          <summary>Command</summary>
          <Command text={command} />
        </details>
      )}
      <footer>{footer}</footer>
    </form>
  );
}

interface ActionProps {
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
  /** Opens the form again with the current version of its object. */
  reopen?: (() => Promise<void>) | undefined;
  children?: ComponentChildren;
}

/** A dialog that sends one request, and stays open with the reason if it fails. */
export function ActionDialog(props: ActionProps): JSX.Element {
  const [isBusy, setBusy] = useState(false);
  const [problem, setProblem] = useState<Problem | undefined>();
  const [typed, setTyped] = useState("");
  const isConfirmed = props.confirm === undefined || typed === props.confirm;
  const why = props.why ?? (isConfirmed ? undefined : `Type ${props.confirm ?? ""} first`);
  const submit = async (): Promise<void> => {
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
  const retry = problem?.code === "version_mismatch" ? props.reopen : undefined;
  return (
    <Dialog title={props.title} wide={props.isWide === true}>
      <Form
        problem={problem}
        remedy={retry && { again: "Load the current version", retry }}
        command={props.command}
        onSubmit={submit}
        footer={
          <>
            <Button onClick={closeDialog}>Cancel</Button>
            <Button type="submit" kind={props.isDangerous === true ? "danger" : "primary"} isBusy={isBusy} why={why}>
              {props.action}
            </Button>
          </>
        }
      >
        <div class="fields">{props.children}</div>
        {props.confirm !== undefined && <Confirm word={props.confirm} typed={typed} onType={setTyped} />}
      </Form>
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
        <code class="long">{word}</code> to confirm.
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
  /** Its path in the request. The server's errors about it appear here. */
  name?: string;
  hint?: string | undefined;
  /** A mistake that the page has found itself. */
  error?: string | undefined;
  value: string;
  onInput: (value: string) => void;
  type?: "text" | "number" | "datetime-local" | "search";
  placeholder?: string;
  min?: number;
  max?: number;
  required?: boolean;
  list?: string;
  /** Makes it a text area. */
  rows?: number;
  /** Offers these values instead of a free text. */
  options?: readonly string[] | undefined;
}

export function Field({ label, hint, error: mistake, options, rows, onInput, ...input }: FieldProps): JSX.Element {
  const id = useId();
  const refusal = useContext(Refusal);
  const error = mistake ?? (refusal?.name === input.name ? refusal?.text : undefined);
  const note = error ?? hint;
  const shared = {
    name: input.name,
    value: input.value,
    spellcheck: false,
    "aria-invalid": error !== undefined,
    "aria-describedby": note === undefined ? undefined : id,
    onInput: (event: { currentTarget: { value: string } }) => onInput(event.currentTarget.value),
  };
  return (
    <label class="field">
      <span>{label}</span>
      {options !== undefined ? (
        <select {...shared}>
          <option value="">{input.placeholder}</option>
          {options.map((option) => (
            <option key={option}>{option}</option>
          ))}
        </select>
      ) : rows !== undefined ? (
        <textarea {...shared} rows={rows} />
      ) : (
        <input {...input} {...shared} type={input.type ?? "text"} autocomplete="off" />
      )}
      {note !== undefined && <small id={id}>{note}</small>}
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
