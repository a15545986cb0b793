/**
 * Stands in for the node behind an attached engine. The router of connect() carries its calls and
 * watches to each new node, also in the process that takes over, which runs the member and attaches to it like any other.
 */
// oxlint-disable-next-line no-restricted-imports -- an exit cannot wait for another thread to look
import { existsSync } from "node:fs";
import { notLeftError } from "../member/member-stop.ts";
import { dirname } from "node:path";
import { assert } from "../core/assert.ts";
import { TAKEOVER_WAIT_MS_MAX, TAKEOVER_WARNING_MS } from "../client/limits.ts";
import type { LogRecord } from "../client/settings.ts";
import type { LocalReads } from "../client/data/reads.ts";
import { ReconnectingPort, type EnginePort, type StopRequest } from "../member/engine-port.ts";
import type { LocalMember } from "../member/member.ts";
import { describeTransientFailure, isTransientFailure } from "../member/member-state.ts";
import { asEngineError, EngineError, fromWire, toWire } from "../errors.ts";
import { withUnrefTimers, type Clock, type Timer } from "../host/time/clock.ts";
import { addExitHandler, type Exit, type ExitSteps } from "../host/process/node-exit.ts";
import { NODE_SOCKET, SHARED_CALLS } from "../protocol/processes/process-messages.ts";
import type { Random } from "../host/random.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { StandbyThread } from "../host/threads/node-standby-thread.ts";
import { removedError } from "../node/call-errors.ts";
import type { FromNode, NodeStatus, ToNode } from "../protocol/messages.ts";
import { LeaseRenewer } from "../remote/lease-renewer.ts";
import { startLeaseThread } from "../remote/lease-thread.ts";
import { REMOTE_CLOSE_DRAIN_MS } from "../remote/limits.ts";
import { createLocalRouter, reconnectToNode } from "../remote/local/local-router.ts";
import { leaderlessStatus, type ProcessConnection, type ProcessConnectionOptions } from "../remote/local/process-connection.ts";
import type { Router } from "../remote/routing/router.ts";
import { hasThreadFile, leaseThreadFile } from "../thread-files.ts";
import { AttachedData } from "./attached-data.ts";
import { physicalDataMemory } from "../host/memory/node-memory.ts";
import { TAKEOVER_RETRY_MS } from "./limits.ts";

/**
 * How long the other processes leave a takeover to the standby, which needs about 20 ms to win the
 * election. It adds to the pause if the standby is blocked or has died too.
 */
const STANDBY_HEAD_START_MS = 50;
/** The same for a process that has been told to stop, whose takeover would soon be followed by another. */
const STOPPING_HEAD_START_MS = 1_000;
/** How long a process with less memory than the last host leaves the takeover to others, because it may lower the quota. */
const LARGER_HEAD_START_MS = 500;
/** An attached engine stops its lease renewal thread after this long without leases. */
const LEASE_THREAD_IDLE_MS = 30_000;

export interface Successor {
  /** Starts the member here, or resolves with undefined if another is doing so. `onElected` may throw to prevent it. */
  takeOver(signal: AbortSignal, onElected: () => void, standby?: StandbyThread): Promise<LocalMember | undefined>;
  /** Returns an error if this process has too little memory for the data. */
  findShortage(): EngineError | undefined;
  /** Takes over from the exit listener, only to close the member. Undefined if there is nothing to leave, seal or flush. */
  readonly closeAtExit: ((exit: Exit) => ExitSteps) | undefined;
  /** Loads the node's threads ahead of a takeover. */
  preload(): StandbyThread;
  /** Whether the replica rejoins after a recovery, in which case the next node may belong to a new cluster. */
  readonly followsRecovery: boolean;
  /** Whether the last replica seals the backup. */
  readonly seals: boolean;
  /** Whether the application has set no `timeoutMs` for its engine. */
  readonly hasDefaultTimeout: boolean;
}

