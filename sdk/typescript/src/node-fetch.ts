// A `fetch` on node:http and node:https. The global one takes no certificates. In Deno and Bun it
// also sends a request again when a kept connection breaks, which would hide that a write is in doubt.

import type { IncomingMessage } from "node:http";
import { invalid } from "./errors.js";
import { readPem } from "./runtime.js";
import type { Settings } from "./settings.js";
import { onAbort } from "./signals.js";
import type { Connections, Fetch } from "./transport.js";

/** Returns nothing if the global `fetch` will do. The connections end when `closing` aborts. */
export function nodeFetch(settings: Settings, closing: AbortSignal): Connections | undefined {
  const [ca, cert, key] = (["ca", "cert", "key"] as const).map((name) => {
    const path = settings[name];
    return path === undefined ? undefined : readPem(name, path);
  });
  const repeats = "Deno" in globalThis || "Bun" in globalThis;
  if (!globalThis.process?.getBuiltinModule || !(repeats || ca || cert)) return undefined;
  const { getBuiltinModule } = globalThis.process;
  try {
    if (ca || cert) getBuiltinModule("node:tls").createSecureContext({ ca, cert, key });
  } catch (error) {
    throw invalid("the files of ca, cert and key are malformed, or do not match", error);
  }
  const isTls = settings.endpoints.some((endpoint) => endpoint.startsWith("https:"));
  const http = isTls ? getBuiltinModule("node:https") : getBuiltinModule("node:http");
  const options = { keepAlive: true, autoSelectFamily: true, ca, cert, key };
  const agent = new http.Agent(options);
  onAbort(closing, () => agent.destroy());
  const fetch: Fetch = async (url, { method, headers, body, signal }) => {
    const answer = await new Promise<IncomingMessage>((resolve, reject) => {
      const request = http.request(url, { agent, method, headers }, resolve);
      const detach = onAbort(signal, () => request.destroy(new Error("the request was aborted")));
      // Deno would repeat a request whose socket was used before.
      request.on("socket", () => Object.assign(request, { reusedSocket: false }));
      request.on("error", reject).on("close", detach).end(body);
    });
    return toResponse(answer);
  };
  const dropIdle = () => {
    for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
  };
  return { fetch, dropIdle };
}

function toResponse(answer: IncomingMessage): Response {
  const chunks = answer[Symbol.asyncIterator]();
  const body = new ReadableStream({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => void answer.destroy(),
  });
  const status = answer.statusCode ?? 0;
  const headers = Object.entries(answer.headers).map<[string, string]>(([k, v]) => [k, `${v}`]);
  return new Response([204, 205, 304].includes(status) ? null : body, { status, headers });
}
