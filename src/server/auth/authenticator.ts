/**
 * Authentication: identifies callers by token or certificate, and issues tokens in exchange for
 * passwords. There is one instance per server thread. Authorization happens elsewhere, as does the
 * check for tokens invalidated by a password change.
 */
import { limitReachedError } from "../../client/auth/fair-queue.ts";
import type { AuthCache } from "../../engine/auth/auth-cache.ts";
import { PasswordPool } from "../../client/auth/passwords.ts";
import { ANONYMOUS, createCaller, isAuthName, type Caller } from "../../core/kv/auth/caller.ts";
import { REQUIRES_USER } from "../../core/kv/auth/authorizer.ts";
import { EngineError } from "../../errors.ts";
import { raceTimer, type Clock } from "../../host/time/clock.ts";
import { networkSource } from "../../host/memory/fair-share.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import type { CallContext } from "../../rpc/index.ts";
import { etcdError } from "../grpc/etcd-errors.ts";
import { TOKEN_LENGTH_MAX } from "../../wire/limits.ts";
import { BoundedMap } from "./bounded-map.ts";
import { OidcVerifier, type OidcVerifierDeps } from "./oidc-verifier.ts";
import type { ResolvedAuthOptions } from "./auth-options.ts";
import { PasswordVerifier } from "./password-verifier.ts";
import { SingleFlight } from "./single-flight.ts";
import { SignedTokens } from "./signed-tokens.ts";
import { isSimpleToken, SimpleTokens } from "./simple-tokens.ts";
import { SignatureQueue, invalidTokenError, type VerifiedToken, type AuthWarningLogger, type TokenProvider } from "./tokens.ts";
import { assert } from "../../core/assert.ts";
import type { Backend } from "../grpc/backend.ts";
import type { ServerThreadLog } from "../server-thread-log.ts";
import { AUTH_DISABLED_RECHECK_MS } from "../limits.ts";

/**
 * Size of a server thread's cache of verified tokens: enough for about 20,000 RSA-signed tokens.
 * Evicted tokens are verified again.
 */
const TOKEN_CACHE_BYTES_MAX = 16 << 20;
/**
 * Size of the cache of tokens seen while auth is disabled. An evicted token costs one more catch-up
 * with the leader.
 */
const IGNORED_TOKEN_CACHE_BYTES_MAX = 1 << 20;
/** While auth is disabled, the maximum time that a new token waits for a quorum to confirm that it still is. */
const AUTH_DISABLED_CHECK_TIMEOUT_MS = 1_000;
/**
 * Admission control for calls awaiting authentication. Beyond this many, only addresses with few
 * pending calls are admitted, up to twice this number.
 */
const PENDING_AUTHENTICATIONS_SOFT_MAX = 5_000;
/**
 * An address with fewer pending calls than this is admitted beyond
 * PENDING_AUTHENTICATIONS_SOFT_MAX, so that a flood does not lock out other clients.
 */
const PENDING_AUTHENTICATIONS_PER_ADDRESS = 16;

/** The authenticated identity of a call. */
export interface Login {
  readonly caller: Caller;
  /** Wall-clock time, in milliseconds, at which the call's streams must end, or Infinity. */
  readonly expiresAtMs: number;
}

/** Where a request carries its token or certificate. */
export type CallCredentials = Pick<CallContext, "header" | "peer">;
type IdentifiedCall = CallCredentials & Pick<CallContext, "isTranslated" | "onCancel">;

type PeerCertificate = NonNullable<CallContext["peer"]["certificate"]>;

const ANONYMOUS_LOGIN: Login = { caller: ANONYMOUS, expiresAtMs: Infinity };
const BEARER = "Bearer ";
const JWT_PATTERN = /^[\w-]+\.[\w-]+\.[\w-]*$/;
const ALT_NAME_PREFIXES = { dns: "DNS:", uri: "URI:", email: "email:" } as const;

