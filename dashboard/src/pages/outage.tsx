// What is known without credentials, while none are accepted.

import type { JSX } from "preact";
import type { Readiness } from "../api/documents";
import { Checks } from "../components/findings";
import { Failure } from "../components/states";

export function OutagePage(props: { error: Error; readiness?: Readiness }): JSX.Element {
  return (
    <section class="card">
      <h1>{location.host} cannot serve</h1>
      <Failure error={props.error} />
      {props.readiness && <Checks readiness={props.readiness} />}
      <p class="dim">
        Until that is mended, only these health checks are available. This page returns by itself.
        If nodes are lost for good, see <code>ringfort cluster recover --help</code>.
      </p>
    </section>
  );
}
