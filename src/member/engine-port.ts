/** The port behind an engine, and what it does while it has no node, whichever process runs the member. */
import type { CloseDeadline } from "../client/close-deadline.ts";
import { EngineError, toWire } from "../errors.ts";
import { TIMER_MS_MAX, type Clock, type Timer } from "../host/time/clock.ts";
import { nodeStoppedError } from "../node/call-errors.ts";
import { getResponseId, ReplayedCalls } from "../protocol/call-table.ts";
import type { FromNode, NodePort, NodeStatus, ToNode } from "../protocol/messages.ts";

export interface StopRequest {
  /** As in EngineCloseOptions. */
  readonly leave?: boolean | undefined;
  /** By default, all of `closeTimeoutMs` remains. */
  readonly deadline?: CloseDeadline;
  /** Called once the client's calls can no longer be served. Never rejects. */
  readonly closeClient?: (timeoutMs: number) => Promise<void>;
}

/** A port without these leads straight to one node, as on a server's thread and in the test cluster. */
export interface EnginePort extends NodePort {
  /** Undefined unless the directory is shared. */
  readonly runsNode?: boolean | undefined;
  /** Set by the engine. Posts the calls of this tick, before an exit closes the node. */
  flushClient?: (() => void) | undefined;
  /** Called when the engine begins to close. Its background work may then take the whole grace period. */
  onClosing?(leave: boolean | undefined): void;
  /** Closes the client, and the member if it runs in this process. Rejects like Engine.close. */
  stop?(request: Required<StopRequest>): Promise<void>;
}

export abstract class ReconnectingPort {
  protected readonly clock: Clock;
  protected readonly replayed: ReplayedCalls = new ReplayedCalls();
  /** Set from the loss of a node until the next one serves. */
  protected reopenReason: string | undefined;
  /** Why there will be no next one. Only a person can help then. */
  protected failure: EngineError | undefined;
  protected hasEnded = false;
  /** The messages for a client that does not listen yet. */
  readonly #backlog: FromNode[] = [];
  protected deliver = (messages: readonly FromNode[]): void => void this.#backlog.push(...messages);
  /** Keeps the process alive, which no thread or socket can do between two nodes. */
  #timer: Timer | undefined;

  constructor(clock: Clock, status: NodeStatus) {
    this.clock = clock;
    this.deliver([{ kind: "opened", status, shared: undefined }]);
    this.ref();
  }

  onMessages(receive: (messages: readonly FromNode[]) => void): void {
    this.deliver = receive;
    receive(this.#backlog.splice(0));
  }

  ref(): void {
    this.unref();
    if (!this.hasEnded) this.#timer = this.clock.setTimer(TIMER_MS_MAX, () => this.ref());
  }

  unref(): void {
    this.#timer?.cancel();
  }

  protected end(): void {
    this.hasEnded = true;
    this.unref();
  }

  /** The phase is not "locking", which stands for a takeover and leaves the process ready. */
  protected reportOutage(last: NodeStatus, peerProblems: readonly string[] = []): void {
    const { failure, reopenReason } = this;
    const state: NodeStatus["state"] =
      failure === undefined ? { kind: "starting", phase: "replaying", progress: 0 } : { kind: "failed", error: toWire(failure) };
    const status = { ...last, state, reopenReason, role: "follower", leader: undefined, ready: false, peerProblems } as const;
    this.deliver([{ kind: "status", status }]);
  }

  protected outageError(mayHaveApplied: boolean): EngineError {
    if (this.failure !== undefined) return nodeStoppedError(this.failure, mayHaveApplied);
    /**
     * @message this member is reopening, because
     * The node has failed or its cluster has ended, and another is being opened
     * (docs/lifecycle.md#when-the-member-fails). Retry the call. If this lasts, the message names the cause, such
     * as a disk that still fails.
     */
    const message = `this member is reopening, because ${this.reopenReason ?? "its node was lost"}`;
    return new EngineError("UNAVAILABLE", message, { reason: "starting" }, { mayHaveApplied });
  }

  /** `filter` returns undefined for a response that the client must not see. */
  protected respond(response: FromNode, filter: () => FromNode | undefined = () => response): void {
    const isStopped = isNodeStopped(response);
    const forward = (): void => {
      const message = filter();
      if (isStopped && message?.kind === "failed" && (this.failure ?? this.reopenReason) !== undefined)
        this.deliver([{ ...message, error: toWire(this.outageError(message.error.mayHaveApplied)) }]);
      else if (message !== undefined) this.deliver([message]);
    };
    // A node rejects its pending calls just before it reports its failure, which decides what the callers are told.
    if (isStopped) void Promise.resolve().then(forward);
    else forward();
  }

  protected reject(message: ToNode): void {
    const call = getResponseId(message);
    this.clock.defer(() => {
      if (message.kind === "close") this.deliver([{ kind: "closed" }]);
      else if (message.kind === "keepAlive") this.deliver([{ kind: "lost", call: message.call }]);
      else if (call !== undefined) this.deliver([{ kind: "failed", call, error: toWire(this.outageError(false)) }]);
    });
  }
}

/** Returns whether a call has failed only because its node has stopped. */
function isNodeStopped(response: FromNode): boolean {
  if (response.kind !== "failed") return false;
  const { code, details } = response.error;
  const { reason } = details as { readonly reason?: unknown };
  return code === "CLOSED" || (code === "UNAVAILABLE" && (reason === "failed" || reason === "removed"));
}
