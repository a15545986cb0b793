/**
 * Keeps planned stops from ending a cluster whose members may return without their disks (`ifWiped: "replace"`). Only a leader
 * can admit an empty member, so the voters that stay must remain a quorum.
 *
 *   1. A closing member tells all peers that it is stopping, and waits for the leader to release it.
 *   2. If the voters that stay are a quorum, the leader does so, and the member keeps its vote.
 *   3. Otherwise it first demotes all other voters, and marks them as stopped. If it is stopping too, its successor does that.
 *   4. A stopped member, or its replacement, is promoted once it has caught up (member-changes.ts). Until most of the former
 *      voters are back, the leader accepts no writes (lacksVoters), so that none depends on the few disks that stayed.
 *
 * If no voter stays, nobody waits and all keep their votes, so any majority can resume.
 */
import { assert } from "../../../core/assert.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import { tallyVotes } from "../../../core/raft/quorum.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { stopFrame } from "../../frames/member-frames.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import { isConfigurationSettled } from "../voters.ts";
import type { FailureDomains } from "./failure-domains.ts";

/** The leader waits this many heartbeats before it moves votes, in case the rest of the cluster is stopping too. */
const HANDOVER_DELAY_HEARTBEATS = 3;

export class VoteHandover implements PolledComponent {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  readonly #domains: FailureDomains;
  /** The peers whose request the leader has not yet granted. They repeat it with every heartbeat. */
  readonly #waiting = new Set<MemberId>();
  #own: "running" | "waiting" | "released" = "running";
  #announceAt = 0;
  /** While members wait for this leader: the heartbeat round after which voters must respond, and when the votes move. */
  #check: { readonly round: number; readonly handoverAt: number } | undefined;

  constructor(context: NodeContext, liveness: PeerLiveness, domains: FailureDomains) {
    this.#context = context;
    this.#liveness = liveness;
    this.#domains = domains;
  }

  /** Asks to stop, and returns whether this member may. Call it in every iteration until then. */
  requestStop(raft: Raft, now: number): boolean {
    const { options, wake } = this.#context;
    // A replica with discovery gives up its vote by leaving (departures.ts).
    if (!options.replacesLostDisk || options.discovered !== undefined || raft.configuration.featureLevel < 2) return true;
    if (this.#own === "running") {
      this.#own = "waiting";
      this.#announce(raft, now);
      wake();
    }
    return this.#own === "released" || !this.#canHandOver(raft, now);
  }

  /** That takes a quorum, and a member that stays and has a vote or is about to get it back. */
  #canHandOver({ id: self, voters, configuration: { members, learners } }: Raft, now: number): boolean {
    const stays = (id: MemberId): boolean =>
      this.#liveness.isConnected(id) && !this.#liveness.isStopping(id, now) && this.#domains.placementOf(id)?.isStopping !== true;
    return (
      tallyVotes(voters, (id) => id === self || this.#liveness.isConnected(id)) === "won" &&
      members.some(({ id, isStopped }) => id !== self && (isStopped === true || !learners.includes(id)) && stays(id))
    );
  }

  onFrame(from: MemberId, frame: Uint8Array, now: number): void {
    const step = stopFrame.decode(frame)?.step;
    if (step === "release" && this.#own === "waiting") this.#own = "released";
    if (step !== "request") return;
    this.#liveness.onStopping(from, now);
    this.#waiting.add(from);
  }

  isIdle(): boolean {
    return this.#own !== "waiting" && this.#waiting.size === 0;
  }

  deadline(): number {
    return this.#own === "waiting" ? this.#announceAt : Number.POSITIVE_INFINITY;
  }

  poll(raft: Raft, now: number): void {
    if (this.#own === "waiting" && now >= this.#announceAt) this.#announce(raft, now);
    for (const id of this.#waiting) if (!this.#liveness.isStopping(id, now)) this.#waiting.delete(id);
    if (raft.ready && isConfigurationSettled(raft)) this.#decide(raft, now);
    if (raft.role !== "leader" || this.isIdle()) this.#check = undefined;
  }

  #announce({ id: self, configuration }: Raft, now: number): void {
    const { options, send } = this.#context;
    this.#announceAt = now + options.heartbeatMs;
    for (const { id } of configuration.members) if (id !== self) send(id, "urgent", stopFrame.encode({ step: "request" }));
  }

  #decide(raft: Raft, now: number): void {
    assert(raft.role === "leader", "only the leader releases a member");
    const { options, send } = this.#context;
    const liveness = this.#liveness;
    const { incoming } = raft.configuration;
    const { round, handoverAt } = (this.#check ??= {
      round: raft.round,
      handoverAt: now + HANDOVER_DELAY_HEARTBEATS * options.heartbeatMs,
    });
    // Only a new response shows that a voter stays. It may have crashed, or have stopped before its announcement arrived.
    const responding = incoming.filter((id) => raft.hasRespondedAfter(id, round) && liveness.isResponding(raft, id));
    const staying = responding.filter((id) => (id === raft.id ? this.#own === "running" : !liveness.isStopping(id, now)));
    const keepsQuorum = 2 * staying.length > incoming.length;
    for (const id of this.#waiting) {
      if (!keepsQuorum && incoming.includes(id)) continue;
      this.#waiting.delete(id);
      send(id, "urgent", stopFrame.encode({ step: "release" }));
    }
    if (keepsQuorum && this.#own === "waiting") this.#own = "released";
    if (this.isIdle() || now < handoverAt || staying.length === 0 || 2 * responding.length <= incoming.length) return;
    if (staying.includes(raft.id)) this.#demoteOthers(raft, staying);
    else raft.transferLeadership(staying[0]);
  }

  #demoteOthers(raft: Raft, voters: readonly MemberId[]): void {
    const { incoming, learners, members } = raft.configuration;
    assert(voters.includes(raft.id), "the leader that moves the votes stays");
    const stopped = members.filter(({ id }) => incoming.includes(id) && !voters.includes(id));
    const rejection = raft.proposeConfiguration({
      voters,
      learners: [...learners, ...stopped.map(({ id }) => id)],
      members: members.map((member) => (stopped.includes(member) ? { ...member, promotable: true, isStopped: true } : member)),
    });
    if (rejection !== undefined) return;
    /**
     * @message taking over the votes of stopped members
     * Most voters are stopping, and may return without their disks. Keep this member and its data directory until they are back.
     * See docs/cluster.md#stop-several-members.
     */
    const message = "taking over the votes of stopped members; writes wait until most voters are back";
    this.#context.log("warn", message, { stopped: stopped.map(({ name }) => name).join(", ") });
  }
}
