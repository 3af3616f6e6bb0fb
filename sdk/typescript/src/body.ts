// Reads whole answers, with a limit: a wrong port or a broken proxy may send bytes without end.

/** A little less than the longest string, and far more than any answer of a server. */
const BYTES_MAX = 500 << 20;

const decoder = new TextDecoder("utf-8", { fatal: true });

/** An answer has arrived, but it is not one of Ringfort. */
export class Malformed extends Error {}

export async function readBytes(response: Response): Promise<Uint8Array> {
  // The `fetch` of a program may have no web streams, as in node-fetch and in mocks.
  if (!response.body?.getReader) return new Uint8Array(await response.arrayBuffer());
  const reader = response.body.getReader();
  const chunks: Uint8Array[] = [];
  let length = 0;
  for (let next = await reader.read(); next.value; next = await reader.read()) {
    length += next.value.length;
    if (length > BYTES_MAX) throw new Malformed(`it has more than ${BYTES_MAX} bytes`);
    chunks.push(next.value);
  }
  if (chunks.length === 1) return chunks[0] as Uint8Array;
  const bytes = new Uint8Array(length);
  let at = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, at);
    at += chunk.length;
  }
  return bytes;
}

/** Returns nothing if the answer is not UTF-8, as the error page of a proxy may be. */
export async function readText(response: Response): Promise<string | undefined> {
  if (!response.body?.getReader) return response.text();
  const bytes = await readBytes(response);
  try {
    return decoder.decode(bytes);
  } catch {
    return undefined;
  }
}
