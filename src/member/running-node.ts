/**
 * One run of a member's node, with its backup and its departure. It calls the node like any client, in the upper half of this
 * thread's call IDs, and passes on everything else.
 */
import type { ExitWorker, RunningBackup } from "../backup/upload/start-backup.ts";
import type { ClientContext } from "../client/calls/client-context.ts";
import { ClientCore } from "../client/client-core.ts";
import { CloseDeadline } from "../client/close-deadline.ts";
import type { StatusTracker } from "../client/cluster/status-tracker.ts";
import type { LocalReads } from "../client/data/reads.ts";
import { LocalLeases } from "../client/leases/leases.ts";
import type { ClientSettings } from "../client/settings.ts";
import { EngineError } from "../errors.ts";
import type { Undo } from "../host/async/cancellation.ts";
import { addExitHandler, type Exit, type ExitSteps } from "../host/process/node-exit.ts";
import type { Random } from "../host/random.ts";
import { raceTimer, type Clock } from "../host/time/clock.ts";
import { CALL_IDS_PER_THREAD } from "../protocol/call-ids.ts";
import type { FromNode, NodePort, Opened, Successors } from "../protocol/messages.ts";
import type { StopRequest } from "./engine-port.ts";
import { SUCCESSOR_POLL_MS } from "./limits.ts";
import { exitMember, SUCCESSOR_SKEW_MS, type PlannedDeparture } from "./member-exit.ts";
import { NodeClient, openNodeClient } from "./node-client.ts";
import { receiveSharedMemory } from "./shared-memory.ts";

const OWN_CALL_FIRST = CALL_IDS_PER_THREAD / 2;
/** Time reserved for stopping the node after leaving or sealing the cluster. Capped at a tenth of `closeTimeoutMs`. */
const NODE_STOP_MS_MAX = 1_000;

/** How a replica that discovered its cluster leaves it. */
export interface Departure {
  /** Called when the member begins to stop, which may be a grace period before leave(). */
  onClosing(): void;
  onRemoved(): void;
  /** Rejects with UNAVAILABLE if this is the last replica and it has failed to seal the backup. */
  leave(timeoutMs: number): Promise<void>;
  /** Called when the process exits. Returns undefined if the cluster does not depend on this member's departure. */
  planExit(): PlannedDeparture | undefined;
  /** Called when the node has ended, whether or not it has left. */
  stop(): void;
  /** Called once its files are closed. Never rejects. */
  onClosed(): Promise<void>;
}

export interface NodeListener {
  /** Gets all but the log and the responses to the run's own calls. */
  onMessage(message: FromNode): void;
  onThreadExit(reason: string | undefined): void;
  onDismissed(reason: string): void;
  onProcessExit(): void;
}

/** Waits for the node to open. Rejects like Engine.open. */
export function openRunningNode(port: NodePort, clock: Clock, settings: ClientSettings, random: Random): Promise<RunningNode> {
  return openNodeClient(port, (opened) => new RunningNode(port, { clock, settings, random }, opened), settings.log);
}

export class RunningNode extends NodeClient {
  readonly port: NodePort;
  readonly context: ClientContext;
  readonly status: StatusTracker;
  readonly reads: LocalReads;
  readonly leases: LocalLeases;
  /** Flushed and stopped when the node closes. */
  backup: RunningBackup | undefined;
  /** Makes close() leave the cluster by default. */
  departure: Departure | undefined;
  /** Why the cluster goes on without this node, which is closing. */
  dismissal: string | undefined;
  readonly #core: ClientCore;
  #listener: NodeListener | undefined;
  /** What a listener needs to read the shared memory, until there is one. */
  #memory: FromNode[] = [];
  #staysMember: boolean | undefined;
  #closing: Promise<void> | undefined;
  #removeExitHandler: Undo | undefined;

  constructor(port: NodePort, host: { clock: Clock; settings: ClientSettings; random: Random }, opened: Opened) {
    const onEnd = (): void => {
      this.backup?.stop();
      this.departure?.stop();
      this.#removeExitHandler?.();
    };
    const core = new ClientCore({ ...host, port, opened: { ...opened, firstCall: OWN_CALL_FIRST }, onEnd });
    super(core.context, core.status);
    this.#core = core;
    this.port = port;
    this.context = core.context;
    this.status = core.status;
    this.reads = core.reads;
    this.leases = new LocalLeases(core.context, host.random, core.heldLeases);
    if (opened.shared !== undefined) this.receive({ kind: "shared", shared: opened.shared });
  }

  /** Returns the messages that give a client the node's shared memory. */
  listen(listener: NodeListener): readonly FromNode[] {
    this.#listener = listener;
    return this.#memory.splice(0);
  }

