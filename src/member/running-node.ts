/**
 * One run of a member's node, with its backup and its departure. It calls the node like any client, in the upper half of this
 * thread's call IDs, and passes on everything else.
 */
import { describeUnflushedExit } from "../backup/upload/backup-thread-messages.ts";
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
import { stopNodeAtExit } from "../node/threads/thread-port.ts";
import { CALL_IDS_PER_THREAD } from "../protocol/call-ids.ts";
import type { FromNode, NodePort, Opened } from "../protocol/messages.ts";
import type { StopRequest } from "./engine-port.ts";
import { SUCCESSOR_POLL_MS } from "./limits.ts";
import { awaitSteps, notLeftError, stopNode, SUCCESSOR_SKEW_MS, type StopSteps } from "./member-stop.ts";
import { NodeClient, openNodeClient } from "./node-client.ts";
import { receiveSharedMemory } from "./shared-memory.ts";

const OWN_CALL_FIRST = CALL_IDS_PER_THREAD / 2;
/** Time reserved for stopping the node after leaving or sealing the cluster. Capped at a tenth of `closeTimeoutMs`. */
const NODE_STOP_MS_MAX = 1_000;
/** Time that an exit reserves for the backup thread's response, and for the node to close. */
const EXIT_RESERVE_MS = 200;
/** How long an exit waits for processes that have all begun to stop. The rest of its time is for the seal. */
const EXIT_STOPPING_WAIT_MS = 1_000;

/** How a replica that discovered its cluster leaves it. */
export interface Departure {
  /** Called when the member begins to stop, which may be a grace period before leave(). */
  onClosing(): void;
  onRemoved(): void;
  /**
   * Resolves with the reason if the other replicas may still count on this one. Rejects with UNAVAILABLE if this is the last
   * replica and it has failed to seal the backup.
   */
  leave(timeoutMs: number): Promise<string | undefined>;
  /** Returns the plan for an ExitNotice, or undefined if the cluster does not depend on this member's departure. */
  planExit(): unknown;
  /** Returns the warning, if any, for a plan that the backup thread has not carried out. */
  describeFailedExit(reason: string): string | undefined;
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
    super(core);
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

  override onExit(reason: string | undefined): void {
    super.onExit(reason);
    this.#listener?.onThreadExit(reason);
  }

  /** Closes a node whose cluster has ended or has removed it, so that discovery can find the next. */
  dismiss(reason: string): void {
    this.dismissal = reason;
    this.#listener?.onDismissed(reason);
    this.close({ leave: false }).catch(() => {}); // Only an earlier close() can fail, and its caller gets the error.
  }

  /** Stops the member if the process exits first. `spareWorker` is used unless the backup has a thread. */
  watchExit(spareWorker: ExitWorker | undefined, addHandler: typeof addExitHandler = addExitHandler): void {
    this.#removeExitHandler = addHandler("members", (exit) => this.#stopAtExit(exit, spareWorker));
  }

