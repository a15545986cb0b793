/**
 * Spreads the voters over availability zones. Each member reports its zone to the leader, which swaps a
 * voter with a learner whose zone has at least two voters fewer. Every swap makes the spread more even, so
 * the swaps end. Members that declare no zone are left alone.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import { decodeZone, encodeZone } from "../frames/member-frames.ts";
import { isMemberActive, isPromotable } from "./member-activity.ts";
import { isConfigurationSettled } from "./member-changes.ts";
import type { PeerLiveness } from "./peer-liveness.ts";
import type { Probation } from "./probation.ts";

/** One per node. */
export class ZoneBalancer implements PolledComponent {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  readonly #probation: Probation;
  /** The zones that have been reported to this member. */
  readonly #zones = new Map<MemberId, string>();
  #dueAt = 0;

  constructor(context: NodeContext, liveness: PeerLiveness, probation: Probation) {
    this.#context = context;
    this.#liveness = liveness;
    this.#probation = probation;
  }

  onZone(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const zone = decodeZone(frame);
    if (zone !== undefined && raft.progressOf(from) !== undefined) this.#zones.set(from, zone);
  }

  isIdle(raft: Raft): boolean {
    return raft.leader === undefined || (this.#context.options.zone === undefined && this.#zones.size === 0);
  }

  deadline(): number {
    return this.#dueAt;
  }

  poll(raft: Raft, now: number): void {
    if (now < this.#dueAt) return;
    const { options, send, phase } = this.#context;
    this.#dueAt = now + options.electionTimeoutMs;
    for (const id of this.#zones.keys()) if (raft.progressOf(id) === undefined) this.#zones.delete(id);
    if (raft.role !== "leader") {
      if (options.zone !== undefined) send(raft.leader!, "urgent", encodeZone(options.zone));
    } else if (phase === "open" && raft.ready && isConfigurationSettled(raft)) this.#balance(raft, now);
  }

  #balance(raft: Raft, now: number): void {
    const { incoming, learners, members } = raft.configuration;
    // A cluster that has lost a voter is the autopilot's concern.
    if (!incoming.every((id) => isMemberActive(raft, id))) return;
    const zoneOf = (id: MemberId): string | undefined => (id === raft.id ? this.#context.options.zone : this.#zones.get(id));
    const votersWith = (id: MemberId): number => incoming.filter((voter) => zoneOf(voter) === zoneOf(id)).length;
    const leastCrowdedFirst = (ids: readonly MemberId[]): readonly MemberId[] =>
      ids.filter((id) => zoneOf(id) !== undefined).sort((a, b) => votersWith(a) - votersWith(b));
    const demoted = leastCrowdedFirst(incoming.filter((id) => id !== raft.id)).at(-1);
    const [promoted] = leastCrowdedFirst(
      members
        .filter(({ id, promotable }) => promotable && learners.includes(id) && isPromotable(raft, id, this.#liveness, now))
        .flatMap(({ id }) => (this.#probation.remainingMs(id, now) > 0 ? [] : [id])),
    );
    if (demoted === undefined || promoted === undefined || votersWith(demoted) - votersWith(promoted) < 2) return;
    const rejection = raft.proposeConfiguration({
      voters: incoming.map((id) => (id === demoted ? promoted : id)),
      learners: learners.map((id) => (id === promoted ? demoted : id)),
      members: members.map((member) =>
        member.id === demoted || member.id === promoted ? { ...member, promotable: member.id === demoted } : member,
      ),
    });
    if (rejection !== undefined) return;
    const fields = { from: zoneOf(demoted)!, to: zoneOf(promoted)! };
    this.#context.log("info", "moving a vote to a zone that has fewer voters", fields);
  }
}
