// What users and roles share: their changes.

import type { JSX } from "preact";
import type { Receipt } from "../../api/documents";
import { call, segment } from "../../api/http";
import { visible } from "../../bytes";
import { Action } from "../../components/forms";

export type Kind = "user" | "role";

/** Stores a user or role, or deletes it if there is no body. */
export type Save = (kind: Kind, name: string, body?: object) => Promise<void>;

export function change(kind: Kind, name: string, body?: object): Promise<Receipt> {
  const path = `v1/auth/${kind}s/${segment(encodeURIComponent(name))}`;
  return call(path, { method: body ? "PUT" : "DELETE", body });
}

export function Name({ name }: { name: string }): JSX.Element {
  return <bdi class="name">{visible(name)}</bdi>;
}

export function Removal(props: { kind: Kind; name: string; save: Save }): JSX.Element {
  const { kind, name, save } = props;
  return (
    <Action
      label="Delete"
      subject={`${kind} ${name}`}
      title={`Delete the ${kind}`}
      class="quiet"
      submit="Delete"
      isDangerous
      onSubmit={() => save(kind, name)}
    >
      <p>
        This deletes <Name name={name} />
        {kind === "user" ? ", and ends its tokens." : ", and takes it from its users."}
      </p>
    </Action>
  );
}

/** A put would silently replace an existing one. */
export function refuseKnown(name: string, known: { name: string }[]): string {
  if (known.some((one) => one.name === name)) throw new Error("This name is in use.");
  return name;
}
