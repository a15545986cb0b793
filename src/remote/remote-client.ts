/**
 * Assembles a remote client. Its core is the same as the embedded engine's, with the port connected
 * to a router instead of a node.
 */
import { CLIENT_SESSION, type MemberLimits } from "../wire/remote-protocol.ts";
import { validatePassword } from "../client/auth/passwords.ts";
import { rejectWithCallerStack } from "../host/async/caller-stack.ts";
import { abortedError } from "../client/calls/client-context.ts";
import {
  CALL_BATCH_BYTES_MAX,
  CLOSE_TIMEOUT_MS_DEFAULT,
  PENDING_CALLS_DEFAULT,
  WATCH_WINDOW_BYTES,
  SCAN_PAGE_BYTES,
} from "../client/limits.ts";
import type { CloseOptions } from "../client/background-work.ts";
import { CloseDeadline } from "../client/close-deadline.ts";
import { checkCloseOptions } from "../client/shutdown.ts";
import { addFeatures } from "../features/client.ts";
import { invalidArgument, type EngineError } from "../errors.ts";
import type { Clock, Timer } from "../host/time/clock.ts";
import type { Random } from "../host/random.ts";
import type { FromNode, ToNode } from "../protocol/messages.ts";
import type { ConnectSettings, RemoteClient } from "./options.ts";
import { REQUEST_OVERHEAD_BYTES } from "./native-connection.ts";
import { LeaseRenewer, type RenewalThread, type RenewalThreadEvents } from "./lease-renewer.ts";
import { EndpointList } from "./routing/endpoint-list.ts";
import type { Dial, MemberConnection } from "./routing/member-connection.ts";
import { Router, type RouterListener } from "./routing/router.ts";
import { ClientCore } from "../client/client-core.ts";
import { createOperations } from "../client/operations.ts";
import { defaultLeaseTtlMs, type ClientSettings } from "../client/settings.ts";
import { REMOTE_CLOSE_DRAIN_MS } from "./limits.ts";
import type { FeatureHost } from "../client/scope/scope.ts";
import type { Calls } from "../client/calls/calls.ts";
import { traceOperations, type Propagate } from "../client/traced-operations.ts";
import type { Tracing } from "../host/telemetry/tracing.ts";
import { RecordCopies } from "../client/record-copies.ts";
import { InternalCalls } from "../client/internal-calls.ts";
import type { Primitives } from "../client/primitives.ts";
import type { ConnectionEvent } from "./connection-events.ts";
import { realTime } from "../host/time/node-timers.ts";

/** `connectTimeoutMs` starts after the first DNS lookups, so that a slow resolver does not use it up, or after this long. */
const DNS_INITIAL_LOOKUP_MS_MAX = 30_000;
/** Maximum number of open watches per client, which bounds the memory that a leak of watches can use. */
const REMOTE_WATCHES_MAX = 100_000;

/** A remote client's injected environment. */
export interface RemoteHost {
  readonly clock: Clock;
  /** The clock of locks and tasks, whose timers keep the process alive as those of an engine do. Default: `clock`. */
  readonly featureClock?: Clock;
  readonly random: Random;
  readonly dial: Dial;
  readonly tracing?: Tracing | undefined;
  readonly declarations?: FeatureHost["declarations"];
  /** Resolves when the names of the endpoints have been looked up once. */
  readonly resolved?: Promise<unknown>;
  /** Sets whether the client keeps the process alive. */
  keepAlive?(isEnabled: boolean): void;
  readonly onConnectionEvent?: ((event: ConnectionEvent) => void) | undefined;
  /** Starts the lease renewal thread. If omitted, leases are renewed on the caller's thread. */
  readonly startThread?: ((addresses: readonly string[], events: RenewalThreadEvents) => RenewalThread) | undefined;
  /** Called when the client has closed or has failed to connect. */
  close(): void;
}

/** Settles like connect(). */
export function openRemoteClient(settings: ConnectSettings, host: RemoteHost): Promise<RemoteClient> {
  return new Promise((resolve) => void new RemotePort(settings, host, resolve));
}

/** Stands in for the node behind the client's core. */
class RemotePort implements RouterListener {
  readonly canRevokeAtExit: boolean;
  readonly #settings: ConnectSettings;
  readonly #host: RemoteHost;
  readonly #settle: (client: RemoteClient | PromiseLike<never>) => void;
  readonly #router: Router;
  readonly #leaseRenewer: LeaseRenewer;
  /** Fires when connect() times out. Undefined once connect() has settled. */
  #connectTimer: Timer | undefined;
  /** Undefined until the first connection is established. */
  #core: ClientCore | undefined;
  #lastError: EngineError | undefined;
  #hasTimedOut = false;
  #isRef = true;
  /** Set while the requests of a traced call are being posted. */
  #traceparent: string | undefined;
  #isClosing = false;
  #isClosed = false;

