/**
 * Authentication: identifies callers by token or certificate, and issues tokens in exchange for
 * passwords. There is one instance per server thread. Authorization happens elsewhere, as does the
 * check for tokens invalidated by a password change.
 */
import { tooMany } from "../../client/auth/fair-turns.ts";
import type { Gate } from "../../client/auth/gate.ts";
import { PasswordThreads } from "../../client/auth/passwords.ts";
import { ANONYMOUS, createCaller, isAccountName, type Caller } from "../../core/kv/accounts/caller.ts";
import { NEEDS_USER } from "../../core/kv/accounts/judge.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import { sourceOf } from "../../host/fair-share.ts";
import { createNodeClock } from "../../host/node-clock.ts";
import { RareLines } from "../../host/rare-lines.ts";
import type { CallContext } from "../../rpc/index.ts";
import { etcdError } from "../etcd-errors.ts";
import { TOKEN_LENGTH_MAX } from "../refused-logins.ts";
import { BoundedMap } from "./bounded-map.ts";
import { IssuerTokens } from "./issuer-tokens.ts";
import type { LoginOptions } from "./login-options.ts";
import { PasswordChecks } from "./password-checks.ts";
import { SharedWork } from "./shared-work.ts";
import { Signatures } from "./signatures.ts";
import { SignedTokens } from "./signed-tokens.ts";
import { isSimpleToken, SimpleTokens } from "./simple-tokens.ts";
import { badToken, type KnownToken, type LoginWarning, type OwnTokens } from "./tokens.ts";

/** The authenticated identity of a call. */
export interface Login {
  readonly caller: Caller;
  /** Wall-clock time, in milliseconds, at which the call's streams must end, or Infinity. */
  readonly endsAtMs: number;
}

/** The environment in which a Logins runs. */
export interface LoginPlace {
  /** Number of server threads that share the machine's cores. Default 1. */
  readonly frontEnds?: number | undefined;
  /** Returns the id that signed tokens are bound to. */
  readonly clusterId?: (() => string) | undefined;
  readonly log?: ((level: "warn", message: string, fields: Readonly<Record<string, string | number>>) => void) | undefined;
}

/** Where a request carries its token or certificate. */
export type CallCredentials = Pick<CallContext, "header" | "peer">;
type IdentifiedCall = CallCredentials & Pick<CallContext, "isTranslated" | "onCancel">;

type PeerCertificate = NonNullable<CallContext["peer"]["certificate"]>;

const NOBODY: Login = { caller: ANONYMOUS, endsAtMs: Infinity };
const BEARER = "Bearer ";
const JWT_FORM = /^[\w-]+\.[\w-]+\.[\w-]*$/;
/** Enough for about 20,000 RSA-signed tokens. Evicted tokens are verified again. */
const KNOWN_BYTES_MAX = 16 << 20;
const IGNORED_BYTES_MAX = 1 << 20;
/** While auth is disabled, the maximum time that a new token waits for confirmation that it still is. */
const OFF_WAIT_MS = 1_000;
/** Retry interval if no quorum confirmed it. */
const OFF_DOUBT_MS = 10_000;
/**
 * Admission control for calls awaiting authentication. Beyond this many, only addresses with few
 * pending calls are admitted, up to twice this number.
 */
const WAITING_MANY = 5_000;
const WAITING_FEW = 16;
const ALT_NAME_PREFIXES = { dns: "DNS:", uri: "URI:", email: "email:" } as const;

export class Logins {
  readonly #gate: Gate;
  readonly #options: LoginOptions;
  readonly #clock: Clock;
  readonly #threads: PasswordThreads;
  readonly #passwords: PasswordChecks;
  readonly #own: OwnTokens;
  readonly #issuer: IssuerTokens | undefined;
  /** Verified tokens, keyed by the full header value. */
  readonly #known = new BoundedMap<{ readonly token: KnownToken; readonly login: Login }>(KNOWN_BYTES_MAX);
  readonly #verifying = new SharedWork<KnownToken>();
  /** Tokens that need no further check while auth is disabled, each with the time until which that holds. */
  readonly #ignored = new BoundedMap<number>(IGNORED_BYTES_MAX);
  readonly #ofCertificates = new WeakMap<PeerCertificate, Login>();
  /** The failed and pending logins of each connection. */
  readonly #attempts = new WeakMap<CallContext["peer"], number>();
  readonly #waitingOf = new Map<string, number>();
  #waiting = 0;