export class Authenticator {
  readonly #authCache: AuthCache;
  readonly #options: ResolvedAuthOptions;
  readonly #clock: Clock;
  readonly #passwordPool: PasswordPool;
  readonly #passwordVerifier: PasswordVerifier;
  readonly #tokenProvider: TokenProvider;
  readonly #oidc: OidcVerifier | undefined;
  /** Verified tokens, keyed by the full header value. */
  readonly #tokenCache = new BoundedMap<{ readonly token: VerifiedToken; readonly login: Login }>(TOKEN_CACHE_BYTES_MAX);
  readonly #pendingVerifications = new SingleFlight<VerifiedToken>();
  /** Tokens that need no further check while auth is disabled, each with the time until which that holds. */
  readonly #ignoredTokens = new BoundedMap<number>(IGNORED_TOKEN_CACHE_BYTES_MAX);
  readonly #loginsByCertificate = new WeakMap<PeerCertificate, Login>();
  /** The failed and pending logins of each connection. */
  readonly #attemptsByConnection = new WeakMap<CallContext["peer"], number>();
  readonly #pendingByAddress = new Map<string, number>();
  #pendingCount = 0;

  /** `serverThreads` share the machine's cores. */
  constructor({ authCache, client }: Backend, options: ResolvedAuthOptions, serverThreads: number, log: ServerThreadLog) {
    const { signedTokens: source, tokenTtlMs: ttlMs, oidc } = options;
    const clock = createNodeClock();
    const logLimiter = new LogRateLimiter();
    const warn: AuthWarningLogger = (message, reason) => {
      const times = logLimiter.record(`${message} ${reason}`, clock.now());
      if (times > 0) log("warn", message, { reason, times });
    };
    const signatures = new SignatureQueue();
    this.#authCache = authCache;
    this.#options = options;
    this.#clock = clock;
    this.#passwordPool = new PasswordPool({ pools: serverThreads });
    this.#passwordVerifier = new PasswordVerifier(this.#passwordPool, clock, options.bcryptCost);
    const onRejected: OidcVerifierDeps["onRejected"] = (fields) => log("warn", "rejected OpenID Connect token", fields);
    this.#tokenProvider =
      source === undefined
        ? new SimpleTokens(authCache, clock, ttlMs)
        : new SignedTokens({ authCache, clock, signatures, source, ttlMs, clusterId: () => client.clusterId, warn });
    this.#oidc = oidc && new OidcVerifier(oidc, { clock, signatures, warn, authStore: () => authCache.authStore, onRejected });
  }