  *#stopAtExit(exit: Exit, spareWorker: ExitWorker | undefined): ExitSteps {
    const { port, status, backup, departure } = this;
    const isRunning = !this.#core.lifecycle.isClosing && this.state.kind !== "removed";
    const plan = isRunning && this.#staysMember !== true ? departure?.planExit() : undefined;
    const needsFlush = isRunning && backup !== undefined && status.node.isSealed !== true;
    const worker = plan !== undefined || needsFlush ? (backup?.thread ?? spareWorker) : undefined;
    this.#listener?.onProcessExit();
    this.context.calls.flush();
    // The leases are revoked meanwhile, which a sealed cluster would reject.
    yield;
    yield* stopNode(port, {
      handover: worker && { waitMs: SUCCESSOR_SKEW_MS, stoppingWaitMs: EXIT_STOPPING_WAIT_MS, endsProcess: exit.endsProcess },
      waitUntil: (isDone, timeoutMs) => exit.waitUntil(isDone, timeoutMs),
      *depart() {
        if (worker === undefined) return;
        const channel = worker.beginExit({ plan, deadline: exit.deadline - EXIT_RESERVE_MS });
        const response = typeof channel === "string" ? undefined : yield* exit.receive<string | undefined>(channel);
        const reason = typeof channel === "string" ? channel : "its backup thread did not respond in time";
        if (response !== undefined) exit.warn(response.message);
        else exit.warn(plan === undefined ? describeUnflushedExit(reason) : departure!.describeFailedExit(reason));
      },
      *closeNode() {
        // Closing does nothing for a node that is alone, because its log has every acknowledged write.
        if (status.node.members.members.length > 1 || port.succession?.hasSuccessor === true) yield* stopNodeAtExit(exit, port);
      },
    });
  }

  /** Idempotent. */
  onClosing(leave: boolean | undefined): void {
    if (this.#staysMember === undefined) this.departure?.onClosing();
    this.#staysMember ??= leave === false;
  }

  /** Idempotent. Rejects like Engine.close. */
  close(request: StopRequest = {}): Promise<void> {
    // A node that closed to be reopened has stayed a member.
    if (request.leave === true && this.#closing !== undefined && this.#staysMember === true && this.dismissal === undefined)
      return this.#closing.then(() => Promise.reject(notLeftError("it was not running", false)));
    return (this.#closing ??= this.context.processRef.retainUntil(this.#close(request)));
  }

  #close({ leave, deadline, closeClient }: StopRequest): Promise<void> {
    const { port, departure, backup } = this;
    const { context, lifecycle } = this.#core;
    const { clock } = context;
    deadline ??= new CloseDeadline(clock, context.settings);
    const endsAt = clock.now() + deadline.remainingMs();
    const remainingMs = (): number => Math.max(0, endsAt - clock.now());
    const waitMs = deadline.isTight ? deadline.abortWaitMs : Math.max(0, deadline.start() + SUCCESSOR_SKEW_MS - clock.now());
    const stoppingWaitMs = departure === undefined ? 0 : Math.max(0, deadline.halfwayAt - clock.now()) + deadline.abortWaitMs;
    this.onClosing(leave);
    const steps = stopNode<Promise<unknown>>(port, {
      handover: (departure ?? backup) && { waitMs, stoppingWaitMs, endsProcess: false },
      *waitUntil(isDone, timeoutMs = remainingMs()) {
        for (const until = clock.now() + timeoutMs; !isDone() && clock.now() < until;)
          yield new Promise<void>((resolve) => clock.setTimer(SUCCESSOR_POLL_MS, resolve));
      },
      depart: () => this.#depart(leave, remainingMs),
      *closeNode() {
        yield Promise.all([closeClient?.(remainingMs()), lifecycle.close(remainingMs())]);
        if (departure !== undefined) yield departure.onClosed();
      },
    });
    return awaitSteps(steps);
  }

  /** A replica leaves by default, and then only logs a failure, as it would after a signal. */
  *#depart(requested: boolean | undefined, remainingMs: () => number): StopSteps<Promise<unknown>> {
    const leave = requested ?? this.departure !== undefined;
    const stopMs = Math.min(NODE_STOP_MS_MAX, this.context.settings.closeTimeoutMs / 10);
    this.status.isLeaving = leave;
    let failure: string | undefined;
    if (leave && this.departure !== undefined)
      yield this.departure.leave(Math.max(0, remainingMs() - stopMs)).then((reason) => (failure = reason));
    // A sealed cluster needs no flush: sealing has already flushed the backup, or has timed out.
    if (this.backup !== undefined && this.status.node.isSealed !== true) yield this.#flushBackup(this.backup, remainingMs() / 2);
    if (leave && this.departure === undefined) yield leaveCluster(this.#core, remainingMs() / 2);
    if (requested === true && failure !== undefined) throw notLeftError(failure, true);
  }

  /** Uploads the last writes, and verifies the chain. */
  async #flushBackup(backup: RunningBackup, timeoutMs: number): Promise<void> {
    /**
     * @message closing before the backup is known to have the latest writes
     * The last writes may be only in the data directory, so keep it. See docs/troubleshooting.md#the-backup-was-not-sealed.
     */
    if ((await raceTimer(this.context.clock, timeoutMs, backup.flush())) === undefined)
      this.status.log("warn", "closing before the backup is known to have the latest writes", {});
    backup.stop();
    this.backup = undefined;
  }
}

/** Removes a member without discovery from its cluster. Rejects with UNAVAILABLE unless the removal is known to be committed. */
export async function leaveCluster({ context, status }: ClientCore, timeoutMs: number): Promise<void> {
  status.isLeaving = true;
  try {
    await context.calls.changeMember({ what: "remove", id: status.node.memberId }, timeoutMs).reply;
  } catch (error) {
    // The member often learns of its removal before the call returns.
    if (status.node.state.kind === "removed" || (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "removed"))
      return;
    throw notLeftError(error, EngineError.is(error) && error.mayHaveApplied);
  }
}
