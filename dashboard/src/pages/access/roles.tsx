import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Grant, Role, User } from "../../api/documents";
import { call } from "../../api/http";
import { EMPTY, parseKey, showKey, visible } from "../../bytes";
import { Action, Opens } from "../../components/dialog";
import { Check, Field, type Fields, Form } from "../../components/forms";
import { Grants } from "../../components/grants";
import { Card, Table } from "../../components/layout";
import { Loaded } from "../../components/states";
import { count } from "../../format";
import { usePolled } from "../../polling";
import { CLUSTER_VERBS, KEY_VERBS, prefixOf } from "../../rights";
import { Name, type Save } from "./change";

interface Props {
  roles: Role[];
  save: Save;
}

export function Roles(props: Props): JSX.Element {
  const actions = (role: Role): JSX.Element | false =>
    role.name !== "root" && (
      <>
        <RoleEditor {...props} role={role} />
        <Opens
          label="Delete"
          subject={`role ${role.name}`}
          title={`Delete the role ${visible(role.name)}`}
          class="quiet"
        >
          {(close) => <Removal role={role} save={props.save} close={close} />}
        </Opens>
      </>
    );
  return (
    <Card title="Roles" actions={<RoleEditor {...props} />}>
      <Table
        label="Roles"
        rows={props.roles}
        id={(role) => role.name}
        columns={[
          { title: "Name", cell: (role) => <Name name={role.name} /> },
          { title: "Grants", cell: (role) => <Grants grants={role.grants} /> },
          { title: "Actions", kind: "actions", cell: actions },
        ]}
      />
    </Card>
  );
}

async function holdersOf(role: Role): Promise<string[]> {
  const { users } = await call<{ users: User[] }>("v1/auth/users");
  return users.filter((user) => user.roles.includes(role.name)).map((user) => user.name);
}

/** Deletes a role only while its users are those that the dialog shows. */
function Removal({ role, save, close }: { role: Role; save: Save; close(): void }): JSX.Element {
  const holders = usePolled(role.name, () => holdersOf(role), Infinity);
  const remove = async (): Promise<void> => {
    const present = await holdersOf(role).finally(holders.reload);
    if (JSON.stringify(present) !== JSON.stringify(holders.data)) {
      throw new Error(
        "The users of this role have changed, so nothing was deleted. Check the new list, and confirm again.",
      );
    }
    await save({ kind: "role", name: role.name, seen: role });
    close();
  };
  return (
    <Form submit="Delete" isDangerous onSubmit={remove} onCancel={close}>
      <Loaded from={holders}>
        {(names) =>
          names.length === 0 ? (
            <p>No user holds this role.</p>
          ) : (
            <p>
              {count(names.length, "user")} will lose this role: <Name name={names.join(", ")} />
            </p>
          )
        }
      </Loaded>
    </Form>
  );
}

function grantsOf({ all }: Fields): Grant[] {
  const ofKeys = all("prefix").map((prefix, at) => ({
    prefix_b64: btoa(parseKey(prefix)),
    allow: all(`allow ${at}`),
  }));
  return [...ofKeys, { allow: all("allow") }].filter((grant) => grant.allow.length > 0);
}

function RoleEditor({ role, save }: Props & { role?: Role }): JSX.Element {
  const submit = async (fields: Fields): Promise<void> => {
    const name = role?.name ?? fields.text("name");
    await save({ kind: "role", name, body: { grants: grantsOf(fields) }, seen: role });
  };
  return (
    <Action
      label={role ? "Edit" : "New role"}
      subject={role && `role ${role.name}`}
      title={role ? `Edit ${visible(role.name)}` : "New role"}
      class={role && "quiet"}
      submit="Save"
      onSubmit={submit}
    >
      {!role && <Field label="Name" name="name" required />}
      <GrantFields grants={role?.grants ?? []} />
    </Action>
  );
}

function GrantFields({ grants }: { grants: Grant[] }): JSX.Element {
  const [rows, setRows] = useState(() => {
    const ofKeys = grants.filter((grant) => grant.allow.some((verb) => KEY_VERBS.includes(verb)));
    return ofKeys.length > 0 ? ofKeys : [{ allow: [] }];
  });
  const checks = (verbs: string[], name: string, of: Grant[]): JSX.Element[] =>
    verbs.map((verb) => {
      const initial = of.some((grant) => grant.allow.includes(verb));
      return <Check key={verb} label={verb} name={name} value={verb} initial={initial} />;
    });
  return (
    <>
      {rows.map((grant, at) => (
        <fieldset key={at} class="grant" aria-label={`Grant ${at + 1}`}>
          <Field label="Prefix" name="prefix" initial={showKey(prefixOf(grant) ?? EMPTY)} />
          {checks(KEY_VERBS, `allow ${at}`, [grant])}
        </fieldset>
      ))}
      <div class="head">
        <small>An empty prefix means all keys. One without a permission is dropped.</small>
        <button type="button" onClick={() => setRows([...rows, { allow: [] }])}>
          Add a prefix
        </button>
      </div>
      <fieldset class="checks">
        <legend>On the whole cluster</legend>
        {checks(CLUSTER_VERBS, "allow", grants)}
      </fieldset>
    </>
  );
}
