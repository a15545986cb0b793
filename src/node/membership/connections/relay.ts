/**
 * Carries frames between two members that only dial, and therefore cannot connect to each other. They go through the leader, to
 * which every member that serves is connected. Like any frame, they may be lost, above all when the leader changes.
 */
import type { Configuration, MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { Lane } from "../../../transport/transport.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { isDialOnly } from "../../context/node-options.ts";
import { decodeRelay, encodeRelay, type RelayFrame } from "../../frames/member-frames.ts";

export class Relay implements PolledComponent {
  readonly #context: NodeContext;
  /** The last leader, which goes on relaying during an election. */
  #via: MemberId | undefined;
  #configuration: Configuration | undefined;
  /** The other members that only dial, if this one does. */
  #peers: readonly MemberId[] = [];

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Sends a frame to any member, directly if possible. Returns false if it was dropped here. */
  send(to: MemberId, lane: Lane, frame: readonly Uint8Array[]): boolean {
    const { transport } = this.#context;
    if (transport === undefined) return false;
    if (!this.#peers.includes(to)) return transport.send(to, lane, frame);
    if (this.#via === undefined || lane === "snapshot") return false;
    return transport.send(this.#via, lane, encodeRelay({ isForwarded: false, lane, member: to }, frame));
  }

  /** Forwards the frame, or returns it if it has arrived. An empty payload stands for a new connection. */
  onFrame(from: MemberId, bytes: Uint8Array): RelayFrame | undefined {
    const frame = decodeRelay(bytes);
    if (frame === undefined) return undefined;
    const { isForwarded, lane, member, payload } = frame;
    if (isForwarded) return this.#peers.includes(member) ? frame : undefined;
    this.#context.transport?.send(member, lane, encodeRelay({ isForwarded: true, lane, member: from }, [payload]));
    return undefined;
  }

  isIdle({ leader = this.#via, configuration }: Raft): boolean {
    return !isDialOnly(this.#context.options) || (leader === this.#via && configuration === this.#configuration);
  }

  poll({ id: self, leader = this.#via, configuration }: Raft): void {
    this.#via = leader;
    this.#configuration = configuration;
    this.#peers = configuration.members.flatMap(({ id, peerAddress }) => (peerAddress === "" && id !== self ? [id] : []));
    for (const peer of this.#peers) this.send(peer, "bulk", []);
  }
}
