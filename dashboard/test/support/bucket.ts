// As much of S3 as a small backup needs, on loopback. The server can also refuse or hold its requests.

import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";

export class Bucket {
  isRefusing = false;
  /** Each request waits for this. */
  gate: Promise<void> = Promise.resolve();
  readonly #objects = new Map<string, Buffer>();
  readonly #server = createServer((request, response) => {
    this.#answer(request, response).catch((error) => response.destroy(error));
  });

  /** Returns the URL of the server. */
  async start(): Promise<string> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  stop(): void {
    this.#server.close().closeAllConnections();
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const [body] = await Promise.all([buffer(request), this.gate]);
    if (this.isRefusing) {
      return response.writeHead(403).end("<Error><Code>AccessDenied</Code></Error>");
    }
    const { pathname, searchParams } = new URL(request.url ?? "", "http://127.0.0.1");
    if (searchParams.has("list-type")) return response.end(this.#list(searchParams.get("prefix")));
    const key = pathname.split("/").slice(2).join("/");
    response.setHeader("ETag", '"1"').setHeader("Last-Modified", new Date(0).toUTCString());
    if (request.method === "PUT") {
      this.#objects.set(key, body);
      return response.end();
    }
    const object = this.#objects.get(key);
    if (!object) return response.writeHead(404).end();
    const [first = 0, last] = request.headers.range?.match(/\d+/g)?.map(Number) ?? [];
    const part = object.subarray(first, (last ?? object.length) + 1);
    response.setHeader("Content-Length", part.length);
    response.setHeader(
      "Content-Range",
      `bytes ${first}-${first + part.length - 1}/${object.length}`,
    );
    return response.writeHead(request.headers.range ? 206 : 200).end(part);
  }

  #list(prefix: string | null): string {
    const time = `<LastModified>${new Date(0).toISOString()}</LastModified>`;
    const entries = [...this.#objects]
      .filter(([key]) => key.startsWith(prefix ?? ""))
      .map(([key, { length }]) => `<Key>${key}</Key><Size>${length}</Size>${time}`);
    const contents = entries.map((entry) => `<Contents>${entry}</Contents>`).join("");
    return `<ListBucketResult>${contents}</ListBucketResult>`;
  }
}
