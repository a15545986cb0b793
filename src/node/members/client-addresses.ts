/**
 * The addresses at which clients reach the members. The configuration in the log holds them, so
 * that every member knows all of them.
 *
 * If the log has other addresses for a member than the member itself, the member tells the leader,
 * again and again until the log agrees. The leader then proposes a configuration in which only
 * these addresses differ. Nothing is acknowledged, and nothing is kept beside the log. If a message
 * is lost, it comes again. If it comes twice, the second one changes nothing.
 *
 *   1. B announces its addresses to the leader A. A appends them. A is lost before they are
 *      committed.
 *   2. C leads, and its log lacks them. B finds its old addresses in the log, and announces the new
 *      ones to C.
 *
 * This never changes who may vote (changeAddresses).
 */
import type { Configuration, MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { areClientAddresses, decodeAnnounce, encodeAnnounce } from "../frames/cluster-frames.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";

/** Each node has one. */
export class MemberAddresses implements TurnPart {
  readonly #context: NodeContext;
  /**
   * The addresses of this member, as its front ends gave them last. While they are undefined, the
   * recorded ones stay.
   */
  #own: readonly string[] | undefined;
  /**
   * Only used on the leader. It holds what members have announced and the log does not say yet, one
   * entry for each member.
   */
  readonly #announced = new Map<MemberId, readonly string[]>();
  /** The last configuration that needed no change. While it is in force there is nothing to do. */
  #agreed: Configuration | undefined;
  #toldTerm = -1;
  #tellAt = 0;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Sets the addresses of this member. Ignores invalid ones. */
  announce(addresses: readonly string[]): void {
    if (!areClientAddresses(addresses)) return;
    this.#own = [...addresses];
    this.#agreed = undefined;
    this.#tellAt = 0;
  }

  /** Another member announces its addresses. The link says which member it is. */
  onAnnounce(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const addresses = decodeAnnounce(frame);
    if (addresses === undefined || raft.role !== "leader") return;
    if (!raft.configuration.members.some(({ id }) => id === from)) return;
    this.#announced.set(from, addresses);
    this.#agreed = undefined;
  }

  /** Tells whether the configuration says what all members have announced. */
  isIdle(raft: Raft): boolean {
    return raft.configuration === this.#agreed && this.#announced.size === 0;
  }

  poll(raft: Raft, now: number): void {
    if (raft.role !== "leader") this.#announced.clear();
    if (raft.configuration === this.#agreed || this.#context.phase !== "open") return;
    if (raft.role === "leader") this.#propose(raft);
    else this.#tell(raft, now);
  }

  #propose(raft: Raft): void {
    const { memberId } = this.#context.identity;
    if (this.#own !== undefined) this.#announced.set(memberId, this.#own);
    for (const [id, clientAddresses] of this.#announced) {
      const recorded = raft.configuration.members.find((member) => member.id === id);
      if (recorded !== undefined && !isSame(recorded.clientAddresses, clientAddresses)) {
        // The leader tries again in a later turn, when something was committed or given up.
        if (raft.proposeAddresses(id, { clientAddresses }) !== undefined) return;
      }
      this.#announced.delete(id);
    }
    this.#agreed = raft.configuration;
  }

  #tell(raft: Raft, now: number): void {
    const { identity, options, send } = this.#context;
    const recorded = this.#own === undefined ? undefined : raft.configuration.members.find(({ id }) => id === identity.memberId);
    if (recorded === undefined || isSame(recorded.clientAddresses, this.#own!)) {
      this.#agreed = raft.configuration;
      return;
    }
    if (raft.leader === undefined || (this.#toldTerm === raft.term && now < this.#tellAt)) return;
    this.#toldTerm = raft.term;
    this.#tellAt = now + options.electionTimeoutMs;
    send(raft.leader, "urgent", encodeAnnounce(this.#own!));
  }

  /** On the leader, whatever it waits for brings a turn by itself. */
  deadline(raft: Raft): number {
    if (this.#own === undefined || raft.configuration === this.#agreed || this.#context.phase !== "open")
      return Number.POSITIVE_INFINITY;
    if (raft.role === "leader" || raft.leader === undefined) return Number.POSITIVE_INFINITY;
    return this.#toldTerm === raft.term ? this.#tellAt : 0;
  }
}

function isSame(recorded: readonly string[], wanted: readonly string[]): boolean {
  return recorded.length === wanted.length && recorded.every((address, i) => address === wanted[i]);
}
