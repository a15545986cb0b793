/**
 * Decides how much of the node an iteration runs. Between two wakeups, a component's code and data leave the CPU's caches, so
 * even a check that finds nothing is slow.
 *
 * - The components that manage membership run behind this one. It skips them if the cluster is steady, the input is only
 *   reads, writes and replication, and none of their deadlines has passed.
 * - If the input is only point reads and their heartbeats, and no deadline at all has passed, the iteration is *read-only*. The
 *   node then runs only the components that serve reads.
 *
 * Skipped components notice other changes, such as a peer's progress, at the next heartbeat.
 */
import type { Configuration, MemberId } from "../core/raft/configuration.ts";
import type { Message } from "../core/raft/message.ts";
import type { Raft } from "../core/raft/raft.ts";
import type { ToNode } from "../protocol/messages.ts";
import { earliestDeadline, isPolled, type NodeComponent, type PolledComponent } from "./context/node-component.ts";
import type { NodeContext } from "./context/node-context.ts";
import { FRAME_FORWARD, FRAME_FORWARD_ACK } from "./frames/peer-frames.ts";
import { FRAME_READ_LEASE } from "./frames/read-lease-frames.ts";
import { isConfigurationSettled } from "./membership/voters.ts";

const ROUTINE_CALLS: ReadonlySet<ToNode["kind"]> = new Set([
  "write",
  "readTxn",
  "range",
  "lookup",
  "watchCredit",
  "consumed",
  "publish",
  "receive",
] as const);
const READ_MESSAGES: ReadonlySet<Message["kind"]> = new Set([
  "Heartbeat",
  "HeartbeatReply",
  "ReadIndex",
  "ReadIndexReply",
] as const);

export class Housekeeping implements PolledComponent {
  readonly #context: NodeContext;
  readonly #components: readonly PolledComponent[];
  /** The cluster when the components last ran, if it was steady. */
  #steady: { readonly term: number; readonly leader: MemberId; readonly configuration: Configuration } | undefined;
  /** When the components must run even if nothing has changed. */
  #dueAt = 0;
  /** The components' earliest deadline. It is cleared when they run, and computed again on demand. */
  #deadline: number | undefined;
  #readOnlyUntil = 0;

  constructor(context: NodeContext, components: readonly NodeComponent[]) {
    this.#context = context;
    this.#components = components.filter(isPolled);
  }

  /** Makes the components run at the next opportunity. */
  expedite(): void {
    this.#steady = undefined;
    this.#deadline = undefined;
    this.endReadOnly();
  }

  /** Makes the current or next iteration run the components that do not serve reads too. */
  endReadOnly(): void {
    this.#readOnlyUntil = 0;
  }

  /** Called after an iteration that has left nothing to do before `deadline`. */
  allowReadOnly(deadline: number): void {
    this.#readOnlyUntil = Math.min(deadline, this.#dueAt);
  }

  isReadOnly(raft: Raft, now: number): boolean {
    return now < this.#readOnlyUntil && raft.commitIndex === this.#context.state.appliedIndex && this.#isUnchanged(raft);
  }

  onCall(kind: ToNode["kind"]): void {
    if (kind === "read") return;
    if (ROUTINE_CALLS.has(kind)) this.endReadOnly();
    else this.expedite();
  }

  onRaftMessage(kind: Message["kind"]): void {
    if (!READ_MESSAGES.has(kind)) this.endReadOnly();
  }

  /** Called for each frame that is not a Raft message. */
  onFrame(type: number): void {
    if (type === FRAME_FORWARD || type === FRAME_FORWARD_ACK || type === FRAME_READ_LEASE) this.endReadOnly();
    else this.expedite();
  }

  isIdle(): boolean {
    return false;
  }

  poll(raft: Raft, now: number): void {
    if (now < this.#dueAt && now < (this.#deadline ?? 0) && this.#isUnchanged(raft)) return;
    const { term, leader, configuration } = raft;
    this.#steady = leader !== undefined && this.#isSteady(raft) ? { term, leader, configuration } : undefined;
    this.#dueAt = now + this.#context.options.heartbeatMs / 2;
    this.#deadline = undefined;
    for (const component of this.#components) {
      // A component may have stopped the node.
      if (this.#context.raft === undefined) return;
      if (!component.isIdle(raft)) component.poll(raft, now);
    }
  }

  deadline(raft: Raft, now: number): number {
    if (!this.#isUnchanged(raft)) this.expedite();
    return (this.#deadline ??= earliestDeadline(this.#components, raft, now));
  }

  #isUnchanged({ term, leader, configuration }: Raft): boolean {
    const steady = this.#steady;
    return steady?.term === term && steady.leader === leader && steady.configuration === configuration;
  }

  /** A cluster with a learner or a pending membership change is not steady, because any message may allow the next step. */
  #isSteady(raft: Raft): boolean {
    const { phase, state } = this.#context;
    const isSettled = isConfigurationSettled(raft) && state.appliedIndex >= raft.configurationIndex;
    const hasCommittedInTerm = raft.termAt(raft.commitIndex) === raft.term;
    return phase === "open" && isSettled && hasCommittedInTerm && raft.hasCaughtUp && raft.configuration.learners.length === 0;
  }
}