/** What an attached engine needs of its process. The simulator has its own. */
export interface ProcessEnvironment extends Pick<ProcessConnectionOptions, "connect" | "processKey"> {
  readonly clock: Clock;
  readonly random: Random;
  readonly addExitHandler: typeof addExitHandler;
  readonly hasLeaseThread: boolean;
}

export function createProcessEnvironment(): ProcessEnvironment {
  return {
    clock: createNodeClock(),
    random: createNodeRandom(),
    addExitHandler,
    hasLeaseThread: hasThreadFile(leaseThreadFile()),
  };
}

export interface ProcessPortOptions extends ProcessEnvironment, ProcessConnectionOptions {
  /** The first connection, which ends when `controller` aborts. */
  readonly connection: ProcessConnection;
  readonly controller: AbortController;
  /** Omitted by a guest such as the CLI, which also advertises no client addresses. */
  readonly successor: Successor | undefined;
  log(record: LogRecord, isUrgent?: boolean): void;
}

export class ProcessPort extends ReconnectingPort implements EnginePort {
  readonly canRevokeAtExit: boolean;
  readonly #options: ProcessPortOptions;
  /** Its timers do not keep the process alive. */
  readonly #clock: Clock;
  readonly #data: AttachedData;
  readonly #router: Router;
  readonly #leaseRenewer: LeaseRenewer;
  /** The latest connection, which the router may not have yet. */
  #connection: ProcessConnection;
  #connecting: Promise<ProcessConnection> | undefined;
  /** Set once this process has taken over. */
  #member: LocalMember | undefined;
  #standby: StandbyThread | undefined;
  #takingOver: Promise<boolean> | undefined;
  #slowTakeover: Timer | undefined;
  /**
   * Whether a closing host has made this process responsible for the final close of the node, and no other
   * process has taken over.
   */
  #isLeftInCharge = false;
  #isStopping = false;
  #hasReportedShortage = false;
  #onIdle: (() => void) | undefined;

