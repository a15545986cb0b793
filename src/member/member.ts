/**
 * The member that runs in this process. It outlasts its nodes, and is the port of its client, which it reconnects to each.
 * member-state.ts has its lifecycle.
 */
import { asEngineError, fromWire, toWire, type EngineError } from "../errors.ts";
import { Cancellation } from "../host/async/cancellation.ts";
import { nextBackoff } from "../host/time/backoff.ts";
import { raceTimer, withUnrefTimers } from "../host/time/clock.ts";
import { nodeStoppedError, removedError } from "../node/call-errors.ts";
import type { FromNode, NodePort, NodeStatus, ToNode } from "../protocol/messages.ts";
import { ClientStreams } from "./client-streams.ts";
import { ReconnectingPort, type EnginePort, type StopRequest } from "./engine-port.ts";
import { REOPEN_BACKOFF_MS_MAX, REOPEN_BACKOFF_MS_MIN, REOPEN_STABLE_MS } from "./limits.ts";
import {
  describeTransientFailure,
  isTransientFailure,
  stepMember,
  type MemberAction,
  type LocalMemberEvent,
  type MemberPhase,
} from "./member-state.ts";
import type { RunningNode } from "./running-node.ts";

export interface MemberOptions {
  /** Opens the next node, with discovery if there is any. `last` is the status of the one before. Rejects like Engine.open. */
  reopen(signal: AbortSignal, last: NodeStatus): Promise<RunningNode>;
  /** If false, a node that has failed stays so, because its data is gone or the process exits on a failure. */
  readonly survivesFailures: boolean;
  /** Called once no node of this member will run again. */
  readonly onEnded?: (() => void) | undefined;
}

export class LocalMember extends ReconnectingPort implements EnginePort {
  readonly canRevokeAtExit: boolean;
  readonly runsNode: true | undefined;
  readonly attach?: NonNullable<NodePort["attach"]>;
  flushClient: (() => void) | undefined;
  readonly #options: MemberOptions;
  readonly #streams = new ClientStreams();
  readonly #stopped = new Cancellation();
  #phase: MemberPhase = "running";
  /** The latest node, which may have closed. */
  #node: RunningNode;
  /** Set while the client has no node, to what it has seen last. */
  #outage: { readonly status: NodeStatus; readonly revision: number } | undefined;
  #onExit: (reason: string | undefined) => void = () => {};
  /** Never rejects. */
  #reopening: Promise<void> | undefined;
  #stopping: Promise<void> | undefined;
  #backoffMs = 0;
  #openedAt = 0;

  constructor(node: RunningNode, options: MemberOptions) {
    super(node.context.clock, node.status.node);
    this.#options = options;
    this.#node = node;
    this.canRevokeAtExit = node.port.canRevokeAtExit === true;
    this.runsNode = node.port.succession && true;
    if (node.port.attach !== undefined) this.attach = () => this.#attach();
    this.#adopt(node);
  }

  /** Undefined while the client has no node. */
  get node(): RunningNode | undefined {
    return this.#outage === undefined ? this.#node : undefined;
  }

  #step(event: LocalMemberEvent): MemberAction {
    const [phase, action] = stepMember(this.#phase, event);
    this.#phase = phase;
    return action;
  }

  onExit(listener: (reason: string | undefined) => void): void {
    this.#onExit = listener;
  }

  post(messages: readonly ToNode[]): void {
    const { node } = this;
    for (const message of messages) this.replayed.observe(message);
    // A watch waits for the next node, unless there will be none.
    const calls = this.failure === undefined ? this.#streams.route(messages, node?.reads) : messages;
    if (node === undefined) for (const call of calls) this.reject(call);
    // The client's "close" comes by itself, and stop() closes the node.
    else if (calls.length > 0 && calls[0]!.kind !== "close") node.port.post(calls);
  }

  /** The node's own close() terminates its thread. */
  async terminate(): Promise<void> {}

  onClosing(leave: boolean | undefined): void {
    this.#node.onClosing(leave);
  }

