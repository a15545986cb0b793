/**
 * Times how long each peer takes to acknowledge what the leader has persisted. A peer with a slow disk or network still responds
 * to heartbeats, so nothing else shows that it holds up the writes. The time counts from the leader's own sync, so disks that are
 * equally slow do not count.
 *
 * It times heartbeats too. A read is abandoned after an election timeout, so a longer round trip would fail all of them.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import { ENTRY_HEADER_BYTES } from "../../../core/raft/entry.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PeerLiveness } from "./peer-liveness.ts";

export class AckTimer implements PolledComponent {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  /** The entry that is being timed for each peer. */
  readonly #timed = new Map<MemberId, { readonly index: number; readonly since: number }>();
  readonly #rounds = new Map<MemberId, { readonly round: number; readonly since: number }>();
  #term = 0;
  #polledAt = 0;
  #probeAt = 0;

  constructor(context: NodeContext, liveness: PeerLiveness) {
    this.#context = context;
    this.#liveness = liveness;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" || this.#context.options.discovered === undefined;
  }

  /** Needs no deadline, because each heartbeat causes an iteration. */
  poll(raft: Raft, now: number): void {
    const { electionTimeoutMs } = this.#context.options;
    // After a pause of this process, the acknowledgments may still be waiting to be read.
    if (raft.term !== this.#term || now > this.#polledAt + electionTimeoutMs) {
      this.#timed.clear();
      this.#rounds.clear();
    }
    // What this member measured in an earlier term no longer counts.
    if (raft.term !== this.#term) for (const { id } of raft.progress()) this.#liveness.onRoundTrip(id, 0, now);
    this.#term = raft.term;
    this.#polledAt = now;
    this.#timeRounds(raft, now);
    this.#timeEntries(raft, now);
  }

  #timeRounds(raft: Raft, now: number): void {
    for (const [id, { round, since }] of this.#rounds) {
      const hasResponded = raft.hasRespondedAfter(id, round);
      if (hasResponded) this.#liveness.onRoundTrip(id, now - since, now);
      if (hasResponded || raft.progressOf(id) === undefined) this.#rounds.delete(id);
    }
    for (const { id } of raft.configuration.members)
      if (id !== raft.id && !this.#rounds.has(id)) this.#rounds.set(id, { round: raft.round, since: now });
  }

  #timeEntries(raft: Raft, now: number): void {
    const { electionTimeoutMs } = this.#context.options;
    for (const [id, { index }] of this.#timed) if ((raft.progressOf(id)?.matchIndex ?? index) >= index) this.#timed.delete(id);
    for (const { id, matchIndex } of raft.progress()) {
      const timed = this.#timed.get(id);
      this.#liveness.onAckPending(id, now - (timed?.since ?? now), now);
      if (timed !== undefined) continue;
      if (matchIndex < raft.persistedIndex) this.#timed.set(id, { index: raft.persistedIndex, since: now });
      else if (now >= this.#probeAt && this.#liveness.isOnTrial(id, now)) {
        // In an idle cluster, a slow peer would seem to keep up.
        this.#probeAt = now + electionTimeoutMs;
        raft.propose(new Uint8Array(ENTRY_HEADER_BYTES), "empty");
      }
    }
  }
}
