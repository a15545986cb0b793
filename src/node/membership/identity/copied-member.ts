/**
 * Brings a member whose directory is a copy back into its cluster (core/raft/amnesia.ts). It cannot tell a restore from a move,
 * so it asks its peers for their terms and logs, and waits for one of these:
 *
 *   * All other voters have responded. Whatever it has promised, it promised to one of them. This also works if they are all
 *     copies, as after a move to new disks.
 *   * A leader has responded that holds its lease. That leader has every committed entry, and no later one exists.
 *
 * The directory counts as a copy until the member has caught up with the responses, also after another restart.
 */
import { isUpToDate, type PromiseBound } from "../../../core/raft/amnesia.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import { voters } from "../../../core/raft/quorum.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { logPositionFrame, logPositionRequestFrame } from "../../frames/member-frames.ts";

/** Members that start together need a moment to connect, which is not worth a warning. */
const WAIT_WARNING_MS = 5_000;

export class CopiedMember implements PolledComponent {
  readonly #context: NodeContext;
  readonly #isOlder: (peer: MemberId) => boolean;
  readonly #responses = new Map<MemberId, PromiseBound>();
  #phase: "asking" | "catchingUp" | "done";
  #hasLeaderResponded = false;
  #dueAt = 0;
  #warnAt: number;

  /** `isOlder` returns whether a peer runs a release that cannot respond. */
  constructor(
    context: NodeContext,
    { isCopy, isOlder }: { readonly isCopy: boolean; readonly isOlder: (peer: MemberId) => boolean },
  ) {
    this.#context = context;
    this.#isOlder = isOlder;
    this.#phase = isCopy ? "asking" : "done";
    this.#warnAt = context.environment.clock.now() + WAIT_WARNING_MS;
  }

  onRequest(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const request = logPositionRequestFrame.decode(frame);
    if (request === undefined) return;
    const response = { ...request, ...positionOf(raft), hasLease: now < raft.leaseUntil() };
    this.#context.send(from, "urgent", logPositionFrame.encode(response));
  }

  onResponse(from: MemberId, frame: Uint8Array): void {
    const response = logPositionFrame.decode(frame);
    if (this.#phase !== "asking" || response?.bootId !== this.#context.bootId) return;
    this.#responses.set(from, response);
    this.#hasLeaderResponded ||= response.hasLease;
  }

  /** Asks a leader that this member's log may not list, or that had no lease when it last responded. */
  onHeartbeat(peer: MemberId): void {
    if (this.#phase === "asking") this.#ask(peer);
  }

  isIdle(): boolean {
    return this.#phase === "done";
  }

  deadline(): number {
    return this.#dueAt;
  }

  poll(raft: Raft, now: number): void {
    if (this.#phase === "asking") this.#pollPeers(raft, now);
    if (now >= this.#dueAt) this.#dueAt = now + this.#context.options.heartbeatMs;
    if (this.#phase !== "catchingUp" || !raft.hasRegainedPromises) return;
    this.#phase = "done";
    this.#context.log("info", "this member's copied data directory is up to date, and it votes again", {});
    this.#context.storage.recordOrigin?.().catch(() => {}); // Storage reports its own failures.
  }

  #pollPeers(raft: Raft, now: number): void {
    const missing = [...voters(raft.configuration)].filter(
      (id) => id !== raft.id && !this.#responses.has(id) && !this.#isOlder(id),
    );
    if (missing.length === 0 || this.#hasLeaderResponded) {
      const positions = [positionOf(raft), ...this.#responses.values()];
      const newest = positions.reduce((best, position) => (isUpToDate(best, position) ? best : position));
      raft.limitPromises({ ...newest, term: Math.max(...positions.map(({ term }) => term)) });
      this.#phase = "catchingUp";
      return this.#context.wake();
    }
    if (now >= this.#dueAt) for (const peer of missing) this.#ask(peer);
    if (now < this.#warnAt) return;
    this.#warnAt = Number.POSITIVE_INFINITY;
    const waitingFor = raft.configuration.members.flatMap(({ id, name }) => (missing.includes(id) ? [name] : [])).join(", ");
    /**
     * @message this data directory was copied or restored, and may lack writes
     * The member does not vote until it has heard from a leader, or from all other voters. Start the members in `waitingFor`. If
     * one of them is gone for good, and the others have no quorum, run `d-engine recover` on the newest directory.
     */
    const message = "this data directory was copied or restored, and may lack writes; it does not vote until it hears from";
    this.#context.post({
      kind: "log",
      level: "warn",
      message: `${message} ${waitingFor}`,
      fields: { waitingFor },
      isUrgent: true,
    });
  }

  #ask(peer: MemberId): void {
    this.#context.send(peer, "urgent", logPositionRequestFrame.encode({ bootId: this.#context.bootId }));
  }
}

function positionOf(raft: Raft): PromiseBound {
  const { term, lastIndex } = raft;
  return { term, lastIndex, lastTerm: raft.termAt(lastIndex)! };
}
