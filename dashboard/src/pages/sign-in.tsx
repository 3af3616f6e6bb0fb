import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Field, type Fields, Form } from "../components/forms";
import { Choice } from "../components/layout";
import { signInWithPassword, signInWithToken } from "../session";

const WAYS = ["Password", "Token"] as const;

export function SignInPage({ reason }: { reason?: string }): JSX.Element {
  const [way, setWay] = useState<(typeof WAYS)[number]>("Password");
  const submit = ({ text }: Fields): Promise<void> =>
    way === "Token"
      ? signInWithToken(text("token"))
      : signInWithPassword(text("user"), text("password"));
  return (
    <section class="card narrow">
      <div class="head">
        <h1>Sign in</h1>
        <Choice label="Credentials" options={WAYS} value={way} onChoose={setWay} />
      </div>
      {reason && <p class="notice">{reason}</p>}
      <Form key={way} submit="Sign in" onSubmit={submit}>
        {way === "Token" ? (
          <Field
            label="Token"
            name="token"
            type="password"
            hint="From “ringfort auth token”, or a JWT of your identity provider."
            required
          />
        ) : (
          <>
            <Field label="User" name="user" autocomplete="username" required />
            <Field
              label="Password"
              name="password"
              type="password"
              autocomplete="current-password"
              required
            />
          </>
        )}
      </Form>
    </section>
  );
}
