import { toBase64, toBytes } from "./bytes.js";
import type { Failure, Result } from "./failure.js";
import { readSecret } from "./runtime.js";
import type { Settings } from "./settings.js";
import { Scope } from "./signals.js";
import { now, sleep } from "./time.js";

/** Returns a token. The signal aborts when the client no longer waits for it. */
export type TokenFunction = (signal: AbortSignal) => string | Promise<string>;

const TOKEN_AGE_MAX_MS = 60_000;

/** The header `Authorization`, and the renewal of its token. */
export class Credentials {
  readonly #source?: TokenFunction;
  readonly #timeoutMs: number;
  readonly #closing: AbortSignal;
  #header?: string;
  #askedAt = 0;
  #renewal?: Promise<Result<string>>;

  constructor(settings: Settings, token: TokenFunction | undefined, closing: AbortSignal) {
    const { user, password, password_file, token_file } = settings;
    this.#timeoutMs = settings.timeoutMs;
    this.#closing = closing;
    this.#source = token;
    if (token_file !== undefined) {
      // The first read is now, so that a wrong setting fails the constructor.
      const first = [readSecret("token_file", token_file)];
      this.#source = () => first.pop() ?? readSecret("token_file", token_file);
    }
    if (user !== undefined) {
      const secret = password_file ? readSecret("password_file", password_file) : password;
      this.#header = `Basic ${toBase64(toBytes(`${user}:${secret}`, "user or password"))}`;
    }
  }

  async header(): Promise<Result<string | undefined>> {
    if (this.#source && this.#header === undefined) return this.#renew(this.#source);
    // No call waits for this renewal. If it fails, the next 401 tries again and reports the cause.
    if (this.#source && now() - this.#askedAt >= TOKEN_AGE_MAX_MS) void this.#renew(this.#source);
    return { value: this.#header };
  }

  /** Whether there is another token than the one that got this 401. Else it amends the failure. */
  async replace(refusal: Failure): Promise<boolean> {
    if (!this.#source || refusal.authorization === undefined) return false;
    if (this.#header === refusal.authorization) {
      const renewed = await this.#renew(this.#source);
      if ("code" in renewed) refusal.details = { ...refusal.details, ...renewed.details };
    }
    return this.#header !== refusal.authorization;
  }

  #renew(source: TokenFunction): Promise<Result<string>> {
    this.#renewal ??= this.#ask(source).finally(() => {
      this.#renewal = undefined;
    });
    return this.#renewal;
  }

  async #ask(source: TokenFunction): Promise<Result<string>> {
    this.#askedAt = now();
    const scope = new Scope(this.#closing);
    try {
      const token = await Promise.race([
        source(scope.signal),
        sleep(this.#timeoutMs, scope.signal),
      ]);
      // `fetch` would refuse other characters, and quote the token in its error.
      if (typeof token !== "string" || !/^[!-~]+$/.test(token.trim())) {
        throw new Error("there is no token of visible ASCII characters within the timeout");
      }
      this.#header = `Bearer ${token.trim()}`;
      return { value: this.#header };
    } catch (cause) {
      const message = "no token could be obtained; see the cause of this error";
      return { code: "unauthenticated", message, details: { cause }, isUnsent: true };
    } finally {
      scope.close();
    }
  }
}