  constructor(gate: Gate, options: LoginOptions, { frontEnds, log, clusterId = () => "" }: LoginPlace = {}) {
    const { signedTokens: source, tokenTtlMs: ttlMs, oidc } = options;
    const clock = createNodeClock();
    const lines = new RareLines();
    const warn: LoginWarning = (message, reason) => {
      const times = lines.due(`${message} ${reason}`, clock.now());
      if (times > 0) log?.("warn", message, { reason, times });
    };
    const signatures = new Signatures();
    this.#gate = gate;
    this.#options = options;
    this.#clock = clock;
    this.#threads = new PasswordThreads({ pools: frontEnds });
    this.#passwords = new PasswordChecks(this.#threads, clock, options.bcryptCost);
    this.#own =
      source === undefined
        ? new SimpleTokens(gate, clock, ttlMs)
        : new SignedTokens({ gate, clock, signatures, source, ttlMs, clusterId, warn });
    this.#issuer =
      oidc === undefined
        ? undefined
        : new IssuerTokens(oidc, {
            clock,
            signatures,
            warn,
            accounts: () => gate.accounts,
            onRejected: (fields) => log?.("warn", "rejected OpenID Connect token", fields),
          });
  }

  /**
   * Identifies the caller. Returns a promise only for a token that this thread has not cached. The
   * promise rejects with UNAUTHENTICATED for an invalid token, and with OVERLOADED or UNAVAILABLE
   * if the token cannot be checked right now.
   */
  identify(call: IdentifiedCall): Login | Promise<Login> {
    const header = call.header("token") ?? call.header("authorization");
    if (!this.#gate.accounts.isEnabled) return header === undefined ? NOBODY : this.#whileOff(header, call);
    if (header === undefined) {
      const login = this.#byCertificate(call.peer.certificate);
      // Clients of etcd's gateway present a certificate without a name, and authenticate when they
      // get the "no user" error. Over gRPC, etcd denies such a caller instead.
      return login.caller.user === "" && call.isTranslated === true ? NOBODY : login;
    }
    const known = this.#known.get(header);
    return known !== undefined && known.token.use() ? known.login : this.#learn(header, call);
  }

  /** Returns whether the credentials are already known to be valid. It starts no verification. */
  isAuthenticated(call: CallCredentials): boolean {
    const header = call.header("token") ?? call.header("authorization");
    const known = header === undefined ? undefined : this.#known.get(header);
    if (header !== undefined && known?.token.use() !== true) return false;
    const { caller } = known?.login ?? this.#byCertificate(call.peer.certificate);
    return this.#gate.refusal(caller, NEEDS_USER) === undefined;
  }

  /** Resolves to a new token. Rejects with etcd's errors, OVERLOADED or UNAVAILABLE. */
  logIn(name: string, password: string, call: CallContext): Promise<string> {
    return this.#counted(call, async (signal) => {
      await this.#gate.catchUp();
      const { isEnabled, revision } = this.#gate.accounts;
      if (!isEnabled) throw etcdError("authNotEnabled");
      if (!isAccountName(name)) throw etcdError("authFailed");
      const { address } = call.peer;
      const hash = this.#gate.accounts.user(name)?.passwordHash;
      const attempts = this.#attempts.get(call.peer) ?? 0;
      this.#attempts.set(call.peer, attempts + 1);
      const isRight = await this.#passwords.isRight({ user: name, password, hash, address, isRepeated: attempts > 0 }, signal);
      if (isRight) this.#attempts.set(call.peer, this.#attempts.get(call.peer)! - 1);
      if (!isRight || this.#gate.accounts.user(name)?.passwordHash !== hash) throw etcdError("authFailed");
      // The token carries the revision at which the hash was read, so a password change invalidates
      // it even if this member has not applied that change yet.
      return this.#own.issue(createCaller({ user: name, revision }), { source: address, signal });
    });
  }

  /**
   * Revokes the call's token on all members, and ends the streams that use it. Resolves with false if the
   * call has no token, or one that is known to be invalid. Rejects with OVERLOADED, UNAVAILABLE or TIMEOUT.
   */
  async logOut(call: CallContext): Promise<boolean> {
    let caller: Caller | undefined;
    try {
      ({ caller } = await this.identify(call));
      // An invalid token must not cause a write.
      if ((caller.token ?? caller.issuerToken) !== undefined) await this.#gate.admit(caller, NEEDS_USER);
      return await this.#gate.revoke(caller);
    } catch (error) {
      if (!EngineError.is(error, "UNAUTHENTICATED")) throw error;
    }
    const own = this.#own;
    const text = withoutScheme(call.header("token") ?? call.header("authorization") ?? "");
    if (caller !== undefined || !(own instanceof SimpleTokens) || !isSimpleToken(text)) return false;
    await this.#counted(call, (signal) => own.revokeUnknown(text, { source: sourceOf(call.peer.address), signal }));
    return true;
  }

