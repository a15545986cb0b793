/**
 * Publishes members' client addresses in the replicated configuration, so that every member knows
 * them all.
 *
 * While the log disagrees with a member's own addresses, the member keeps announcing them to the
 * leader, which proposes a configuration that differs only in those addresses. There are no
 * acknowledgments and no state outside the log: lost announcements are repeated, and duplicates are
 * idempotent.
 *
 *   1. B announces its addresses to leader A. A appends them but fails before they commit.
 *   2. C becomes leader without them. B sees its old addresses in the log and announces the new
 *      ones to C.
 *
 * This never changes the set of voters (changeAddresses).
 */
import { assert } from "../../../core/assert.ts";
import type { Configuration, MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import { areClientAddresses, announceFrame } from "../../frames/cluster-frames.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";

export class ClientAddressAnnouncer implements PolledComponent {
  readonly #context: NodeContext;
  /**
   * This member's addresses, as last reported by its server threads. While undefined, the recorded
   * ones are kept.
   */
  #localAddresses: readonly string[] | undefined;
  /** Leader only. Each member's announced addresses that are not yet in the log. */
  readonly #announced = new Map<MemberId, readonly string[]>();
  /** The last configuration that needed no change. There is nothing to do while it is in effect. */
  #reconciledConfiguration: Configuration | undefined;
  #announcedTerm = -1;
  #nextAnnounceAt = 0;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Sets this member's addresses. Invalid ones are ignored. */
  announce(addresses: readonly string[]): void {
    if (!areClientAddresses(addresses)) return;
    this.#localAddresses = [...addresses];
    this.#reconciledConfiguration = undefined;
    this.#nextAnnounceAt = 0;
  }

  /** Handles a peer's announcement. The connection identifies the sender. */
  onAnnounce(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const addresses = announceFrame.decode(frame)?.addresses;
    if (addresses === undefined || raft.role !== "leader") return;
    if (!raft.configuration.members.some(({ id }) => id === from)) return;
    this.#announced.set(from, addresses);
    this.#reconciledConfiguration = undefined;
  }

  /** Returns whether the configuration matches all announcements. */
  isIdle(raft: Raft): boolean {
    return raft.configuration === this.#reconciledConfiguration && this.#announced.size === 0;
  }

  poll(raft: Raft, now: number): void {
    if (raft.role !== "leader") this.#announced.clear();
    if (raft.configuration === this.#reconciledConfiguration || this.#context.phase !== "open") return;
    if (raft.role === "leader") this.#propose(raft);
    else this.#sendAnnouncement(raft, now);
  }

  #propose(raft: Raft): void {
    assert(raft.role === "leader", "only the leader changes a member's client addresses");
    const { memberId } = this.#context.identity;
    if (this.#localAddresses !== undefined) this.#announced.set(memberId, this.#localAddresses);
    for (const [id, clientAddresses] of this.#announced) {
      const recorded = raft.configuration.members.find((member) => member.id === id);
      if (recorded !== undefined && !areEqual(recorded.clientAddresses, clientAddresses)) {
        // If Raft rejects the proposal, it is retried in a later iteration, once the pending change has been committed or
        // abandoned.
        if (raft.proposeAddresses(id, { clientAddresses }) !== undefined) return;
      }
      this.#announced.delete(id);
    }
    this.#reconciledConfiguration = raft.configuration;
  }

  #sendAnnouncement(raft: Raft, now: number): void {
    const { identity, options, send } = this.#context;
    const recorded =
      this.#localAddresses === undefined ? undefined : raft.configuration.members.find(({ id }) => id === identity.memberId);
    if (recorded === undefined || areEqual(recorded.clientAddresses, this.#localAddresses!)) {
      this.#reconciledConfiguration = raft.configuration;
      return;
    }
    if (raft.leader === undefined || (this.#announcedTerm === raft.term && now < this.#nextAnnounceAt)) return;
    this.#announcedTerm = raft.term;
    this.#nextAnnounceAt = now + options.electionTimeoutMs;
    send(raft.leader, "urgent", announceFrame.encode({ addresses: this.#localAddresses! }));
  }

  /** The leader needs no deadline, because any event that unblocks its proposal triggers an iteration. */
  deadline(raft: Raft): number {
    const isSettled = this.#localAddresses === undefined || raft.configuration === this.#reconciledConfiguration;
    if (isSettled || this.#context.phase !== "open" || raft.role === "leader" || raft.leader === undefined)
      return Number.POSITIVE_INFINITY;
    return this.#announcedTerm === raft.term ? this.#nextAnnounceAt : 0;
  }
}

function areEqual(recorded: readonly string[], announced: readonly string[]): boolean {
  return recorded.length === announced.length && recorded.every((address, i) => address === announced[i]);
}
