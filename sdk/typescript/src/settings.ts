// The URL and the variables. Errors quote no value: a mistyped URL can have its password anywhere.

import { invalid } from "./errors.js";
import { variable } from "./runtime.js";
import { duration } from "./time.js";

export const TIMEOUT_MAX_MS = 60_000;
const PARAMETERS = ["timeout", "ca", "cert", "key", "password_file", "token_file"] as const;
const SCHEME = /^([a-z]+):\/\//i;
const HOST = /^(?:([a-z]+):\/\/)?(\[[\da-f:.]+\]|[\w.-]+)(?::(\d+))?(\/[^\s\\]*)?$/i;
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/;

type Named = Partial<Record<(typeof PARAMETERS)[number] | "user" | "password", string>>;

export interface Settings extends Named {
  /** Each has a scheme, a host, a port and perhaps a path, and no final `/`. */
  endpoints: string[];
  timeoutMs: number;
}

/** Only a client without a URL reads the variables. */
export function readSettings(url: string | undefined, hasTokenFunction = false): Settings {
  const text = url ?? variable("RINGFORT_URL") ?? variable("RINGFORT_ENDPOINT") ?? "127.0.0.1";
  const { hosts, named } = split(text);
  if (url === undefined) addVariables(named, hasTokenFunction);
  const { user, password, password_file, token_file, ca, cert, key } = named;
  const passwords = [password, password_file].filter((it) => it !== undefined).length;
  const logins = [user !== undefined, token_file !== undefined, hasTokenFunction].filter(Boolean);
  if (logins.length > 1) throw invalid("give only one of a user, token_file and a token function");
  if (user === "" || user?.includes(":")) throw invalid("the user is empty, or has a colon");
  if (passwords !== (user === undefined ? 0 : 1)) {
    throw invalid("a user needs either a password or password_file, and those need a user");
  }
  if ((cert === undefined) !== (key === undefined)) throw invalid("cert and key need each other");
  return {
    ...named,
    endpoints: parseHosts(hosts, ca !== undefined || cert !== undefined, logins.length > 0),
    timeoutMs: parseTimeout(named.timeout ?? "5s"),
  };
}

function split(url: string): { hosts: string; named: Named } {
  if (typeof url !== "string") throw invalid("the URL must be a string");
  const [address, query = ""] = cut(url.trim(), "?");
  const scheme = SCHEME.exec(address)?.[0] ?? "";
  const at = address.lastIndexOf("@");
  const login = at < 0 ? undefined : address.slice(scheme.length, at);
  if (url.includes("#") || login?.includes("/")) {
    throw invalid("the URL has a # or / that must be percent-encoded");
  }
  const named: Named = {};
  if (login !== undefined) {
    const [user, password] = cut(login, ":");
    named.user = decode(user);
    if (password !== undefined) named.password = decode(password);
  }
  for (const [given, value] of query
    .split("&")
    .filter(Boolean)
    .map((it) => cut(it, "="))) {
    const name = PARAMETERS.find((known) => known === given);
    if (!name) {
      const shown = value !== undefined && !query.includes("@") ? ` ${given}` : "";
      throw invalid(`the URL has an unknown parameter${shown}; it takes ${PARAMETERS.join(", ")}`);
    }
    if (name in named || !value) throw invalid(`the URL's parameter ${name} is repeated or empty`);
    named[name] = decode(value);
  }
  return { hosts: at < 0 ? address : scheme + address.slice(at + 1), named };
}

function addVariables(named: Named, hasTokenFunction: boolean): void {
  const hasToken = hasTokenFunction || named.token_file !== undefined;
  if (!hasToken && named.user === undefined) {
    named.user = variable("RINGFORT_USER");
    named.token_file = variable("RINGFORT_TOKEN_FILE");
  }
  if (!hasToken && named.password === undefined) {
    named.password_file ??= variable("RINGFORT_PASSWORD_FILE");
  }
  named.ca ??= variable("RINGFORT_CA");
  named.cert ??= variable("RINGFORT_CERT");
  named.key ??= variable("RINGFORT_KEY");
}

function parseHosts(text: string, hasTlsFiles: boolean, hasCredentials: boolean): string[] {
  const hosts = text.split(",").map((host) => {
    const [, scheme, name, port = "7400", path] = HOST.exec(host.trim()) ?? [];
    if (!name || Number(port) === 0 || !URL.canParse(`http://${name}:${port}`)) {
      throw invalid("the URL has a malformed host or port; write it as http://host:7400,host:7410");
    }
    const isLoopback = LOOPBACK.test(new URL(`http://${name}`).hostname);
    return { scheme: scheme?.toLowerCase(), address: `${name}:${port}`, path, isLoopback };
  });
  const schemes = new Set(hosts.flatMap((host) => host.scheme ?? []));
  const sendsSecrets = hasCredentials && !hosts.every((host) => host.isLoopback);
  const [scheme = hasTlsFiles || sendsSecrets ? "https" : "http"] = schemes;
  if (schemes.size > 1 || (scheme !== "http" && scheme !== "https")) {
    throw invalid("the hosts of the URL need one scheme, http or https");
  }
  if (scheme === "http" && hasTlsFiles) throw invalid("ca, cert and key need https://");
  const lastPath = hosts.at(-1)?.path ?? "";
  return hosts.map((it) => `${scheme}://${it.address}${it.path ?? lastPath}`.replace(/\/+$/, ""));
}

function parseTimeout(text: string): number {
  const [, amount, unit] = /^(\d+(?:\.\d+)?)(ms|s|m)$/.exec(text) ?? [];
  if (!amount) throw invalid("the URL's timeout must look like 250ms or 1.5s");
  const ms = unit === "m" ? Number(amount) * 60_000 : Number(unit === "s" ? `${amount}e3` : amount);
  return duration(ms, "the URL's timeout", 1, TIMEOUT_MAX_MS);
}

function cut(text: string, separator: string): [string, string?] {
  const at = text.indexOf(separator);
  return at < 0 ? [text] : [text.slice(0, at), text.slice(at + 1)];
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw invalid("the URL has a malformed percent-encoding; write a percent sign as %25");
  }
}
