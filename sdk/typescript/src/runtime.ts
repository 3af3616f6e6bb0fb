// Files and variables. Modules come from the runtime, so that a bundler sees no import of them.

import { invalid } from "./errors.js";

const SECRET_BYTES_MAX = 64 << 10;
const PEM_BYTES_MAX = 4 << 20;

/** Whether requests pass through the network stack of a browser, also from a worker. */
export function isBrowser(): boolean {
  return globalThis.process?.getBuiltinModule === undefined && "location" in globalThis;
}

/** An empty variable does not count. */
export function variable(name: string): string | undefined {
  return globalThis.process?.env?.[name] || undefined;
}

/** Reads a file with one line. */
export function readSecret(setting: string, path: string): string {
  const line = readText(setting, path, SECRET_BYTES_MAX).replace(/[\r\n]+$/, "");
  if (!/^[^\r\n]+$/.test(line)) throw invalid(`the file of ${setting} must have one line`);
  return line;
}

export function readPem(setting: string, path: string): string {
  const text = readText(setting, path, PEM_BYTES_MAX);
  const label = setting === "key" ? "PRIVATE KEY" : "CERTIFICATE";
  if (!text.includes(`${label}-----`)) throw invalid(`the file of ${setting} has no PEM ${label}`);
  return text;
}

/** Reads a file in UTF-8, or in UTF-16 with a byte-order mark. */
function readText(setting: string, path: string, bytesMax: number): string {
  const bytes = readFile(setting, path, bytesMax);
  const mark = `${bytes[0]},${bytes[1]}`;
  const encoding = mark === "255,254" ? "utf-16le" : mark === "254,255" ? "utf-16be" : "utf-8";
  const refusal = `the file of ${setting} has zero bytes or malformed text; save it as UTF-8`;
  let text: string;
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw invalid(refusal);
  }
  if (text.includes("\0")) throw invalid(refusal);
  return text;
}

/** Errors leave out the path, because a secret may have been given in its place. */
function readFile(setting: string, path: string, bytesMax: number): Uint8Array {
  const fs = globalThis.process?.getBuiltinModule?.("node:fs");
  if (!fs) {
    throw invalid(
      `${setting} names a file, and this runtime cannot read files. A browser uses its own ` +
        "certificates, and takes a token from the option `token`",
    );
  }
  const bytes = new Uint8Array(bytesMax + 1);
  let [length, file] = [0, -1];
  try {
    file = fs.openSync(path, "r");
    for (let read = 1; read > 0 && length <= bytesMax; length += read) {
      read = fs.readSync(file, bytes, length, bytes.length - length, null);
    }
  } catch (error) {
    const { code, name } = error as Error & { code?: string };
    throw invalid(`the file of ${setting} cannot be read: ${code ?? name}`);
  } finally {
    if (file >= 0) fs.closeSync(file);
  }
  if (length > bytesMax) throw invalid(`the file of ${setting} exceeds ${bytesMax} bytes`);
  return bytes.subarray(0, length);
}
