/** Keeps the token of a command's calls, and logs in again when a server refuses it. */
import { isAuthOff, isTokenRefused } from "../api/refused-logins.ts";
import { GrpcStatus, RpcError } from "../rpc/index.ts";
import type { CommandLogin } from "./login.ts";

/** A call is made with at most this many tokens. An etcd ends signed tokens at each change of a role. */
const TOKENS_MAX = 3;

/** Resolves with the token for a user. Rejects with an RpcError. */
type Authenticate = (user: { readonly name: string; readonly password: string | undefined }) => Promise<string>;

export class CommandTokens {
  readonly #login: CommandLogin | undefined;
  readonly #authenticate: Authenticate;
  /** The headers that the newest login has brought, or will bring. All calls share it. */
  #headers: Promise<readonly string[]> | undefined;

  constructor(login: CommandLogin | undefined, authenticate: Authenticate) {
    this.#login = login;
    this.#authenticate = authenticate;
  }

  /**
   * Runs `call` with the headers of the token, and again after a new login if the token is refused.
   * That is safe for a write too, because the server says by this refusal that it has done nothing.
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
      // The call that waits for the login has not left.
      throw RpcError.is(error) ? new RpcError(error.code, error.message, { cause: error.cause, mayHaveRun: false }) : error;
    }
  }
}

/** The login goes on after the signal, because other calls may wait for it. */
function unlessAborted<T>(login: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(new RpcError(GrpcStatus.CANCELLED, "the call was aborted", { mayHaveRun: false }));
    if (signal?.aborted === true) abort();
    signal?.addEventListener("abort", abort);
    void login.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}