  /**
   * Hashes a password that a client sets, at this server's cost. Rejects as `PasswordThreads.hash`
   * does.
   */
  hash(password: string): Promise<string> {
    return this.#threads.hash(password, this.#options.bcryptCost);
  }

  close(): void {
    this.#threads.close();
    this.#own.close();
    this.#issuer?.close();
  }

  /**
   * With auth disabled, any token is accepted. However, a token may mean that auth was enabled and
   * this member is lagging, so each new token triggers one catch-up.
   */
  #whileOff(header: string, call: IdentifiedCall): Login | Promise<Login> {
    if (header.length > TOKEN_LENGTH_MAX || this.#clock.now() < (this.#ignored.get(header) ?? -Infinity)) return NOBODY;
    const caughtUp = this.#counted(call, () => this.#catchUpSoon());
    return caughtUp.then((isSure) => {
      if (this.#gate.accounts.isEnabled) return this.identify(call);
      this.#ignored.set(header, isSure ? Infinity : this.#clock.now() + OFF_DOUBT_MS);
      return NOBODY;
    });
  }

  /** Resolves to false if no quorum responds in time. */
  #catchUpSoon(): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = this.#clock.setTimer(OFF_WAIT_MS, () => resolve(false));
      const end = (isSure: boolean) => (): void => {
        timer.cancel();
        resolve(isSure);
      };
      this.#gate.catchUp().then(end(true), end(false));
    });
  }

  async #learn(header: string, call: IdentifiedCall): Promise<Login> {
    this.#known.delete(header);
    const malformed = (reason: string): Error => this.#issuer?.rejectMalformed(reason, call.peer.address) ?? badToken(reason);
    if (header.length > TOKEN_LENGTH_MAX) throw malformed(`token exceeds ${TOKEN_LENGTH_MAX} characters`);
    const text = withoutScheme(header);
    const verify = async (signal: AbortSignal): Promise<KnownToken> => {
      // Some base64 decoders skip whitespace, but etcd does not.
      if (!JWT_FORM.test(text) && !isSimpleToken(text))
        throw malformed("not a signed JWT: opaque and encrypted tokens are not supported");
      const asker = { source: sourceOf(call.peer.address), signal };
      if ((await this.#issuer?.isClaimedBy(text)) === true) return this.#issuer!.verify(text, asker);
      return this.#own.verify(text, asker).catch(async (error: unknown) => {
        await this.#issuer?.noteForeign(text, asker);
        throw error;
      });
    };
    let token: KnownToken;
    try {
      token = await this.#counted(call, (signal) => this.#verifying.join(text, signal, verify));
    } catch (error) {
      // The member may have learned in the meantime that auth is disabled.
      if (this.#gate.accounts.isEnabled) throw error;
      return NOBODY;
    }
    if (!token.use()) throw badToken("token has expired");
    const login = this.#options.endStreamsWithToken ? token : { caller: token.caller, endsAtMs: Infinity };
    this.#known.set(header, { token, login });
    return login;
  }

  #byCertificate(certificate: PeerCertificate | undefined): Login {
    const part = this.#options.certificateUser;
    if (certificate === undefined || part === "none") return NOBODY;
    let login = this.#ofCertificates.get(certificate);
    if (login === undefined) {
      const prefix = part === "cn" ? undefined : ALT_NAME_PREFIXES[part];
      const user =
        prefix === undefined
          ? certificate.commonName
          : certificate.altNames.find((name) => name.startsWith(prefix))?.slice(prefix.length);
      login = { caller: createCaller(isAccountName(user) ? { user } : { user: "", roles: [] }), endsAtMs: Infinity };
      this.#ofCertificates.set(certificate, login);
    }
    return login;
  }

  /**
   * Runs work for a call that is not authenticated yet, or rejects with OVERLOADED. The signal is
   * aborted if the call is canceled.
   */
  async #counted<T>(call: IdentifiedCall, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const address = sourceOf(call.peer.address);
    const ofAddress = this.#waitingOf.get(address) ?? 0;
    if (this.#waiting >= (ofAddress < WAITING_FEW ? 2 : 1) * WAITING_MANY) throw tooMany("waitingLogins", WAITING_MANY);
    this.#waitingOf.set(address, ofAddress + 1);
    this.#waiting++;
    try {
      const controller = new AbortController();
      call.onCancel((reason) => controller.abort(reason));
      return await work(controller.signal);
    } finally {
      const left = this.#waitingOf.get(address)! - 1;
      if (left === 0) this.#waitingOf.delete(address);
      else this.#waitingOf.set(address, left);
      this.#waiting--;
    }
  }
}

function withoutScheme(header: string): string {
  return header.startsWith(BEARER) ? header.slice(BEARER.length) : header;
}
