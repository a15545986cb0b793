/** Caches the auth token for a command's calls, and reauthenticates when a server rejects it. */
import { isAuthOff, isTokenRefused } from "../api/refused-logins.ts";
import { GrpcStatus, RpcError } from "../rpc/index.ts";
import type { CommandLogin } from "./login.ts";

/** Maximum number of tokens tried per call. etcd invalidates signed tokens on every role change. */
const TOKENS_MAX = 3;

/** Resolves with a token for the user. Rejects with an RpcError. */
type Authenticate = (user: { readonly name: string; readonly password: string | undefined }) => Promise<string>;

export class CommandTokens {
  readonly #login: CommandLogin | undefined;
  readonly #authenticate: Authenticate;
  /** Headers from the latest authentication, possibly still pending. Shared by all calls. */
  #headers: Promise<readonly string[]> | undefined;

  constructor(login: CommandLogin | undefined, authenticate: Authenticate) {
    this.#login = login;
    this.#authenticate = authenticate;
  }

  /**
   * Runs `call` with the token headers, reauthenticating and retrying if the token is rejected.
   * This is safe for writes too, because that rejection means the server applied nothing.
   */
  async use<T>(signal: AbortSignal | undefined, call: (headers: readonly string[]) => Promise<T>): Promise<T> {
    const login = this.#login;
    if (login === undefined || "token" in login) return call(login === undefined ? [] : ["token", login.token]);
    for (let tokens = 1; ; tokens++) {
      const used = (this.#headers ??= this.#logIn(login));
      const headers = await unlessAborted(used, signal);
      try {
        return await call(headers);
      } catch (error) {
        if (!isTokenRefused(error) || tokens === TOKENS_MAX) throw error;
        if (this.#headers === used) this.#headers = undefined;
      }
    }
  }

  async #logIn(user: Parameters<Authenticate>[0]): Promise<readonly string[]> {
    try {
      return ["token", await this.#authenticate(user)];
    } catch (error) {
      if (isAuthOff(error)) return [];
      this.#headers = undefined;
      // The call waiting on authentication was never sent.
      throw RpcError.is(error) ? new RpcError(error.code, error.message, { cause: error.cause, mayHaveRun: false }) : error;
    }
  }
}

/** Authentication continues after an abort, because other calls may be waiting on it. */
function unlessAborted<T>(login: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(new RpcError(GrpcStatus.CANCELLED, "the call was aborted", { mayHaveRun: false }));
    if (signal?.aborted === true) abort();
    signal?.addEventListener("abort", abort);
    void login.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}
