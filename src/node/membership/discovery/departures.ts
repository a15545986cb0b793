/**
 * The leader's handling of members that are about to stop. Each request is repeated until it is fulfilled, and each call takes at
 * most one step toward that.
 */
import { assert } from "../../../core/assert.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { LedgerLink } from "./ledger-link.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import { hasCaughtUp, isConfigurationSettled, promotableLearners } from "../voters.ts";
import { MEMBER_REJECTIONS, type MemberRejection } from "../../../protocol/member-rejections.ts";

/** A leaving voter repeats its request with every heartbeat. A leaving leader waits until none has for this many. */
const LEAVE_TRANSFER_HEARTBEATS = 3;
/** The last voter waits this many election timeouts for learners to catch up or leave, but at most a third of its deadline. */
const SEAL_DELAY_ELECTION_TIMEOUTS = 3;
/** A leaving leader waits this long for its uploader, which polls every second, but at most a third of its deadline. */
const LEAVE_UPLOAD_WAIT_MS = 3_000;

export class Departures {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  readonly #ledger: LedgerLink;
  readonly #isBackupLagging: () => boolean;
  /** The last term in which this member wanted to leave as the leader. */
  #ownTerm: number | undefined;
  /** The earliest time at which it may transfer the leadership. */
  #transferAt = 0;
  /** When it stops waiting for learners, and seals. */
  #sealAt: number | undefined;
  #uploadWaitEndsAt: number | undefined;

  constructor(context: NodeContext, liveness: PeerLiveness, ledger: LedgerLink, isBackupLagging: () => boolean) {
    this.#isBackupLagging = isBackupLagging;
    this.#context = context;
    this.#ledger = ledger;
    this.#liveness = liveness;
  }

  /** Returns the reason if the member cannot leave, or undefined. `deadline` is the request's. */
  propose(
    raft: Raft,
    { id, seals }: { readonly id: MemberId; readonly seals: boolean },
    deadline: number,
  ): MemberRejection | undefined {
    assert(raft.role === "leader" && isConfigurationSettled(raft), "the leader lets one member leave at a time");
    if (id === raft.id) return this.#stepDown(raft, { seals, deadline });
    const isVoter = raft.configuration.incoming.includes(id);
    if (isVoter) this.#postponeTransfer();
    const remaining = raft.configuration.incoming.filter((voter) => voter !== id);
    const reachable = remaining.filter((voter) => this.#liveness.isActive(raft, voter));
    const voters = 2 * reachable.length > remaining.length ? remaining : reachable;
    // A learner's departure must not give one of two releases a majority.
    const needsSuccessor = isVoter && (voters.length % 2 === 0 || (voters.length === 1 && this.#ledger.canBreakTies));
    const successor = needsSuccessor
      ? promotableLearners(raft).find((each) => each !== id && hasCaughtUp(raft, each))
      : undefined;
    this.#setVoters(raft, successor === undefined ? voters : [...voters, successor], id);
    return undefined;
  }

  #stepDown(
    raft: Raft,
    { seals, deadline }: { readonly seals: boolean; readonly deadline: number },
  ): MemberRejection | undefined {
    const { environment, options } = this.#context;
    const now = environment.clock.now();
    if (this.#ownTerm !== undefined && this.#ownTerm !== raft.term) this.#postponeTransfer();
    this.#ownTerm = raft.term;
    if (raft.configuration.incoming.length > 1) {
      this.#sealAt = undefined;
      // A successor that has just joined with a snapshot would leave a gap in the backup.
      this.#uploadWaitEndsAt ??= now + Math.min(LEAVE_UPLOAD_WAIT_MS, (deadline - now) / 3);
      if (now < this.#uploadWaitEndsAt && this.#isBackupLagging()) return undefined;
      if (now >= this.#transferAt) raft.transferLeadership(undefined);
      return undefined;
    }
    const alive = promotableLearners(raft).filter((id) => this.#liveness.isActive(raft, id));
    const successor = alive.find((id) => hasCaughtUp(raft, id));
    if (successor !== undefined) {
      this.#setVoters(raft, [raft.id, successor], undefined);
      return undefined;
    }
    this.#sealAt ??= now + Math.min(SEAL_DELAY_ELECTION_TIMEOUTS * options.electionTimeoutMs, (deadline - now) / 3);
    // A learner that is leaving too waits for this leader's confirmation. One that only dials never had a vote, and does not.
    const learners = raft.configuration.members.filter(({ id, peerAddress }) => id !== raft.id && peerAddress !== "");
    if (now < this.#sealAt && learners.some(({ id }) => this.#liveness.isActive(raft, id))) return undefined;
    if (!seals && alive.length > 0) return undefined;
    if (!seals) return MEMBER_REJECTIONS.onlyVoter(raft.id);
    assert(raft.configuration.incoming.length === 1, "only the last voter seals a cluster");
    raft.proposeSeal();
    return undefined;
  }

  /** Other voters leave first. Otherwise members that leave together would pass the leadership around forever. */
  #postponeTransfer(): void {
    const { environment, options } = this.#context;
    this.#transferAt = environment.clock.now() + LEAVE_TRANSFER_HEARTBEATS * options.heartbeatMs;
  }

  /** All other members become or stay learners. A demoted voter may be promoted again, unless it is leaving. */
  #setVoters(raft: Raft, voters: readonly MemberId[], leaving: MemberId | undefined): void {
    const { incoming, members } = raft.configuration;
    assert(leaving === undefined || !voters.includes(leaving), "a member that leaves gives up its vote");
    const promoted = voters.filter((id) => !incoming.includes(id));
    const isSame = promoted.length === 0 && voters.length === incoming.length;
    if (!isSame && !this.#liveness.confirmQuorum(raft, voters)) return;
    raft.proposeConfiguration({
      voters,
      learners: members.map(({ id }) => id).filter((id) => !voters.includes(id)),
      members: members.map((member) => {
        if (member.id === leaving) return { ...member, promotable: false, isLeaving: true };
        return { ...member, promotable: !voters.includes(member.id) && (member.promotable || incoming.includes(member.id)) };
      }),
    });
  }
}
