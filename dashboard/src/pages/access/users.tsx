import type { JSX } from "preact";
import type { Role, User } from "../../api/documents";
import { visible } from "../../bytes";
import { Action } from "../../components/dialog";
import { Check, Field, type Fields } from "../../components/forms";
import { Card, Table } from "../../components/layout";
import { Empty } from "../../components/states";
import { Name, type Save } from "./change";

interface Props {
  users: User[];
  roles: Role[];
  save: Save;
}

export function Users(props: Props): JSX.Element {
  const actions = (user: User): JSX.Element => (
    <>
      <UserEditor {...props} user={user} />
      {user.name !== "root" && <Removal user={user} save={props.save} />}
    </>
  );
  return (
    <Card title="Users" actions={<UserEditor {...props} />}>
      {props.users.length === 0 ? (
        <Empty title="There are no users" />
      ) : (
        <Table
          label="Users"
          rows={props.users}
          id={(user) => user.name}
          columns={[
            { title: "Name", cell: (user) => <Name name={user.name} /> },
            { title: "Roles", cell: (user) => <Name name={user.roles.join(", ") || "–"} /> },
            { title: "Password", cell: (user) => (user.has_password ? "set" : "none") },
            { title: "Actions", kind: "actions", cell: actions },
          ]}
        />
      )}
    </Card>
  );
}

function Removal({ user, save }: { user: User; save: Save }): JSX.Element {
  return (
    <Action
      label="Delete"
      subject={`user ${user.name}`}
      title="Delete the user"
      class="quiet"
      submit="Delete"
      isDangerous
      onSubmit={() => save({ kind: "user", name: user.name, seen: user })}
    >
      <p>
        This deletes <Name name={user.name} />, and ends its tokens.
      </p>
    </Action>
  );
}

function UserEditor({ user, roles, save }: Props & { user?: User }): JSX.Element {
  const submit = async ({ text, all, has }: Fields): Promise<void> => {
    const password = has("remove") ? null : text("password") || undefined;
    const body = { password, roles: all("role") };
    await save({ kind: "user", name: user?.name ?? text("name"), body, seen: user });
  };
  return (
    <Action
      label={user ? "Edit" : "New user"}
      subject={user && `user ${user.name}`}
      title={user ? `Edit ${visible(user.name)}` : "New user"}
      class={user && "quiet"}
      submit="Save"
      onSubmit={submit}
    >
      {!user && <Field label="Name" name="name" required />}
      <Field
        label="Password"
        name="password"
        type="password"
        autocomplete="new-password"
        hint={user ? "Empty: it stays as it is." : "Empty: the user needs a certificate or a JWT."}
      />
      {user?.has_password && <Check label="Remove the password" name="remove" />}
      <fieldset class="checks">
        <legend>Roles</legend>
        {roles.map(({ name }) => (
          <Check
            key={name}
            label={<Name name={name} />}
            name="role"
            value={name}
            initial={user?.roles.includes(name)}
          />
        ))}
      </fieldset>
    </Action>
  );
}
