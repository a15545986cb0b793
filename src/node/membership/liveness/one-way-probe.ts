/**
 * Probes for one-way partitions. A member sends on the connection that it dialed, and receives on the one that it
 * accepted. So when a member stops accepting connections, its peers still hear from it, and would notice nothing.
 *
 *   1. A hears nothing from B. It sends pings, whose pongs return on A's own connection, and requests for an echo on B's.
 *   2. Only the pongs arrive, so B is running, and is not merely waiting for its disk. A reports that to B.
 *   3. If A is its leader, B is no longer ready. If they are a pair, B claims the tiebreaker, and A lets it go first.
 *
 * A leader watches all members, and a voter of a pair watches the other. No other silence is unusual.
 * peer-liveness.ts keeps the results.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { linkCheckFrame } from "../../frames/member-frames.ts";
import type { PeerLiveness } from "./peer-liveness.ts";

export class OneWayProbe implements PolledComponent {
  readonly #context: NodeContext;
  readonly #liveness: PeerLiveness;
  #dueAt = 0;

  constructor(context: NodeContext, liveness: PeerLiveness) {
    this.#context = context;
    this.#liveness = liveness;
  }

  onLinkCheck(peer: MemberId, frame: Uint8Array, now: number): void {
    const step = linkCheckFrame.decode(frame)?.step;
    if (step === "request" || step === "report") this.#context.send(peer, "urgent", linkCheckFrame.encode({ step: "echo" }));
    if (step === "report") this.#liveness.onOutboundBlocked(peer, now);
  }

  isIdle({ role, configuration }: Raft): boolean {
    return role === "leader" ? configuration.members.length === 1 : configuration.tiebreaker === undefined;
  }

  deadline(): number {
    return this.#dueAt;
  }

  poll({ id: self, role, configuration: { incoming, outgoing } }: Raft, now: number): void {
    if (now < this.#dueAt) return;
    const { options, transport, send } = this.#context;
    this.#dueAt = now + options.heartbeatMs;
    const isInPair = outgoing.length === 0 && incoming.includes(self);
    for (const peer of this.#liveness.listQuietPeers(now)) {
      const isWatched = role === "leader" || (isInPair && incoming.includes(peer));
      if (!isWatched) continue;
      transport?.ping(peer);
      const step = this.#liveness.isInboundBlockConfirmed(peer, now) ? "report" : "request";
      send(peer, "urgent", linkCheckFrame.encode({ step }));
    }
  }
}
