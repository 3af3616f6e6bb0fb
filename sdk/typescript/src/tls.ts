// The standard `fetch` takes no certificates. With `ca`, `cert` or `key`, node:https stands in.

import type { IncomingMessage } from "node:http";
import { invalid } from "./errors.js";
import { readPem } from "./runtime.js";
import type { Settings } from "./settings.js";
import { onAbort } from "./signals.js";
import type { Fetch } from "./transport.js";

/** Returns nothing without TLS files. The connections end when `closing` aborts. */
export function tlsFetch(settings: Settings, closing: AbortSignal): Fetch | undefined {
  const [ca, cert, key] = (["ca", "cert", "key"] as const).map((name) => {
    const path = settings[name];
    return path === undefined ? undefined : readPem(name, path);
  });
  if (ca === undefined && cert === undefined) return undefined;
  const https = globalThis.process.getBuiltinModule("node:https");
  try {
    globalThis.process.getBuiltinModule("node:tls").createSecureContext({ ca, cert, key });
  } catch (error) {
    throw invalid("the files of ca, cert and key are malformed, or do not match", error);
  }
  const agent = new https.Agent({ keepAlive: true, ca, cert, key });
  onAbort(closing, () => agent.destroy());
  return async (url, { method, headers, body, signal }) => {
    const answer = await new Promise<IncomingMessage>((resolve, reject) => {
      const request = https.request(url, { agent, method, headers }, resolve);
      const detach = onAbort(signal, () => request.destroy(new Error("the request was aborted")));
      request.on("error", reject).on("close", detach).end(body);
    });
    return toResponse(answer);
  };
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
