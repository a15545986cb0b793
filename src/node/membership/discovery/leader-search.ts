/**
 * Reconnects a member that has no leader to a cluster whose members it may no longer know, because they
 * were all replaced while it was down. It asks the discovered addresses. If it was removed, it stops.
 * Otherwise the leader records its current address and dials it. A member that only dials learns where the leader is.
 *
 * One response proves a removal: a committed configuration that is at least as new as the member's last
 * admission lacks it only if it was removed.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PeerAddress } from "../../../transport/transport.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { isDialOnly } from "../../context/node-options.ts";
import {
  decodeMembershipQuery,
  decodeMembershipResponse,
  encodeMembershipQuery,
  encodeMembershipResponse,
  leaderQuery,
  otherClusterQuery,
} from "../../frames/join-frames.ts";
import { JOIN_RETRY_MS } from "../../limits.ts";

export interface LeaderSearchEvents {
  onMoved(raft: Raft, id: MemberId, peerAddress: string): void;
  onLeaderFound(leader: PeerAddress): void;
}

export class LeaderSearch implements PolledComponent {
  /** Whether another member has confirmed this one's removal. */
  isRemoved = false;
  /** Addresses that discovery has read since the node started. */
  publishedAddresses: readonly string[] = [];
  readonly #context: NodeContext;
  readonly #events: LeaderSearchEvents;
  #dueAt = 0;

  constructor(context: NodeContext, events: LeaderSearchEvents) {
    this.#context = context;
    this.#events = events;
  }

  /** Returns undefined for any other kind of request. */
  handleRequest(bytes: Uint8Array, isTrusted: boolean): Uint8Array | undefined {
    const { raft, identity, defer } = this.#context;
    const sought = leaderQuery.decode(bytes);
    // A leader steps down without a quorum, and a follower forgets a leader that it does not hear from.
    if (sought !== undefined) return leaderQuery.respond(sought === identity.clusterId && raft?.leader !== undefined);
    const asking = otherClusterQuery.decode(bytes);
    if (asking !== undefined) return otherClusterQuery.respond(raft !== undefined && asking !== identity.clusterId);
    const query = decodeMembershipQuery(bytes);
    if (query === undefined) return undefined;
    const { clusterId, memberId, joinedIndex, peerAddress } = query;
    // The earliest configurations in a joined member's log predate the one that its log started with.
    const knownFrom = Math.max(joinedIndex, identity.joinedIndex ?? 0);
    if (raft === undefined || !isTrusted || clusterId !== identity.clusterId || raft.commitIndex < knownFrom)
      return encodeMembershipResponse(false);
    const record = raft.configurationAt(raft.commitIndex).members.find(({ id }) => id === memberId);
    if (peerAddress === "") {
      const leader = raft.configuration.members.find(({ id }) => id === raft.leader);
      return encodeMembershipResponse(record === undefined, leader && { id: leader.id, address: leader.peerAddress });
    }
    if (record !== undefined && record.peerAddress !== peerAddress)
      defer(() => this.#events.onMoved(raft, memberId, peerAddress));
    return encodeMembershipResponse(record === undefined);
  }

  isIdle(raft: Raft): boolean {
    const { options } = this.#context;
    return (options.discovered === undefined && !isDialOnly(options)) || raft.leader !== undefined;
  }

  deadline(): number {
    return this.#dueAt;
  }

  poll(raft: Raft, now: number): void {
    if (now < this.#dueAt) return;
    this.#dueAt = now + JOIN_RETRY_MS;
    const { identity, options, transport, defer } = this.#context;
    const { clusterId, memberId } = identity;
    // A node that was removed before it learned of its admission is admitted again, but may have recorded the first time.
    const joinedIndex = Math.max(identity.joinedIndex ?? 0, raft.previousConfigurationIndex);
    const query = encodeMembershipQuery({ clusterId, memberId, joinedIndex, peerAddress: options.peer!.advertise });
    const known = isDialOnly(options) ? raft.configuration.members.map(({ peerAddress }) => peerAddress) : [];
    const onResponse = (bytes: Uint8Array): void => {
      const { isRemoved, leader } = decodeMembershipResponse(bytes);
      this.isRemoved ||= isRemoved;
      if (leader !== undefined && raft.leader === undefined) this.#events.onLeaderFound(leader);
    };
    for (const address of new Set([...options.join, ...this.publishedAddresses, ...known.filter((each) => each !== "")])) {
      transport?.sendRequest?.(address, query).then(
        (bytes) => defer(() => onResponse(bytes)),
        () => {}, // Discovered addresses are often stale.
      );
    }
  }
}
