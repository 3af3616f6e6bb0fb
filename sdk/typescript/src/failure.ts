// What went wrong with one attempt, or with one operation in it.

import { type ErrorCode, type ErrorDetails, isTransientCode } from "./errors.js";
import * as json from "./json.js";
import { isBrowser } from "./runtime.js";

export interface Failure {
  code: ErrorCode;
  message: string;
  details?: ErrorDetails;
  /** The status of the whole answer, if that was a refusal. */
  status?: number;
  /** It is the result of one operation in an answer. */
  isPartial?: boolean;
  /** The request has reached no server. */
  isUnsent?: boolean;
  mayBeApplied?: boolean;
  /** The server itself says that the outcome is unknown. */
  isOpen?: boolean;
  isReplayed?: boolean;
  /** The server's code, if the attempt has met the wrong cluster. `code` is then `unavailable`. */
  turnedAway?: ErrorCode;
  retryAfterMs?: number;
  /** The position of the endpoint, and the header `Authorization` that it got. */
  endpoint?: number;
  authorization?: string;
}

export interface Success<T = unknown> {
  value: T;
  isReplayed?: boolean;
}

export type Result<T = unknown> = Success<T> | Failure;

/** Whether the servers give this answer to every repetition. It ends the doubt about a write. */
export function isRemembered({ isOpen, isReplayed, details }: Failure): boolean {
  return !isOpen && (isReplayed === true || details?.currentVersion !== undefined);
}

export function isRepeatable(failure: Failure): boolean {
  return isTransientCode(failure.code) && !isRemembered(failure);
}

/** The refusal of a request, or of one of its operations. */
export function fromProblem(problem: json.Json, headers: Headers): Failure {
  const code = json.string(problem.code);
  // A browser silently repeats a request whose connection breaks. So a refusal that depends on the
  // moment may answer a second copy, after the first one was applied.
  const mayHideCopy = isBrowser() && isTransientCode(code);
  return {
    code,
    message: json.optional(json.string, problem.detail) ?? code,
    details: {
      causeName: json.optional(json.string, problem.cause),
      currentVersion: json.optional(json.number, problem.current_version),
      failedOp: json.optional(json.number, problem.failed_op),
      failedCheck: json.optional(json.number, problem.failed_check),
      primary: json.optional(json.string, problem.primary),
      requestId: headers.get("ringfort-request-id") ?? undefined,
    },
    mayBeApplied: (problem.outcome !== "not_applied" && code !== "unauthenticated") || mayHideCopy,
    isOpen: problem.outcome === "unknown",
    isReplayed: problem.replayed === true,
    retryAfterMs: retryAfterMs(headers),
  };
}

/** An answer whose status is not 200. It may come from a proxy. */
export function fromRefusal({ status, headers }: Response, body: string, url: string): Failure {
  try {
    const isReplayed = headers.has("ringfort-replayed");
    if (status >= 400) return { ...fromProblem(json.parse(body), headers), status, isReplayed };
  } catch (error) {
    if (!(error instanceof json.Malformed)) throw error;
  }
  const message = `${url} has answered with status ${status}, and without a code of Ringfort`;
  if (status === 413) return { code: "too_large", message, status };
  if (status === 429) return { code: "overloaded", message, retryAfterMs: retryAfterMs(headers) };
  const code = status === 408 || status >= 500 ? "unavailable" : "invalid_response";
  return { code, message, mayBeApplied: true };
}

// Runtimes have no common errors. Node and Bun have codes, Deno has texts, and browsers hide the
// cause. An error that matches neither pattern counts as a request that may have arrived.
const REFUSED_CERTIFICATE =
  /CERT|SELF_SIGNED|UNKNOWN_CA|INVALID_CA|UNABLE_TO_(GET|VERIFY)_|ALERT_(HANDSHAKE_FAILURE|DECRYPT_ERROR)|invalid peer certificate|fatal alert: (\w*Certificate|UnknownCA)|TLS handshake failed/;
const PLAIN_HTTP =
  /WRONG_VERSION_NUMBER|wrong version number|PACKET_LENGTH_TOO_LONG|packet length too long|\(Connect\): received corrupt/;
const PLAIN_HTTP_ADVICE =
  "write http:// before the host to send all requests and credentials unencrypted";
const NO_CONNECTION =
  /ECONNREFUSED|ConnectionRefused|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|syscall:(connect|getaddrinfo)|client error \(Connect\)|before secure TLS connection|bad port/;

/** A request that has ended without an answer. `url` has no key in it. */
export function fromException(error: unknown, url: string, hasHead: boolean): Failure {
  const causes = causesOf(error);
  const reason = causes.findLast((cause) => cause.message)?.message?.trim() ?? String(error);
  const traits = causes
    .map(({ code, syscall, message }) => `${code} syscall:${syscall} ${message}`)
    .join(" ")
    // A key in a URL must not match a pattern.
    .replace(/https?:\/\/\S*/g, "");
  const details = { cause: error };
  // Next.js interrupts the prerendering of a page that reads live data, and must see its error again.
  if (causes[0]?.digest === "DYNAMIC_SERVER_USAGE") {
    const { digest } = causes[0];
    return { code: "cancelled", message: reason, details: { ...details, digest }, isUnsent: true };
  }
  // Deno lacks a permission.
  if (causes.some((cause) => cause.name === "NotCapable")) {
    return { code: "invalid_argument", message: reason, details, isUnsent: true };
  }
  if (!hasHead && PLAIN_HTTP.test(traits)) {
    const message = `TLS with ${url} has failed, because the server speaks plain HTTP; turn on TLS in the server, or ${PLAIN_HTTP_ADVICE}`;
    return { code: "tls", message, details, isUnsent: true };
  }
  if (!hasHead && REFUSED_CERTIFICATE.test(traits)) {
    return {
      code: "tls",
      message: `TLS with ${url} has failed: ${reason}`,
      details,
      isUnsent: true,
    };
  }
  const isUnsent = !hasHead && NO_CONNECTION.test(traits);
  let hint = isBrowser() ? "; check that security.allowed_origins has this page's origin" : "";
  if (hint && url.startsWith("https:")) hint += `. If the server has no TLS, ${PLAIN_HTTP_ADVICE}`;
  const message = `the connection to ${url} has failed: ${reason}${hint}`;
  return { code: "unavailable", message, details, isUnsent, mayBeApplied: !isUnsent };
}

type Cause = Partial<Error> & {
  code?: unknown;
  syscall?: unknown;
  digest?: unknown;
  errors?: unknown[];
};

function causesOf(error: unknown, depth = 4): Cause[] {
  if (typeof error !== "object" || error === null || depth === 0) return [];
  const { cause, errors } = error as Cause;
  return [error, ...causesOf(cause ?? errors?.at(0), depth - 1)];
}

function retryAfterMs(headers: Headers): number {
  return 1000 * (Number(headers.get("retry-after")) || 0);
}
