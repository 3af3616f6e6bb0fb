// Forms, and dialogs that hold them.

import type { ComponentChildren, JSX } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Failure } from "./states";

export interface Fields {
  text(name: string): string;
  all(name: string): string[];
  has(name: string): boolean;
}

interface FormProps {
  submit: string;
  isDangerous?: boolean;
  onSubmit(fields: Fields): Promise<void>;
  onCancel?(): void;
  children?: ComponentChildren;
}

export function fieldsOf(form: HTMLFormElement): Fields {
  const data = new FormData(form);
  return {
    text: (name) => String(data.get(name) ?? ""),
    all: (name) => data.getAll(name).map(String),
    has: (name) => data.has(name),
  };
}

/** After an error it shows that, and keeps what was typed. */
export function Form(props: FormProps): JSX.Element {
  const [error, setError] = useState<Error>();
  const [isBusy, setBusy] = useState(false);
  const submit = async (form: HTMLFormElement): Promise<void> => {
    if (isBusy) return;
    setBusy(true);
    setError(undefined);
    await props.onSubmit(fieldsOf(form)).catch(setError);
    setBusy(false);
  };
  return (
    <form
      class="stack"
      onSubmit={(event) => {
        event.preventDefault();
        void submit(event.currentTarget);
      }}
    >
      {props.children}
      {error && <Failure error={error} />}
      <div class="actions">
        {props.onCancel && (
          <button type="button" onClick={props.onCancel}>
            Cancel
          </button>
        )}
        <button type="submit" class={props.isDangerous ? "danger" : "primary"} aria-busy={isBusy}>
          {props.submit}
        </button>
      </div>
    </form>
  );
}

export function Dialog(props: {
  title: ComponentChildren;
  onClose(): void;
  children: ComponentChildren;
}): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    // This returns the focus to where it was.
    return () => element?.close();
  }, []);
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={props.onClose}>
      <h2 id={id}>{props.title}</h2>
      {props.children}
    </dialog>
  );
}

/** A button that opens a dialog. */
export function Opens(props: {
  label: string;
  /** For screen readers, where many buttons have the same label. */
  subject?: string;
  title: ComponentChildren;
  class?: string;
  children(close: () => void): ComponentChildren;
}): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  const close = (): void => setOpen(false);
  const name = props.subject && `${props.label} ${props.subject}`;
  return (
    <>
      <button type="button" class={props.class} aria-label={name} onClick={() => setOpen(true)}>
        {props.label}
      </button>
      {isOpen && (
        <Dialog title={props.title} onClose={close}>
          {props.children(close)}
        </Dialog>
      )}
    </>
  );
}

/** A button that opens a form, which closes after its success. */
export function Action(
  props: Omit<FormProps, "onCancel"> & {
    label: string;
    subject?: string;
    title: ComponentChildren;
    class?: string;
  },
): JSX.Element {
  return (
    <Opens {...props}>
      {(close) => (
        <Form {...props} onCancel={close} onSubmit={(it) => props.onSubmit(it).then(close)} />
      )}
    </Opens>
  );
}

export function Field(props: {
  label: string;
  name: string;
  hint?: string;
  initial?: string | number;
  type?: "password" | "number" | "time";
  required?: boolean;
  autocomplete?: string;
}): JSX.Element {
  const id = useId();
  // Newer data of the page must not change what is being typed.
  const [initial] = useState(props.initial);
  return (
    <div class="field">
      <label for={id}>{props.label}</label>
      <input
        id={id}
        name={props.name}
        type={props.type as "password"}
        step={props.type === "number" ? "any" : undefined}
        defaultValue={initial}
        required={props.required}
        autocomplete={props.autocomplete ?? "off"}
        autocapitalize="off"
        spellcheck={false}
        aria-describedby={props.hint && `${id}-hint`}
      />
      {props.hint && <small id={`${id}-hint`}>{props.hint}</small>}
    </div>
  );
}

export function Check(props: {
  label: ComponentChildren;
  name: string;
  value?: string;
  initial?: boolean;
}): JSX.Element {
  const [initial] = useState(props.initial);
  return (
    <label class="check">
      <input type="checkbox" name={props.name} value={props.value} defaultChecked={initial} />
      {props.label}
    </label>
  );
}
