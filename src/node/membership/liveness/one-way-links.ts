/**
 * Detects a link that works in one direction only. A member sends on the connection that it dialed, and receives on the one
 * that it accepted. So when a member stops accepting connections, its peers still hear from it, and would notice nothing.
 *
 *   1. A hears nothing from B. It sends pings, whose pongs return on A's own connection, and requests for an echo on B's.
 *   2. Only the pongs arrive, so B is running, and is not merely waiting for its disk. A reports that to B.
 *   3. If A is its leader, B is no longer ready. If they are a pair, B claims the tiebreaker, and A lets it go first.
 *
 * A leader watches all members, and a voter of a pair watches the other. No other silence is unusual.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { linkCheckFrame } from "../../frames/member-frames.ts";

/** What this member knows of one peer, in times on the node's clock. */
interface Link {
  /** Its last frame, or when it was connected. */
  heardAt: number;
  /** The first and the last pong since then. */
  pongs: { readonly firstAt: number; readonly lastAt: number } | undefined;
  /** Until when its report that it does not hear this member holds. */
  unheardUntil: number;
}

export class OneWayLinks implements PolledComponent {
  readonly #context: NodeContext;
  readonly #links = new Map<MemberId, Link>();
  /** How long a pong or a report is valid. They are repeated with every heartbeat. */
  readonly #validMs: number;
  #dueAt = 0;

  constructor(context: NodeContext) {
    this.#context = context;
    this.#validMs = Math.max(context.options.electionTimeoutMs / 2, 2 * context.options.heartbeatMs);
  }

  /** Called for each frame, and for each new connection. */
  onHeard(peer: MemberId, now: number): void {
    let link = this.#links.get(peer);
    if (link === undefined) this.#links.set(peer, (link = { heardAt: 0, pongs: undefined, unheardUntil: 0 }));
    link.heardAt = now;
    link.pongs = undefined;
  }

  onPong(peer: MemberId, now: number): void {
    const link = this.#links.get(peer);
    // An earlier one may have been sent just before the peer died.
    if (link !== undefined && now >= link.heardAt + this.#validMs)
      link.pongs = { firstAt: link.pongs?.firstAt ?? now, lastAt: now };
  }

  onLinkCheck(peer: MemberId, frame: Uint8Array, now: number): void {
    const step = linkCheckFrame.decode(frame)?.step;
    if (step === "request" || step === "report") this.#context.send(peer, "urgent", linkCheckFrame.encode({ step: "echo" }));
    if (step === "report") this.#links.get(peer)!.unheardUntil = now + this.#validMs;
  }

  /** Returns whether the peer responds to pings although none of its frames arrive. */
  isMute(peer: MemberId, now: number): boolean {
    const pongs = this.#links.get(peer)?.pongs;
    return pongs !== undefined && now < pongs.lastAt + this.#validMs;
  }

  /** Returns whether the peer reports that none of this member's frames arrive. */
  isDeaf(peer: MemberId, now: number): boolean {
    return now < (this.#links.get(peer)?.unheardUntil ?? 0);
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
    for (const [peer, { heardAt, pongs }] of this.#links) {
      if (now < heardAt + this.#validMs || !(role === "leader" || (isInPair && incoming.includes(peer)))) continue;
      transport?.ping(peer);
      // When a paused peer resumes, its pongs may arrive just before its frames.
      const isConfirmed = this.isMute(peer, now) && pongs!.lastAt >= pongs!.firstAt + options.heartbeatMs;
      send(
        peer,
        "urgent",
        linkCheckFrame.encode({ step: isConfirmed && now >= heardAt + options.electionTimeoutMs ? "report" : "request" }),
      );
    }
  }

  /** Forgets former members. */
  prune({ configuration: { members } }: Raft): void {
    for (const peer of this.#links.keys()) if (members.every(({ id }) => id !== peer)) this.#links.delete(peer);
  }
}
