// What is known without credentials, while none are accepted.

import type { JSX } from "preact";
import type { Readiness } from "../api/documents";
import { Checks } from "../components/findings";
import { Failure } from "../components/states";
import { hasToken, signOut } from "../session";

export function OutagePage(props: { error: Error; readiness?: Readiness }): JSX.Element {
  return (
    <section class="card">
      <h1>{location.host} cannot serve</h1>
      {props.readiness?.ready === false ? (
        <Checks readiness={props.readiness} />
      ) : (
        <Failure error={props.error} />
      )}
      <p class="dim">
        No other page is available until this problem is fixed. The dashboard then returns
        automatically.
      </p>
      {hasToken() && (
        <div class="actions">
          <button type="button" onClick={signOut}>
            Sign out
          </button>
        </div>
      )}
    </section>
  );
}