  /**
   * Identifies the caller. Returns a promise only for a token that this thread has not cached. The
   * promise rejects with UNAUTHENTICATED for an invalid token, and with OVERLOADED or UNAVAILABLE
   * if the token cannot be checked right now.
   */
  identify(call: IdentifiedCall): Login | Promise<Login> {
    const header = tokenHeaderOf(call);
    if (!this.#authCache.authStore.isEnabled)
      return header === undefined ? ANONYMOUS_LOGIN : this.#identifyWhileDisabled(header, call);
    if (header === undefined) {
      const login = this.#identifyByCertificate(call.peer.certificate);
      // Clients of etcd's gateway present a certificate without a name, and authenticate when they
      // get the "no user" error. Over gRPC, etcd denies such a caller instead.
      return login.caller.user === "" && call.isTranslated === true ? ANONYMOUS_LOGIN : login;
    }
    const cached = this.#tokenCache.get(header);
    return cached !== undefined && cached.token.use() ? cached.login : this.#verifyAndCache(header, call);
  }

  /** Returns whether the credentials are already known to be valid. It starts no verification. */
  isAuthenticated(call: CallCredentials): boolean {
    const header = tokenHeaderOf(call);
    const cached = header === undefined ? undefined : this.#tokenCache.get(header);
    if (header !== undefined && cached?.token.use() !== true) return false;
    const { caller } = cached?.login ?? this.#identifyByCertificate(call.peer.certificate);
    return this.#authCache.check(caller, REQUIRES_USER) === undefined;
  }

  /** Resolves to a new token. Rejects with etcd's errors, OVERLOADED or UNAVAILABLE. */
  authenticate(name: string, password: string, call: CallContext): Promise<string> {
    return this.#withAdmission(call, async (signal) => {
      await this.#authCache.catchUp();
      const { isEnabled, revision } = this.#authCache.authStore;
      if (!isEnabled) throw etcdError("authNotEnabled");
      if (!isAuthName(name)) throw etcdError("authFailed");
      const { address } = call.peer;
      const hash = this.#authCache.authStore.user(name)?.passwordHash;
      const attempts = this.#attemptsByConnection.get(call.peer) ?? 0;
      this.#attemptsByConnection.set(call.peer, attempts + 1);
      const attempt = { user: name, password, hash, address, isRepeated: attempts > 0 };
      const isValid = await this.#passwordVerifier.verify(attempt, signal);
      if (isValid) this.#attemptsByConnection.set(call.peer, this.#attemptsByConnection.get(call.peer)! - 1);
      if (!isValid || this.#authCache.authStore.user(name)?.passwordHash !== hash) throw etcdError("authFailed");
      // The token carries the revision at which the hash was read, so a password change invalidates
      // it even if this member has not applied that change yet.
      return this.#tokenProvider.issue(createCaller({ user: name, revision }), { source: address, signal });
    });
  }

