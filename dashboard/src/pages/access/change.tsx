// What users and roles share: their changes.

import type { JSX } from "preact";
import type { Receipt, Role, User } from "../../api/documents";
import { call, segment } from "../../api/http";
import { refuseStale } from "../../api/stale";
import { visible } from "../../bytes";

type Kind = "user" | "role";

/** The deletion of a user or role, or with a body its new content. */
export interface Edit {
  kind: Kind;
  name: string;
  body?: object;
  /** What the user saw of it. */
  seen?: User | Role;
}

export type Save = (edit: Edit) => Promise<void>;

/** What the page shows. The API has more about a user, such as the idle time of an old password, which changes each second. */
function shown(of?: User | Role): unknown {
  return of && ("grants" in of ? of.grants : [of.roles, of.has_password]);
}

export async function change({ kind, name, body, seen }: Edit): Promise<Receipt> {
  const path = `v1/auth/${kind}s/${segment(encodeURIComponent(name))}`;
  const all = await call<Record<string, (User | Role)[]>>(`v1/auth/${kind}s`);
  refuseStale(shown(seen), shown(all[`${kind}s`]?.find((one) => one.name === name)));
  return call(path, { method: body ? "PUT" : "DELETE", body });
}

export function Name({ name }: { name: string }): JSX.Element {
  return <bdi class="name">{visible(name)}</bdi>;
}
