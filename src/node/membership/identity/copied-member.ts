/**
 * Brings a member whose directory is a copy back into its cluster (core/raft/amnesia.ts). It cannot tell a restore from a move,
 * so it waits for one of these:
 *
 *   * All other voters have reported their terms and logs. Whatever it has promised, it promised to one of them. This also works
 *     if they are all copies, as after a move to new disks. A sole voter asks its learners, which may be voters by now.
 *   * A leader has stayed in office without this member's replies, so a quorum of the others follows it. Members of 1.0.0-rc.5
 *     do not report, so only this works beside them.
 *
 * The directory counts as a copy until the member has caught up with what it has learned, also after another restart.
 */
import { isUpToDate, type PromiseBound } from "../../../core/raft/amnesia.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Heartbeat } from "../../../core/raft/message.ts";
import { isSoleVoter, voters } from "../../../core/raft/quorum.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { logPositionFrame, logPositionRequestFrame } from "../../frames/member-frames.ts";

/** Members that start together need a moment to connect, which is not worth a warning. */
const WAIT_WARNING_MS = 5_000;
/** A leader without a quorum steps down within two election timeouts. */
const LEADER_PROOF_TIMEOUTS = 3;

export class CopiedMember implements PolledComponent {
  readonly #context: NodeContext;
  readonly #responses = new Map<MemberId, PromiseBound>();
  #phase: "asking" | "catchingUp" | "done";
  /** The highest term in which a leader was heard, and since when. */
  #leadership = { term: 0, since: 0 };
  /** What a leader with a quorum has committed. */
  #leaderPosition: PromiseBound | undefined;
  #dueAt = 0;
  #warnAt: number;

  constructor(context: NodeContext, { isCopy }: { readonly isCopy: boolean }) {
    this.#context = context;
    this.#phase = isCopy ? "asking" : "done";
    this.#warnAt = context.environment.clock.now() + WAIT_WARNING_MS;
  }

  onRequest(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const request = logPositionRequestFrame.decode(frame);
    if (request !== undefined) this.#context.send(from, "urgent", logPositionFrame.encode({ ...request, ...positionOf(raft) }));
  }

  onResponse(from: MemberId, frame: Uint8Array): void {
    const response = logPositionFrame.decode(frame);
    if (this.#phase === "asking" && response?.bootId === this.#context.bootId) this.#responses.set(from, response);
  }

  onHeartbeat({ term, leaderCommitIndex }: Heartbeat, now: number): void {
    if (this.#phase !== "asking") return;
    if (term > this.#leadership.term) this.#leadership = { term, since: now };
    const provenAt = this.#leadership.since + LEADER_PROOF_TIMEOUTS * this.#context.options.electionTimeoutMs;
    if (term === this.#leadership.term && now >= provenAt)
      this.#leaderPosition = { term, lastTerm: term, lastIndex: leaderCommitIndex };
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
    if (this.#phase === "catchingUp" && raft.hasRegainedPromises) return this.#finish();
    if (now >= this.#warnAt && raft.leader === undefined) this.#warn(raft);
  }

  #pollPeers(raft: Raft, now: number): void {
    const missing = this.#listMissing(raft);
    if (missing.length > 0 && this.#leaderPosition === undefined) {
      const request = logPositionRequestFrame.encode({ bootId: this.#context.bootId });
      if (now >= this.#dueAt) for (const peer of missing) this.#context.send(peer, "urgent", request);
      return;
    }
    const positions = [positionOf(raft), ...(this.#leaderPosition ? [this.#leaderPosition] : this.#responses.values())];
    const newest = positions.reduce((best, position) => (isUpToDate(best, position) ? best : position));
    raft.limitPromises({ ...newest, term: Math.max(...positions.map(({ term }) => term)) });
    this.#phase = "catchingUp";
    this.#warnAt = now + WAIT_WARNING_MS;
    this.#context.wake();
  }

  #listMissing({ id: self, configuration }: Raft): readonly MemberId[] {
    const started = configuration.members.flatMap(({ id, incarnation }) => (incarnation === "" ? [] : [id]));
    const asked = isSoleVoter(configuration, self) ? started : [...voters(configuration)];
    return asked.filter((id) => id !== self && !this.#responses.has(id));
  }

  #finish(): void {
    this.#phase = "done";
    this.#context.log("info", "this member's copied data directory is up to date, and it votes again", {});
    this.#context.storage.recordOrigin?.().catch(() => {}); // Storage reports its own failures.
  }

  #warn(raft: Raft): void {
    this.#warnAt = Number.POSITIVE_INFINITY;
    const ahead = [...this.#responses].flatMap(([id, position]) => (isUpToDate(positionOf(raft), position) ? [] : [id]));
    const awaited = this.#phase === "asking" ? this.#listMissing(raft) : ahead;
    const waitingFor = raft.configuration.members.flatMap(({ id, name }) => (awaited.includes(id) ? [name] : [])).join(", ");
    /**
     * @message this data directory was copied or restored, and may lack writes
     * The member does not vote until it has heard from a leader or from all other voters, and has caught up. Start the members
     * that it names, and upgrade any that run 1.0.0-rc.5. If one is gone for good or is a learner with later writes, and the
     * others have no quorum, run `d-engine recover` on the newest directory.
     */
    const problem = "this data directory was copied or restored, and may lack writes";
    const message = `${problem}; it does not vote until it has caught up with ${waitingFor || "a leader"}`;
    this.#context.post({ kind: "log", level: "warn", message, fields: { waitingFor }, isUrgent: true });
  }
}

function positionOf(raft: Raft): PromiseBound {
  const { term, lastIndex } = raft;
  return { term, lastIndex, lastTerm: raft.termAt(lastIndex)! };
}
