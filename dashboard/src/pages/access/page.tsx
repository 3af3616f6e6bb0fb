import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Receipt, Role, User } from "../../api/documents";
import { call } from "../../api/http";
import { PageHead } from "../../components/layout";
import { Loaded } from "../../components/states";
import { clock, span } from "../../format";
import { usePolled } from "../../polling";
import { identity } from "../../session";
import { change, type Save } from "./change";
import { Roles } from "./roles";
import { Users } from "./users";

async function read(): Promise<{ users: User[]; roles: Role[] }> {
  const [{ users }, { roles }] = await Promise.all([
    call<{ users: User[] }>("v1/auth/users"),
    call<{ roles: Role[] }>("v1/auth/roles"),
  ]);
  return { users, roles };
}

export function AccessPage(): JSX.Element {
  const polled = usePolled("accounts", read, 10_000);
  const [receipt, setReceipt] = useState<Receipt & { time: string }>();
  const save: Save = async (edit) => {
    const answer = await change(edit).finally(polled.reload);
    setReceipt({ ...answer, time: clock(Date.now()) });
  };
  const isOff = identity()?.kind === "none";
  return (
    <>
      <PageHead title="Users and roles" />
      {isOff && (
        <p class="notice">
          <span>
            Authentication is off, so every client may do everything. Users and roles take effect
            after <code>ringfort auth enable</code>.
          </span>
        </p>
      )}
      {receipt && receipt.unreachable.length > 0 && (
        <p class="notice warn" role="status">
          At {receipt.time} UTC, the change had not reached {receipt.unreachable.join(", ")}. It may
          take up to {span(receipt.unreachable_within_ms)} to hold there.
        </p>
      )}
      {receipt?.mirror_lacking && (
        <p class="notice warn" role="status">
          At {receipt.time} UTC, the mirror at {receipt.mirror_lacking.join(", ")} had not confirmed
          the change.
        </p>
      )}
      <Loaded from={polled}>
        {({ users, roles }) => (
          <>
            <Users users={users} roles={roles} save={save} />
            <Roles roles={roles} save={save} />
          </>
        )}
      </Loaded>
    </>
  );
}