  /** Idempotent. Rejects like Engine.close. */
  stop(request: StopRequest): Promise<void> {
    if (this.#step("stop") === "stop") this.#stopping = this.#stop(request);
    return this.#stopping!;
  }

  async #stop(request: StopRequest): Promise<void> {
    const timeoutMs = request.deadline?.remainingMs() ?? this.#node.context.settings.closeTimeoutMs;
    this.#stopped.cancel(() => nodeStoppedError(undefined, false));
    try {
      if (this.node !== undefined) return await this.#node.close(request);
      await request.closeClient?.(timeoutMs);
      // An aborted discovery leaves or seals a cluster that it has joined.
      await raceTimer(this.clock, timeoutMs, this.#reopening!);
      await this.#node.close(request);
    } finally {
      if (this.#step("stopped") === "release") this.end();
    }
  }

  protected override end(): void {
    if (!this.hasEnded) this.#options.onEnded?.();
    super.end();
  }

  #attach(): ReturnType<NonNullable<NodePort["attach"]>> {
    if (this.node === undefined) throw this.outageError(false);
    return this.#node.port.attach!();
  }

  #adopt(node: RunningNode): void {
    const isCurrent = (): boolean => node === this.#node;
    this.#node = node;
    this.#openedAt = this.clock.now();
    node.unref();
    this.deliver(
      node.listen({
        onMessage: (message) => (isCurrent() ? this.#onMessage(message) : undefined),
        onThreadExit: (reason) => (isCurrent() ? this.#onThreadExit(reason) : undefined),
        onDismissed: (reason) => this.#onLost(reason),
        onProcessExit: () => this.flushClient?.(),
      }),
    );
    const { calls } = this.replayed;
    if (calls.length > 0) node.port.post(calls);
    // The node may have ended while discovery was finishing.
    if (node.dismissal !== undefined) this.#onLost(node.dismissal);
    else if (node.state.kind === "failed") this.#onFailure(node.state.error);
    else this.#onStatus(node.status.node);
  }

  #onMessage(message: FromNode): void {
    if ("call" in message) return this.respond(message, () => this.#streams.filter(message, this.#node.port));
    // What remains of a lost node does not concern the client.
    if (this.#phase === "reopening") return;
    if (message.kind === "status") return this.#onStatus(message.status);
    // Only an exit closes the node by itself, and the program may go on after that.
    if (message.kind === "closed") this.stop({ leave: false }).catch(() => {});
    this.deliver([message]);
  }

  #onStatus(status: NodeStatus): void {
    if (status.state.kind === "failed") this.#onFailure(fromWire(status.state.error));
    else if (status.state.kind === "removed" && this.#outage !== undefined) this.#onFailure(removedError());
    else if (status.hasCaughtUp === true && this.#step("caughtUp") === "resume") return this.#resume(status);
    if (this.#outage === undefined) this.deliver([{ kind: "status", status }]);
    else if (this.#phase === "catchingUp") this.reportOutage(this.#outage.status, status.peerProblems);
  }

  #onThreadExit(reason: string | undefined): void {
    const { state } = this.#node;
    if (state.kind === "failed" && this.#phase !== "reopening") this.#onFailure(state.error);
    if (this.#outage === undefined) this.#onExit(reason);
    if (this.#phase === "failed") this.end();
  }

  #onFailure(failure: EngineError): void {
    if (this.#options.survivesFailures && isTransientFailure(failure)) return this.#onLost(describeTransientFailure(failure));
    const hasNode = this.#phase === "catchingUp";
    if (this.#step("failed") !== "fail") return;
    this.failure = failure;
    this.#node.status.log("error", "failed to reopen this member", { reason: failure.message }, true);
    this.reportOutage(this.#outage!.status);
    if (!hasNode) this.end();
  }

  #onLost(reason: string): void {
    if (this.#step("lost") !== "reopen") return;
    const { status, reads } = this.#node;
    this.#outage ??= { status: status.node, revision: reads.revision() };
    this.reopenReason = reason;
    this.deliver(this.#streams.detach());
    this.reportOutage(this.#outage.status);
    this.#reopening = this.#reopen(this.#outage.status);
  }

  async #reopen(last: NodeStatus): Promise<void> {
    const wasStable = this.clock.now() - this.#openedAt >= REOPEN_STABLE_MS;
    this.#backoffMs = nextBackoff(wasStable ? 0 : this.#backoffMs, REOPEN_BACKOFF_MS_MIN, REOPEN_BACKOFF_MS_MAX);
    try {
      await this.#node.close({ leave: false });
      this.deliver([{ kind: "disconnected", error: toWire(this.outageError(false)) }]);
      await this.#stopped.sleep(withUnrefTimers(this.clock), this.#backoffMs);
      if (this.#stopped.isCancelled()) return;
      const node = await this.#options.reopen(this.#stopped.signal, last);
      if (this.#step("opened") === "adopt") this.#adopt(node);
      else await node.close({ leave: false });
    } catch (error) {
      const failure = asEngineError(error);
      this.#openedAt = this.clock.now();
      this.#onFailure(failure);
      if (this.#phase === "reopening") this.#node.status.log("error", "failed to reopen; retrying", { reason: failure.message });
    }
  }

  #resume(status: NodeStatus): void {
    const { status: last, revision } = this.#outage!;
    const { port, reads } = this.#node;
    this.#outage = this.reopenReason = undefined;
    const isOtherCluster = last.clusterId !== "" && status.clusterId !== last.clusterId;
    const isRestored = isOtherCluster || (status.caughtUpRevision ?? revision) < revision;
    this.deliver([{ kind: "status", status }]);
    // The client replaces its watches after a restore.
    if (isRestored) this.deliver([{ kind: "restored" }]);
    else port.post(this.#streams.resume(reads.revision()));
  }
}
