import type { ComponentChildren, JSX } from "preact";
import { useId, useState } from "preact/hooks";
import { Failure } from "./states";

export interface Fields {
  text(name: string): string;
  all(name: string): string[];
  has(name: string): boolean;
}

export interface FormProps {
  submit: string;
  /** The label of the button that calls `onCancel`, where “Cancel” would name the action itself. */
  cancel?: string;
  isDangerous?: boolean;
  onSubmit(fields: Fields): Promise<void>;
  onCancel?(): void;
  children?: ComponentChildren;
}

function fieldsOf(form: HTMLFormElement): Fields {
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
          <button type="button" disabled={isBusy} onClick={props.onCancel}>
            {props.cancel ?? "Cancel"}
          </button>
        )}
        <button type="submit" class={props.isDangerous ? "danger" : "primary"} aria-busy={isBusy}>
          {props.submit}
        </button>
      </div>
    </form>
  );
}

export function Field(props: {
  label: string;
  name: string;
  hint?: string;
  placeholder?: string;
  initial?: string | number;
  type?: "password" | "number" | "time";
  required?: boolean;
  autocomplete?: string;
}): JSX.Element {
  const id = useId();

  return (
    <div class="field">
      <label for={id}>{props.label}</label>
      <input
        id={id}
        name={props.name}
        type={props.type as "password"}
        step={props.type === "number" ? "any" : undefined}
        defaultValue={props.initial}
        placeholder={props.placeholder}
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
  return (
    <label class="check">
      <input type="checkbox" name={props.name} value={props.value} defaultChecked={props.initial} />
      {props.label}
    </label>
  );
}