  receive(message: FromNode): void {
    if ("call" in message)
      return message.call < OWN_CALL_FIRST ? this.#listener?.onMessage(message) : this.#core.receive(message);
    if (message.kind === "shared" || message.kind === "sharedGrowth") {
      receiveSharedMemory(this.reads, message);
      if (message.kind === "shared") this.#memory = [];
      if (this.#listener === undefined) this.#memory.push(message);
    } else this.#core.receive(message);
    if (message.kind === "status" && message.status.state.kind === "removed") this.departure?.onRemoved();
    if (message.kind !== "log") this.#listener?.onMessage(message);
  }

  onExit(reason: string | undefined): void {
    this.#core.lifecycle.onExit(reason);
    this.#listener?.onThreadExit(reason);
  }

  /** Closes a node whose cluster has ended or has removed it, so that discovery can find the next. */
  dismiss(reason: string): void {
    this.dismissal = reason;
    this.#listener?.onDismissed(reason);
    this.close({ leave: false }).catch(() => {}); // Only an earlier close() can fail, and its caller gets the error.
  }

  /** Ends the member if the process exits first. `spareWorker` is used unless the backup has a thread. */
  watchExit(spareWorker: ExitWorker | undefined): void {
    this.#removeExitHandler = addExitHandler("members", (exit) => this.#onProcessExit(exit, spareWorker));
  }

  *#onProcessExit(exit: Exit, spareWorker: ExitWorker | undefined): ExitSteps {
    const { port, status, backup } = this;
    const isRunning = !this.#core.lifecycle.isClosing && this.state.kind !== "removed";
    const departure = isRunning && this.#staysMember !== true ? this.departure?.planExit() : undefined;
    const needsFlush = isRunning && backup !== undefined && status.node.isSealed !== true;
    const worker = departure !== undefined || needsFlush ? (backup?.thread ?? spareWorker) : undefined;
    this.#listener?.onProcessExit();
    this.context.calls.flush();
    yield* exitMember(exit, { port, status: status.node, departure, worker });
  }

  /** Idempotent. */
  onClosing(leave: boolean | undefined): void {
    if (this.#staysMember === undefined) this.departure?.onClosing();
    this.#staysMember ??= leave === false;
  }

  /** Idempotent. Rejects like Engine.close. */
  close(request: StopRequest = {}): Promise<void> {
    return (this.#closing ??= this.context.processRef.retainUntil(this.#close(request)));
  }

  /** If there is nothing to wait for, it closes the client in this tick. */
  async #close({ leave = this.departure !== undefined, deadline, closeClient }: StopRequest): Promise<void> {
    const { clock, settings } = this.context;
    const { successors } = this.port;
    deadline ??= new CloseDeadline(clock, settings);
    const endsAt = clock.now() + deadline.remainingMs();
    const remainingMs = (): number => Math.max(0, endsAt - clock.now());
    const stopMs = Math.min(NODE_STOP_MS_MAX, settings.closeTimeoutMs / 10);
    this.onClosing(leave);
    try {
      if (successors?.exist === true && (this.departure ?? this.backup) !== undefined)
        await this.#countSuccessors(successors, deadline);
      // If another process takes over the node, the member stays in the cluster and the backup continues.
      if (successors?.resign() === true) return;
      this.status.isLeaving = leave;
      if (leave && this.departure !== undefined) await this.departure.leave(Math.max(0, remainingMs() - stopMs));
      // A sealed cluster needs no flush: sealing has already flushed the backup, or has timed out.
      if (this.backup !== undefined && this.status.node.isSealed !== true)
        await this.#flushBackup(this.backup, remainingMs() / 2);
      if (leave && this.departure === undefined) await leaveCluster(this.#core, remainingMs() / 2);
    } finally {
      await Promise.all([closeClient?.(remainingMs()), this.#core.lifecycle.close(remainingMs())]);
      await this.departure?.onClosed();
    }
  }

  /**
   * Lets attached processes that are signaled with this one close first, so that the member leaves from here. A takeover would
   * restart the node, which its peers take for a crash, and may not fit in the deadline.
   */
  async #countSuccessors(successors: Successors, deadline: CloseDeadline): Promise<void> {
    const { clock } = this.context;
    const waitUntil = async (endsAt: () => number): Promise<void> => {
      while (successors.exist && clock.now() < endsAt())
        await new Promise<void>((resolve) => clock.setTimer(SUCCESSOR_POLL_MS, resolve));
    };
    const stoppingUntil = Math.max(clock.now(), deadline.halfwayAt) + deadline.abortWaitMs;
    const silentUntil = deadline.isTight ? clock.now() + deadline.abortWaitMs : deadline.start() + SUCCESSOR_SKEW_MS;
    if (this.departure !== undefined) await waitUntil(() => (successors.areStopping ? stoppingUntil : silentUntil));
    successors.callRoll();
    await waitUntil(() => (successors.areCounted ? 0 : deadline.endsAt));
  }

  /** Uploads the last writes, and verifies the chain. */
  async #flushBackup(backup: RunningBackup, timeoutMs: number): Promise<void> {
    if ((await raceTimer(this.context.clock, timeoutMs, backup.flush())) === undefined)
      this.status.log("warn", "closing before the backup is known to have the latest writes", {});
    backup.stop();
    this.backup = undefined;
  }
}

/** Removes a member without discovery from its cluster. A failure is only logged. */
export async function leaveCluster({ context, status, lifecycle }: ClientCore, timeoutMs: number): Promise<void> {
  status.isLeaving = true;
  try {
    if (!lifecycle.isClosing) await context.calls.changeMember({ what: "remove", id: status.node.memberId }, timeoutMs).reply;
  } catch (error) {
    // The member often learns of its removal before the call returns.
    if (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "removed") return;
    status.log("warn", "failed to leave the cluster", { reason: String(error) });
  }
}
