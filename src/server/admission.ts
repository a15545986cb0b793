/**
 * Isolates unauthenticated requests while auth is enabled, for gRPC, HTTP and WebSockets alike:
 *
 *   1. Credentials are checked from the headers, before any of the body is decoded.
 *   2. Other requests are charged to a budget of their own until their response has been sent.
 *   3. They start a few per event loop iteration, round-robin by address, so a flood can neither
 *      block the thread nor delay another address's health probe or login.
 *
 * Authorization is not decided here. The guard (api/auth) still checks every request that is served.
 */
import { setImmediate } from "node:timers/promises";
import { etcdError, wireError } from "../api/etcd-errors.ts";
import { NEEDS_USER, type Backend } from "../api/index.ts";
import type { Credentials, Logins } from "../api/logins/logins.ts";
import { FairTurns } from "../client/auth/fair-turns.ts";
import { EngineError } from "../errors.ts";
import { FairShare, sourceOf } from "../host/fair-share.ts";
import { GrpcStatus, RpcError, UNAUTHENTICATED_BYTES_MAX } from "../rpc/index.ts";
import type { Admission, RequestHeaders, Ticket, Verdict } from "../rpc/index.ts";
import { HttpCredentials } from "./http/credentials.ts";

const STARTS_PER_ITERATION = 8;

export interface AdmissionOptions {
  readonly backend: Backend;
  readonly logins: Logins;
  readonly bytesMax: number;
  /** Returns whether the method or route checks credentials at all. */
  readonly isProtected: (headers: RequestHeaders) => boolean;
  readonly onEvicted: () => void;
}

/** Each server thread has one. */
export class RequestAdmission implements Admission {
  readonly #options: AdmissionOptions;
  readonly #budget: FairShare;
  /** The budget limits the length of this queue. */
  readonly #starts = new FairTurns({ limit: "unauthenticatedRequests", runningMax: STARTS_PER_ITERATION, waitingMax: Infinity });

  constructor(options: AdmissionOptions) {
    this.#options = options;
    this.#budget = new FairShare(options.bytesMax);
  }

  get isActive(): boolean {
    return this.#options.backend.internals.gate.accounts.isEnabled;
  }

  admit(headers: RequestHeaders, evict: () => void): Ticket | undefined {
    const credentials = headers.isGrpc ? headers : new HttpCredentials(headers);
    return this.#options.logins.isAuthenticated(credentials) ? undefined : this.#issue(headers, credentials, evict);
  }

  #issue(headers: RequestHeaders, credentials: Credentials, evict: () => void): Ticket {
    const { backend, logins, isProtected, onEvicted } = this.#options;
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
    const decide = async (): Promise<Verdict> => {
      const controller = new AbortController();
      const { signal } = controller;
      cancel = () => controller.abort(CANCELLED);
      await this.#starts.run({ source: sourceOf(peer.address), signal }, setImmediate);
      if (!isProtected(headers)) return "limited";
      const login = await logins.identify({
        peer,
        isTranslated: !headers.isGrpc,
        header: (name) => credentials.header(name),
        onCancel: (callback) => (isReleased ? callback(CANCELLED) : signal.addEventListener("abort", () => callback(CANCELLED))),
      });
      // A denial needs the leader's confirmation, because auth may just have been disabled.
      const { gate } = backend.internals;
      if (gate.refusal(login.caller, NEEDS_USER) !== undefined) await gate.admit(login.caller, NEEDS_USER);
      share.release();
      return "authenticated";
    };
    return {
      verdict: decide()
        .catch((error: unknown): Verdict => {
          denial = error;
          return EngineError.is(error, "UNAUTHENTICATED") ? "limited" : "rejected";
        })
        .finally(() => (cancel = undefined)),
      charge: (bytes) => share.grow(bytes),
      release,
      deny: () => {
        backend.auditUndecoded(peer.address, denial);
        const error = denial === undefined ? tooLarge() : wireError(denial);
        return RpcError.is(error) ? error : etcdError("tooManyRequests");
      },
    };
  }
}

const CANCELLED = new RpcError(GrpcStatus.CANCELLED, "the request was cancelled");

function tooLarge(): RpcError {
  const message = `etcdserver: a request without credentials is limited to ${UNAUTHENTICATED_BYTES_MAX} bytes`;
  return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, message);
}
