// The position in a listing is a part of the URL, so that it survives a reload and can be shared.

import { fromText } from "../../bytes";
import { navigate, type Route, route } from "../../route";

/** No cursor contains it. */
const SEPARATOR = ".";

/** The cursor of each page that was opened after the first. */
export function position(): string[] {
  return route.value.parameters.after?.split(SEPARATOR).filter(Boolean) ?? [];
}

/** `listing` has the parameters that name the listing to which the cursors belong. */
export function moveTo(cursors: string[], listing: Route["parameters"] = {}): void {
  const after = cursors.length > 0 ? fromText(cursors.join(SEPARATOR)) : undefined;
  navigate({ ...listing, after });
}
