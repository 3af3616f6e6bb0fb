import type { JSX } from "preact";
import type { Grant } from "../api/documents";
import { prefixOf } from "../rights";
import { Key } from "./layout";

export function Grants({ grants }: { grants: Grant[] }): JSX.Element {
  if (grants.length === 0) return <span class="dim">none</span>;
  return (
    <ul class="grants">
      {grants.map((grant) => {
        const prefix = prefixOf(grant);
        return (
          <li key={JSON.stringify(grant)}>
            {grant.allow.join(", ")}
            {prefix !== undefined && <span class="dim"> on {prefix === "" && "all keys"}</span>}
            {prefix && <Key bytes={prefix} />}
          </li>
        );
      })}
    </ul>
  );
}