  /**
   * Revokes the call's token on all members, and ends the streams that use it. Resolves with false if the
   * call has no token, or one that is known to be invalid. Rejects with OVERLOADED, UNAVAILABLE or TIMEOUT.
   */
  async revokeToken(call: CallContext): Promise<boolean> {
    let caller: Caller | undefined;
    try {
      ({ caller } = await this.identify(call));
      // An invalid token must not cause a write.
      if ((caller.token ?? caller.issuerToken) !== undefined) await this.#authCache.admit(caller, REQUIRES_USER);
      return await this.#authCache.revoke(caller);
    } catch (error) {
      if (!EngineError.is(error, "UNAUTHENTICATED")) throw error;
    }
    const provider = this.#tokenProvider;
    const text = withoutScheme(tokenHeaderOf(call) ?? "");
    if (caller !== undefined || !(provider instanceof SimpleTokens) || !isSimpleToken(text)) return false;
    await this.#withAdmission(call, (signal) =>
      provider.revokeUnknown(text, { source: networkSource(call.peer.address), signal }),
    );
    return true;
  }

  /** Rejects as `PasswordPool.hash` does. */
  hash(password: string): Promise<string> {
    return this.#passwordPool.hash(password, this.#options.bcryptCost);
  }

  close(): void {
    this.#passwordPool.close();
    this.#tokenProvider.close();
    this.#oidc?.close();
  }

  /**
   * With auth disabled, any token is accepted. However, a token may mean that auth was enabled and
   * this member is lagging, so each new token triggers one catch-up.
   */
  #identifyWhileDisabled(header: string, call: IdentifiedCall): Login | Promise<Login> {
    if (header.length > TOKEN_LENGTH_MAX || this.#clock.now() < (this.#ignoredTokens.get(header) ?? -Infinity))
      return ANONYMOUS_LOGIN;
    const catchUp = (): Promise<boolean> =>
      this.#authCache.catchUp().then(
        () => true,
        () => false,
      );
    return this.#withAdmission(call, () => raceTimer(this.#clock, AUTH_DISABLED_CHECK_TIMEOUT_MS, catchUp())).then(
      (isConfirmed) => {
        if (this.#authCache.authStore.isEnabled) return this.identify(call);
        this.#ignoredTokens.set(header, isConfirmed === true ? Infinity : this.#clock.now() + AUTH_DISABLED_RECHECK_MS);
        return ANONYMOUS_LOGIN;
      },
    );
  }

  async #verifyAndCache(header: string, call: IdentifiedCall): Promise<Login> {
    this.#tokenCache.delete(header);
    const malformed = (reason: string): Error =>
      this.#oidc?.rejectMalformed(reason, call.peer.address) ?? invalidTokenError(reason);
    if (header.length > TOKEN_LENGTH_MAX) throw malformed(`token exceeds ${TOKEN_LENGTH_MAX} characters`);
    const text = withoutScheme(header);
    const verify = async (signal: AbortSignal): Promise<VerifiedToken> => {
      // Some base64 decoders skip whitespace, but etcd does not.
      if (!JWT_PATTERN.test(text) && !isSimpleToken(text))
        throw malformed("not a signed JWT: opaque and encrypted tokens are not supported");
      const requester = { source: networkSource(call.peer.address), signal };
      if ((await this.#oidc?.isClaimedBy(text)) === true) return this.#oidc!.verify(text, requester);
      return this.#tokenProvider.verify(text, requester).catch(async (error: unknown) => {
        await this.#oidc?.logForeignIssuer(text, requester);
        throw error;
      });
    };
    let token: VerifiedToken;
    try {
      token = await this.#withAdmission(call, (signal) => this.#pendingVerifications.join(text, signal, verify));
    } catch (error) {
      // The member may have learned in the meantime that auth is disabled.
      if (this.#authCache.authStore.isEnabled) throw error;
      return ANONYMOUS_LOGIN;
    }
    if (!token.use()) throw invalidTokenError("token has expired");
    const login = this.#options.endStreamsWithToken ? token : { caller: token.caller, expiresAtMs: Infinity };
    this.#tokenCache.set(header, { token, login });
    return login;
  }

  #identifyByCertificate(certificate: PeerCertificate | undefined): Login {
    const field = this.#options.certificateUser;
    if (certificate === undefined || field === "none") return ANONYMOUS_LOGIN;
    let login = this.#loginsByCertificate.get(certificate);
    if (login === undefined) {
      const prefix = field === "cn" ? undefined : ALT_NAME_PREFIXES[field];
      const user =
        prefix === undefined
          ? certificate.commonName
          : certificate.altNames.find((name) => name.startsWith(prefix))?.slice(prefix.length);
      login = { caller: createCaller(isAuthName(user) ? { user } : { user: "", roles: [] }), expiresAtMs: Infinity };
      this.#loginsByCertificate.set(certificate, login);
    }
    return login;
  }

  /**
   * Runs work for a call that is not authenticated yet, or rejects with OVERLOADED. The signal is
   * aborted if the call is canceled.
   */
  async #withAdmission<T>(call: IdentifiedCall, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const address = networkSource(call.peer.address);
    const addressPending = this.#pendingByAddress.get(address) ?? 0;
    if (this.#pendingCount >= (addressPending < PENDING_AUTHENTICATIONS_PER_ADDRESS ? 2 : 1) * PENDING_AUTHENTICATIONS_SOFT_MAX)
      throw limitReachedError("waitingLogins", PENDING_AUTHENTICATIONS_SOFT_MAX);
    this.#pendingByAddress.set(address, addressPending + 1);
    this.#pendingCount++;
    try {
      const controller = new AbortController();
      call.onCancel((reason) => controller.abort(reason));
      return await work(controller.signal);
    } finally {
      const remaining = this.#pendingByAddress.get(address)! - 1;
      assert(remaining >= 0, "an address is counted for as long as it has a pending call");
      if (remaining === 0) this.#pendingByAddress.delete(address);
      else this.#pendingByAddress.set(address, remaining);
      this.#pendingCount--;
    }
  }
}

const tokenHeaderOf = (call: CallCredentials): string | undefined => call.header("token") ?? call.header("authorization");
const withoutScheme = (header: string): string => (header.startsWith(BEARER) ? header.slice(BEARER.length) : header);