  constructor(settings: ConnectSettings, host: RemoteHost, settle: (client: RemoteClient | PromiseLike<never>) => void) {
    const { clock, startThread } = host;
    const addresses = new EndpointList(settings.endpoints, settings.auth !== undefined);
    this.#settings = settings;
    this.#host = host;
    this.#settle = settle;
    this.canRevokeAtExit = startThread !== undefined;
    this.#router = new Router({ ...settings, ...host, addresses }, this);
    this.#leaseRenewer = new LeaseRenewer({
      clock,
      log: settings.log,
      write: (write) => this.#router.write(write),
      onLost: (call) => this.onResponse({ kind: "lost", call }),
      startThread: startThread && ((events) => startThread(addresses.all, events)),
    });
    this.#updateKeepAlive();
    const { connectTimeoutMs, waitForServerMs, signal } = settings;
    const waitUntil = clock.now() + waitForServerMs;
    const setConnectTimeout = (delayMs: number): void => {
      this.#connectTimer?.cancel();
      this.#connectTimer = clock.setTimer(Math.max(delayMs, waitUntil - clock.now()), () => {
        this.#hasTimedOut = true;
        if (this.#lastError !== undefined) this.onUnreachable(this.#lastError);
      });
    };
    setConnectTimeout(connectTimeoutMs + (host.resolved === undefined ? 0 : DNS_INITIAL_LOOKUP_MS_MAX));
    void host.resolved?.then(() => this.#connectTimer !== undefined && setConnectTimeout(connectTimeoutMs));
    if (signal?.aborted === true) this.#onAbort();
    else signal?.addEventListener("abort", this.#onAbort);
  }

  readonly onResponse = (response: FromNode): void => {
    this.#core?.receive(response);
    if (!this.#isRef) this.#updateKeepAlive();
  };

  onUnreachable(error: EngineError): void {
    if (this.#connectTimer === undefined) return;
    if (this.#hasTimedOut || error.code === "UNAUTHENTICATED") return this.#reject(error);
    /**
     * @message waiting for a server
     * @message connection lost
     * A `connect()` (docs/server.md#connect-from-nodejs) client has no server, and keeps trying while calls wait. If
     * that lasts, check the endpoints and the servers.
     */
    if (this.#lastError === undefined && this.#settings.waitForServerMs > 0)
      this.#settings.log({ level: "warn", message: "waiting for a server", fields: { reason: error.message } });
    this.#lastError = error;
  }

  readonly #onAbort = (): void => this.#reject(abortedError(this.#settings.signal!, false));

  #reject(error: EngineError): void {
    void this.terminate();
    this.#settle(rejectWithCallerStack(error));
  }

  #stopConnecting(): void {
    this.#connectTimer?.cancel();
    this.#connectTimer = undefined;
    this.#settings.signal?.removeEventListener("abort", this.#onAbort);
  }

  #updateKeepAlive(): void {
    const isBusy = this.#isClosing || this.#router.isAwaited;
    this.#host.keepAlive?.(!this.#isClosed && (this.#isRef || isBusy));
  }

  onConnection(connection: MemberConnection, isRestored: boolean): void {
    const core = (this.#core ??= this.#open(connection));
    core.watches.progressError = connection.progressError;
    core.receive({ kind: "status", status: connection.status });
    if (!isRestored) return;
    core.watches.onRestored();
    // The cluster was restored from a backup, which may contain a lease but not the lock that was acquired with it.
    this.#leaseRenewer.loseAll();
  }

  #open({ status, limits, protocol }: MemberConnection): ClientCore {
    const settings = clientSettingsOf(this.#settings, limits);
    const core = new ClientCore({ port: this, clock: this.#host.clock, settings, opened: { status } });
    const { calls } = core.context;
    // etcd takes one command per request. With a session, several batches fit in the window at
    // once.
    calls.limitBatches({ calls: protocol === "etcd" ? 1 : CLIENT_SESSION.window / 4, bytes: getMaxBatchBytes(limits) });
    this.#stopConnecting();
    this.#settle(this.#createClient(core, protocol));
    return core;
  }

  #createClient(core: ClientCore, protocol: MemberConnection["protocol"]): RemoteClient {
    const { random, tracing, featureClock: clock = this.#host.clock } = this.#host;
    const { context, status, reads, watches, heldLeases, lifecycle } = core;
    // etcd hashes passwords on the server. A client never switches protocols.
    const hashPassword = protocol === "etcd" ? passPlaintextPassword : undefined;
    const propagate: Propagate = (traceparent, call) => this.#propagate(context.calls, traceparent, call);
    const operations = traceOperations(
      createOperations({ context, status, reads, watches, heldLeases, random, hashPassword }),
      tracing,
      propagate,
    );
    const deadline = new CloseDeadline(clock, context.settings);
    let closing: Promise<void> | undefined;
    const close = async (options?: CloseOptions): Promise<void> => {
      options = checkCloseOptions(options);
      this.#isClosing = true;
      this.#updateKeepAlive();
      const featuresClosed = scope.close(options);
      const closeCore = (): Promise<void> => lifecycle.close(deadline.remainingMs());
      await (closing ??= scope.isEmpty ? closeCore() : featuresClosed.then(closeCore));
      scope.signals?.onClosed();
    };
    const client: Primitives & Pick<RemoteClient, "onShutdown" | "ref" | "unref"> = {
      ...operations,
      lease: async (options) => {
        if (options?.keepAlive !== false) this.#leaseRenewer.ensureThread();
        return await operations.lease(options);
      },
      onShutdown: (target) => scope.onShutdown(target),
      ref: () => {
        context.processRef.setMode("always");
        return client as RemoteClient;
      },
      unref: () => {
        context.processRef.setMode("whileAwaited");
        return client as RemoteClient;
      },
      close,
      [Symbol.asyncDispose]: close,
    };
    const host: FeatureHost = {
      loadBackupReader: () => import("../backup/read-backup.ts"),
      clock,
      random,
      timeoutMs: this.#settings.timeoutMs,
      leaseTtlMs: this.#settings.leaseTtlMs ?? defaultLeaseTtlMs(context.settings.electionTimeoutMs),
      log: this.#settings.hasLog ? this.#settings.log : undefined,
      declarations: this.#host.declarations,
      usesAuth: () => this.#settings.auth !== undefined || this.#settings.tls.cert !== undefined,
      keepsAlive: (lease) => heldLeases.has(lease),
      heartbeat: () => heldLeases.onPost(),
      maxTxnOps: context.settings.maxTxnOps,
      maxRequestBytes: context.settings.maxRequestBytes,
      minKeepAliveTtlMs: context.settings.minKeepAliveTtlMs,
      tracing,
      isEtcd: protocol === "etcd",
      isRemote: true,
      cheapestConsistency: "eventual",
      clusterId: () => this.#router.clusterId,
      ancestorId: () => this.#router.ancestorId,
      featureLevel: () => context.calls.featureLevel,
      deadline,
      processRef: context.processRef,
    };
    const internalCalls = new InternalCalls(context, { watches }, tracing, propagate);
    internalCalls.copies = new RecordCopies(internalCalls, context.calls, random);
    const scope = addFeatures(client, host, { internalCalls });
    context.processRef.setMode("whileInUse");
    return client as RemoteClient;
  }

  /** A request carries only one `traceparent`, so a traced call is not batched with others. */
  #propagate<T>(calls: Calls, traceparent: string, call: () => T): T {
    calls.flush();
    this.#traceparent = traceparent;
    try {
      const result = call();
      calls.flush();
      return result;
    } finally {
      this.#traceparent = undefined;
    }
  }

  revision(): number {
    return this.#router.revision;
  }

  post(messages: readonly ToNode[]): void {
    const traceparent = this.#traceparent;
    for (const message of this.#leaseRenewer.intercept(messages)) {
      if (message.kind !== "close")
        this.#router.post(traceparent === undefined ? message : Object.assign(message, { traceparent }));
      else {
        this.#leaseRenewer.close();
        this.#router.drain(REMOTE_CLOSE_DRAIN_MS, () => realTime.queueMicrotask(() => this.onResponse({ kind: "closed" })));
      }
    }
    this.#router.flush();
    if (!this.#isRef) this.#updateKeepAlive();
  }

  ref(): void {
    this.#isRef = true;
    this.#updateKeepAlive();
  }

  unref(): void {
    this.#isRef = false;
    this.#updateKeepAlive();
  }

  terminate(): Promise<void> {
    this.#isClosed = true;
    this.#updateKeepAlive();
    this.#stopConnecting();
    this.#leaseRenewer.close();
    this.#router.close();
    this.#host.close();
    return Promise.resolve();
  }
}

function passPlaintextPassword(password: string): Promise<string> {
  const problem = validatePassword(password);
  return problem === undefined ? Promise.resolve(password) : Promise.reject(invalidArgument("password", problem));
}

/** A batch is closed once it exceeds this size, which leaves space in the message for its last command. */
function getMaxBatchBytes({ maxMessageBytes }: MemberLimits): number {
  return Math.min(CALL_BATCH_BYTES_MAX, Math.floor(maxMessageBytes / 8));
}

function clientSettingsOf(settings: ConnectSettings, limits: MemberLimits): ClientSettings {
  const { consistency, timeoutMs, closeTimeoutMs, releaseOnExit, log } = settings;
  return {
    ...limits,
    maxRequestBytes: Math.min(limits.maxRequestBytes, limits.maxMessageBytes - getMaxBatchBytes(limits) - REQUEST_OVERHEAD_BYTES),
    isRemote: true,
    consistency,
    timeoutMs,
    releaseOnExit,
    log,
    allowConsistencyOverride: true,
    closeTimeoutMs: closeTimeoutMs ?? CLOSE_TIMEOUT_MS_DEFAULT,
    isDeadlineKnown: closeTimeoutMs !== undefined,
    maxPendingCalls: PENDING_CALLS_DEFAULT,
    maxWatches: REMOTE_WATCHES_MAX,
    watchCreditBytes: WATCH_WINDOW_BYTES,
    scanPageBytes: SCAN_PAGE_BYTES,
  };
}
