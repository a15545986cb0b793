/**
 * Isolates unauthenticated requests while auth is enabled, for gRPC, HTTP and WebSockets alike:
 *
 *   1. Credentials are checked from the headers, before any of the body is decoded.
 *   2. Other requests are charged to a budget of their own until their response has been sent.
 *   3. They start a few per event loop iteration, round-robin by address, so a flood can neither
 *      block the thread nor delay another address's health probe or login.
 *
 * Authorization is not decided here. The guard (auth/guard.ts) still checks every request.
 */
import { setImmediate } from "node:timers/promises";
import { etcdError, toWireError } from "./grpc/etcd-errors.ts";
import { REQUIRES_USER } from "../core/kv/auth/authorizer.ts";
import type { Backend } from "./grpc/backend.ts";
import type { CallCredentials, Authenticator } from "./auth/authenticator.ts";
import { FairQueue } from "../client/auth/fair-queue.ts";
import { EngineError } from "../errors.ts";
import { FairShare, networkSource } from "../host/memory/fair-share.ts";
import { GrpcStatus, RpcError, type AdmissionControl, type RequestHeaders, type Ticket, type Verdict } from "../rpc/index.ts";
import { HttpCredentials } from "./http/credentials.ts";
import { ANONYMOUS } from "../core/kv/auth/caller.ts";
import { auditDenial } from "../engine/audit/audited-calls.ts";

/** Maximum size of a request to a method or route that needs no credentials. A login needs less than half of it. */
export const PUBLIC_REQUEST_BYTES_MAX = 8_192;
/**
 * An unauthenticated request to a protected method will be denied. Up to this size it is still
 * decoded, so that its error is the one that etcd returns.
 */
export const PROTECTED_REQUEST_BYTES_MAX = 1_024;
/** Number of unauthenticated requests that start per event-loop iteration. */
const UNAUTHENTICATED_STARTS_PER_ITERATION = 4;

interface AdmissionOptions {
  readonly backend: Backend;
  readonly authenticator: Authenticator;
  readonly maxBytes: number;
  /** Returns whether the method or route checks credentials at all. */
  readonly isProtected: (headers: RequestHeaders) => boolean;
  readonly onEvicted: () => void;
}

/** Each server thread has one. */
export class RequestAdmission implements AdmissionControl {
  readonly #options: AdmissionOptions;
  readonly #budget: FairShare;
  /** Each connection has only a few requests in this queue. */
  readonly #startQueue = new FairQueue({
    limit: "unauthenticatedRequests",
    maxRunning: UNAUTHENTICATED_STARTS_PER_ITERATION,
    maxWaiting: Infinity,
  });

  constructor(options: AdmissionOptions) {
    this.#options = options;
    this.#budget = new FairShare(options.maxBytes);
  }

  get isActive(): boolean {
    return this.#options.backend.isAuthEnabled;
  }

  admit(headers: RequestHeaders, evict: () => void): Ticket | undefined {
    const credentials = headers.isGrpc ? headers : new HttpCredentials(headers);
    return this.#options.authenticator.isAuthenticated(credentials) ? undefined : this.#issueTicket(headers, credentials, evict);
  }

  #issueTicket(headers: RequestHeaders, credentials: CallCredentials, evict: () => void): Ticket {
    const { backend, authenticator, isProtected, onEvicted } = this.#options;
    const { peer } = headers;
    let cancel: (() => void) | undefined;
    let isReleased = false;
    let denial: unknown;
    const release = (): void => {
      isReleased = true;
      share.release();
      cancel?.();
    };
    const share = this.#budget.add(peer.address, peer, () => {
      release();
      onEvicted();
      evict();
    });
    const requiresAuth = isProtected(headers);
    const started = this.#startQueue.run({ source: networkSource(peer.address) }, async () =>
      isReleased ? undefined : setImmediate(),
    );
    const decide = async (): Promise<Verdict> => {
      await started;
      if (isReleased || !requiresAuth) return "limited";
      const login = await authenticator.identify({
        peer,
        isTranslated: !headers.isGrpc,
        header: (name) => credentials.header(name),
        onCancel: (callback) => {
          if (isReleased) callback(CANCELLED);
          else cancel = () => callback(CANCELLED);
        },
      });
      // Catch up with the leader before denying the request, because auth may just have been disabled.
      const { authCache } = backend;
      if (authCache.check(login.caller, REQUIRES_USER) !== undefined) await authCache.admit(login.caller, REQUIRES_USER);
      share.release();
      return "authenticated";
    };
    return {
      maxBytes: requiresAuth ? PROTECTED_REQUEST_BYTES_MAX : PUBLIC_REQUEST_BYTES_MAX,
      started,
      verdict: decide()
        .catch((error: unknown): Verdict => {
          denial = error;
          return EngineError.is(error, "UNAUTHENTICATED") ? "limited" : "rejected";
        })
        .finally(() => (cancel = undefined)),
      charge: (bytes) => share.grow(bytes),
      release,
      deny: () => {
        const caller = { ...ANONYMOUS, address: peer.address };
        auditDenial(backend.authCache.audit, { caller, operation: "Request", required: [] }, denial);
        const error = denial === undefined ? new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, TOO_LARGE) : toWireError(denial);
        return RpcError.is(error) ? error : etcdError("tooManyRequests");
      },
    };
  }
}

const CANCELLED = new RpcError(GrpcStatus.CANCELLED, "request cancelled");
const TOO_LARGE = `etcdserver: a request without credentials is limited to ${PUBLIC_REQUEST_BYTES_MAX} bytes`;
