/** Caches the auth token for a command's calls, and reauthenticates when a server rejects it. */
import { isAuthDisabledError, isInvalidTokenError } from "../wire/auth-errors.ts";
import { GrpcStatus, RpcError } from "../rpc/index.ts";
import type { CliCredentials } from "./credentials.ts";
import { onAbort } from "../host/cancellation.ts";

/**
 * Maximum number of tokens tried per call. etcd invalidates signed tokens on every role change, so
 * even a fresh one may be rejected.
 */
const CLI_TOKEN_ATTEMPTS_MAX = 3;

/** Resolves with a token for the user. Rejects with an RpcError. */
type Authenticate = (user: { readonly name: string; readonly password: string | undefined }) => Promise<string>;

export class CliTokenCache {
  readonly #credentials: CliCredentials | undefined;
  readonly #authenticate: Authenticate;
  /** Headers from the latest authentication, possibly still pending. Shared by all calls. */
  #headers: Promise<readonly string[]> | undefined;

  constructor(credentials: CliCredentials | undefined, authenticate: Authenticate) {
    this.#credentials = credentials;
    this.#authenticate = authenticate;
  }

  /**
   * Runs `call` with the token headers, reauthenticating and retrying if the token is rejected.
   * This is safe for writes too, because that rejection means the server applied nothing.
   */
  async use<T>(signal: AbortSignal | undefined, call: (headers: readonly string[]) => Promise<T>): Promise<T> {
    const credentials = this.#credentials;
    if (credentials === undefined || "token" in credentials)
      return call(credentials === undefined ? [] : ["token", credentials.token]);
    for (let attempt = 1; ; attempt++) {
      const pendingHeaders = (this.#headers ??= this.#fetchHeaders(credentials));
      const headers = await unlessAborted(pendingHeaders, signal);
      try {
        return await call(headers);
      } catch (error) {
        if (!isInvalidTokenError(error) || attempt === CLI_TOKEN_ATTEMPTS_MAX) throw error;
        if (this.#headers === pendingHeaders) this.#headers = undefined;
      }
    }
  }

  async #fetchHeaders(user: Parameters<Authenticate>[0]): Promise<readonly string[]> {
    try {
      return ["token", await this.#authenticate(user)];
    } catch (error) {
      if (isAuthDisabledError(error)) return [];
      this.#headers = undefined;
      // The call waiting on authentication was never sent.
      throw RpcError.is(error) ? new RpcError(error.code, error.message, { cause: error.cause, mayHaveRun: false }) : error;
    }
  }
}

/** Authentication continues after an abort, because other calls may be waiting on it. */
function unlessAborted<T>(authentication: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(new RpcError(GrpcStatus.CANCELLED, "the call was aborted", { mayHaveRun: false }));
    const stopListening = onAbort(signal, abort);
    void authentication.then(resolve, reject).finally(stopListening);
  });
}
