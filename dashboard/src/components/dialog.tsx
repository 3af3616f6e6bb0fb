// The one dialog. Its content is made when it opens, so newer data of the page never changes what it says or does. So a dialog names
// what it acts on, and shows a figure that can change only if the dialog reads that figure itself.

import { signal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { Form, type FormProps } from "./forms";

interface Shown {
  title: ComponentChildren;
  content: ComponentChildren;
}

interface ButtonProps {
  label: string;
  /** For screen readers, where many buttons have the same label. */
  subject?: string;
  title: ComponentChildren;
  class?: string;
}

const shown = signal<Shown | undefined>(undefined);

function closeAny(): void {
  shown.value = undefined;
}

// After a navigation, the page no longer shows what the dialog acts on.
addEventListener("hashchange", closeAny);

/** The dialog ends with this element. */
export function DialogSlot(): JSX.Element | null {
  useLayoutEffect(() => closeAny, []);
  return shown.value ? <Dialog {...shown.value} /> : null;
}

function Dialog({ title, content }: Shown): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    // This returns the focus to where it was.
    return () => element?.close();
  }, []);
  // Closing would not stop a request, only hide its result.
  const stayIfBusy = (event: Event): void => {
    if (dialog.current?.querySelector("[aria-busy=true]")) event.preventDefault();
  };
  const closed = (event: Event): void => {
    if ((event.target as Element).isConnected) closeAny();
  };
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onCancel={stayIfBusy} onClose={closed}>
      <h2 id="dialog-title">{title}</h2>
      {content}
    </dialog>
  );
}

/** A button that opens the dialog. */
export function Opens(
  props: ButtonProps & { children(close: () => void): ComponentChildren },
): JSX.Element {
  const open = (): void => {
    const close = (): void => {
      if (shown.value === own) closeAny();
    };
    const own: Shown = { title: props.title, content: props.children(close) };
    shown.value = own;
  };
  const name = props.subject && `${props.label} ${props.subject}`;
  return (
    <button type="button" class={props.class} aria-label={name} onClick={open}>
      {props.label}
    </button>
  );
}

/** A button that opens a form, which closes after its success. */
export function Action(props: ButtonProps & Omit<FormProps, "onCancel">): JSX.Element {
  return (
    <Opens {...props}>
      {(close) => (
        <Form {...props} onCancel={close} onSubmit={(it) => props.onSubmit(it).then(close)} />
      )}
    </Opens>
  );
}