  constructor(options: ProcessPortOptions) {
    const { directory, connection, random, signal, log } = options;
    super(options.clock, connection.status);
    const clock = (this.#clock = withUnrefTimers(options.clock));
    this.canRevokeAtExit = options.hasLeaseThread;
    this.#options = options;
    this.#connection = connection;
    this.#data = new AttachedData(dirname(directory), connection, options.successor);
    signal.addEventListener("abort", () => this.#data.close());
    if (options.successor?.closeAtExit !== undefined)
      signal.addEventListener(
        "abort",
        options.addExitHandler("takeovers", (exit) => this.#onProcessExit(exit)),
      );
    this.#adopt(connection);
    // A guest cannot know that any process is left to take over.
    const patienceMs = options.successor && TAKEOVER_WAIT_MS_MAX;
    this.#router = createLocalRouter({ clock, random, patienceMs }, () => this.#connect(), {
      onResponse: (response) => this.#onResponse(response),
      onUnreachable: () => {},
      onConnection: (_connection, isRestored) => {
        this.#slowTakeover?.cancel();
        if (!isRestored) return;
        this.deliver([{ kind: "restored" }]);
        this.#leaseRenewer.loseAll();
      },
    });
    this.#leaseRenewer = new LeaseRenewer({
      clock,
      log,
      write: (write) => this.#router.write(write),
      confirmLeadership: (...request) => this.#router.confirmLeadership(...request),
      onLost: (call) => this.deliver([{ kind: "lost", call }]),
      startThread: this.canRevokeAtExit ? (events) => startLeaseThread({ directory }, log, events) : undefined,
      threadIdleMs: LEASE_THREAD_IDLE_MS,
    });
  }

  /** Whether the node runs in this process. */
  get runsNode(): boolean {
    return this.#member !== undefined;
  }

  /** Undefined unless this process runs the node, and has checked that it has the expected data. */
  get memberReads(): LocalReads | undefined {
    const node = this.#member?.node;
    if (node === undefined || this.failure !== undefined || this.#connection.isEnded) return undefined;
    const { reads, context } = node;
    return context.isClosed || this.#connection.status.hasCaughtUp !== true ? undefined : reads;
  }

  get waitedMs(): number {
    return this.#router.waitedMs;
  }

  get isAwaitingNode(): boolean {
    return this.#router.isPatient;
  }

  /** The exit of a node is a takeover, not the end of this engine. */
  onExit(): void {}

  revision(): number {
    return Math.max(this.#router.revision, this.#connection.status.hasCaughtUp === true ? this.#connection.revision : 0);
  }

  post(messages: readonly ToNode[]): void {
    if (this.failure === undefined && messages.some(({ kind }) => kind === "keepAlive")) this.#leaseRenewer.ensureThread();
    if (messages.length > 1) this.#connection.cork();
    for (const message of this.#leaseRenewer.intercept(messages)) {
      if (message.kind === "close") void this.#close();
      else if (this.failure !== undefined) this.reject(message);
      else if (this.replayed.observe(message)) this.#sendReplayed(message);
      // The router has only calls with a response, and a lost report needs no retry.
      else if (message.kind === "threadReport") this.#connection.send(message);
      else this.#router.post(message);
    }
    this.#connection.flush();
  }

  /** Called when the engine begins to close, which may take its whole grace period. */
  announceStop(): void {
    this.#isStopping = true;
    this.#connection.announceStop();
  }

  /** What concerns the node's own process reaches it only if that is this one. A guest advertises no addresses. */
  #sendReplayed(call: ToNode): void {
    if (call.kind === "prepareToStop") this.announceStop();
    if (SHARED_CALLS[call.kind] === undefined) this.#member?.post([call]);
    else if (call.kind !== "announce" || this.#options.successor !== undefined) this.#connection.send(call);
  }

  async stop({ closeClient, ...request }: Required<StopRequest>): Promise<void> {
    await closeClient(request.deadline.remainingMs());
    if (this.#member !== undefined) return await this.#member.stop(request);
    // A takeover that has outlasted the deadline may still succeed.
    this.#takingOver?.then(() => this.#member?.stop(request)).catch(() => {}); // The member logs a failed seal.
    if (!this.#isLeftInCharge || request.leave === false) return;
    if (!this.#options.successor!.seals) {
      if (request.leave === true) throw notLeftError("this process failed to take over the node within closeTimeoutMs", true);
      return;
    }
    const message =
      "failed to take over the node within closeTimeoutMs, so the backup may be unsealed; " +
      "keep this data directory and start a replica with it";
    throw new EngineError("UNAVAILABLE", message, { reason: "unsealed" }, { mayHaveApplied: true });
  }

  async terminate(): Promise<void> {
    this.#options.controller.abort();
    this.#leaseRenewer.close();
    this.#router.close();
    this.end();
    await this.#takingOver?.catch(() => {});
    this.#standby?.close();
  }

  /** Either the host closes the member, or this process learns that it must (succession.ts). */
  *#onProcessExit(exit: Exit): ExitSteps {
    const { directory, controller, successor } = this.#options;
    const connection = this.#connection;
    // A member in this process has a handler of its own.
    const isHostedHere = this.runsNode || (connection.isInHostProcess && !connection.isLost);
    if (isHostedHere || connection.isReleased || this.failure !== undefined) return;
    this.#data.checkDirectory();
    const hasLostNode = connection.isLost;
    controller.abort();
    yield;
    if (!hasLostNode && existsSync(`${directory}/${NODE_SOCKET}`)) return;
    this.#data.checkFiles();
    yield* successor!.closeAtExit!(exit);
  }

  #connect(): Promise<ProcessConnection> {
    if (!this.#connection.isEnded) return Promise.resolve(this.#connection);
    const { successor } = this.#options;
    return (this.#connecting ??= reconnectToNode({
      ...this.#options,
      clock: this.#clock,
      check: () => this.#data.checkDirectory(),
      takeOver: successor && (() => (this.#takingOver = this.#takeOver(successor))),
      takeOverIntervalMs: this.#headStartOfOthersMs(),
    })
      .then((connection) => {
        try {
          assert(this.#connection.isEnded, "an engine is attached to one node at a time");
          this.#data.checkDirectory();
          this.#data.checkNode(connection);
        } catch (error) {
          connection.close();
          throw error;
        }
        this.#adopt(connection);
        // What the node waits for from now on, such as a quorum, is an outage like any other.
        this.#router.resumeTimeouts();
        this.#options.log({ level: "info", message: "attached to the node", fields: { pid: connection.host.pid } });
        this.#onStatus(connection.status);
        return connection;
      })
      .catch((error: unknown) => {
        const failure = asEngineError(error);
        if (!isTransientFailure(failure)) this.#abandon(failure);
        throw failure;
      })
      .finally(() => (this.#connecting = undefined)));
  }

  #headStartOfOthersMs(): number {
    const { host, standby } = this.#connection;
    if (this.#isStopping && standby === "other") return STOPPING_HEAD_START_MS;
    if (physicalDataMemory() < (host.memoryBytes ?? 0)) return LARGER_HEAD_START_MS;
    return standby === "other" ? STANDBY_HEAD_START_MS : 0;
  }

  #adopt(connection: ProcessConnection): void {
    this.#connection = connection;
    this.#hasReportedShortage = false;
    this.reopenReason = undefined;
    connection.onStandby = () => {
      this.#standby?.close();
      if (!connection.isEnded && connection.standby === "self") this.#standby = this.#options.successor?.preload();
    };
    connection.onStandby();
    connection.onNotice = (notice) => {
      if (notice.kind !== "status") return this.deliver([notice]);
      try {
        this.#data.checkNode(connection);
      } catch (error) {
        return this.#abandon(asEngineError(error));
      }
      this.#onStatus(notice.status);
    };
    connection.monitor(this.#clock, (message) => this.#options.log({ level: "warn", message, fields: {} }));
    for (const call of this.replayed.calls) this.#sendReplayed(call);
    if (this.#isStopping) connection.announceStop();
    void connection.ended.then(() => {
      // A member that reopens is an outage like any other, so it suspends no timeout.
      if (this.reopenReason === undefined) this.#warnIfTakeoverIsSlow();
      else this.#clock.defer(() => this.#router.resumeTimeouts());
      this.#onStatus(leaderlessStatus(connection.status, { kind: "starting", phase: "locking", progress: 0 }));
    });
  }

  #warnIfTakeoverIsSlow(): void {
    const { signal, directory, log } = this.#options;
    /**
     * @message the takeover of ... is slow
     * The process that ran the node has ended, and its successor is not ready after five seconds. Calls without a timeout
     * wait for up to two minutes. With much data that is normal. Otherwise, check the CPU load and the other replicas.
     */
    const message =
      `the takeover of ${dirname(directory)} is slow, ` +
      `and calls without a timeout wait for up to ${TAKEOVER_WAIT_MS_MAX / 1_000} seconds; ` +
      "much data, a busy machine or a blocked event loop can cause that";
    this.#slowTakeover?.cancel();
    this.#slowTakeover = this.#clock.setTimer(TAKEOVER_WARNING_MS, () => {
      if (this.isAwaitingNode && !signal.aborted) log({ level: "warn", message, fields: {} }, true);
    });
  }

  async #takeOver(successor: Successor): Promise<boolean> {
    const { signal, log } = this.#options;
    const shortage = successor.findShortage();
    if (shortage !== undefined) {
      /**
       * @message waiting for a process with more memory to take over the node
       * @message lowering the storage quota to what this process has the memory for
       * This process has less memory than the one before it. In the first case, calls wait. In the second, completed jobs
       * and cache entries may be evicted. Give each process enough memory (docs/processes.md).
       */
      const message = "waiting for a process with more memory to take over the node";
      if (!this.#hasReportedShortage) log({ level: "error", message, fields: { reason: shortage.message } });
      this.#hasReportedShortage = true;
      return false;
    }
    try {
      assert(this.#connection.isEnded, "a process takes over only after losing its node");
      const member = await successor.takeOver(signal, () => this.#data.checkFiles(), this.#standby);
      if (member === undefined) return false;
      // This engine's calls take the socket, so that they are deduplicated across the takeover.
      member.onMessages(() => {});
      member.unref();
      this.#member = member;
      return true;
    } catch (error) {
      if (signal.aborted) return false;
      const failure = asEngineError(error);
      if (!isTransientFailure(failure)) throw failure;
      this.reopenReason = describeTransientFailure(failure);
      this.reportOutage(this.#connection.status);
      /**
       * @message failed to take over the node; retrying
       * The successor cannot open the store, for a reason that may pass, such as a port in use. Calls wait meanwhile. Fix the
       * cause in `reason`.
       */
      log({ level: "error", message: "failed to take over the node; retrying", fields: { reason: failure.message } });
      await new Promise<void>((resolve) => this.#clock.setTimer(TAKEOVER_RETRY_MS, resolve));
      throw failure;
    }
  }

  /** Fails this engine, and leaves the directory to others. */
  #abandon(failure: EngineError): void {
    this.#fail(this.failure ?? failure);
    this.reportOutage(this.#connection.status);
    this.#options.controller.abort();
    this.#standby?.close();
    this.#member?.stop({ leave: false }).catch(() => {}); // The engine's close() reports a failed seal.
  }

  #onStatus(status: NodeStatus): void {
    if (this.failure !== undefined) return;
    const { successor } = this.#options;
    const failure = status.state.kind === "failed" ? fromWire(status.state.error) : undefined;
    // The host closes such a node, and opens another.
    if (failure !== undefined && successor !== undefined && isTransientFailure(failure))
      this.reopenReason = describeTransientFailure(failure);
    else if (status.state.kind === "removed" && successor?.followsRecovery === true)
      this.reopenReason = "it was removed from its cluster";
    if (this.reopenReason !== undefined) return this.reportOutage(status);
    this.deliver([{ kind: "status", status }]);
    if (failure !== undefined || status.state.kind === "removed") this.#fail(failure ?? removedError());
  }

  #fail(failure: EngineError): void {
    this.failure = failure;
    this.#leaseRenewer.close();
    // The router is still processing this message.
    void Promise.resolve().then(() => this.#router.close());
  }

  #onResponse(response: FromNode): void {
    if (response.kind === "failed" && response.error.code === "TIMEOUT" && this.reopenReason !== undefined)
      this.deliver([{ ...response, error: toWire(this.outageError(response.error.mayHaveApplied)) }]);
    else if (response.kind !== "status") this.respond(response);
    if (!this.#router.isAwaited) this.#onIdle?.();
  }

  /** The engine limits how long this may take, and then calls terminate(). */
  async #close(): Promise<void> {
    this.#leaseRenewer.close();
    if (this.#router.isAwaited) await new Promise<void>((resolve) => (this.#onIdle = resolve));
    if (this.failure === undefined) await new Promise<void>((resolve) => this.#router.drain(REMOTE_CLOSE_DRAIN_MS, resolve));
    try {
      // A host that closed at the same time has left it to this process to close the node for good (succession.ts).
      for (this.#connection.close(); !(await this.#connection.ended) && this.#mustSucceed();) {
        this.#isLeftInCharge = true;
        const shortage = this.#options.successor!.findShortage();
        if (shortage !== undefined) throw shortage;
        (await this.#connect()).close();
      }
      this.#isLeftInCharge = false;
    } catch {
      // The failure of the takeover has been logged.
    }
    await this.#takingOver?.catch(() => {});
    this.deliver([{ kind: "closed" }]);
  }

  #mustSucceed(): boolean {
    return this.#options.successor !== undefined && this.failure === undefined;
  }
}
