import type { Bytes } from "./bytes.js";
import type { Core } from "./core.js";
import { hasCode } from "./errors.js";
import { now, sleep } from "./time.js";

const TIME_MAX_MS = 2000;
const PAUSE_MS = 250;

/** Tries in the background to undo a put that may have been applied. Otherwise the key expires. */
export function abandon(core: Core, key: Bytes, value: Bytes): void {
  const end = now() + TIME_MAX_MS;
  void core.stayConnected(async () => {
    for (let leftMs = TIME_MAX_MS; leftMs >= 1; leftMs = Math.floor(end - now())) {
      const result = await core.cleanUp({ op: "delete", key, ifValue: value }, leftMs);
      if (!hasCode(result, "precondition_failed")) return;
      // The put may still be on its way.
      await sleep(PAUSE_MS, core.disconnecting);
    }
  });
}
