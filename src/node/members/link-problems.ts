/**
 * Tracks why peer connections are down. This often explains why there is no leader, so it appears
 * in the log, in the status, and in the errors of calls that waited for the cluster.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Timer } from "../../host/clock.ts";
import { RareLines } from "../../host/rare-lines.ts";
import type { RefusedCaller } from "../../transport/transport.ts";
import type { FromNode } from "../context/boundary.ts";
import type { NodeContext } from "../context/node-context.ts";
import { foundingMembers } from "./founding-list.ts";
import { withProblems } from "../context/peer-problems.ts";

/** Shorter problems, such as a member restarting, are not logged. */
const TELL_MS = 3_000;
/** Maximum number of problems logged per member until it reconnects. */
const TOLD_MAX = 4;

/** Members are keyed by ID, or by name until the cluster is bootstrapped. */
export class LinkProblems {
  readonly #context: NodeContext;
  readonly #problems = new Map<MemberId, string>();
  /** What has been logged for each member since it was last connected. */
  readonly #told = new Map<MemberId, Set<string>>();
  readonly #refusedCallers = new RareLines();
  readonly #connections = new RareLines();
  #timer: Timer | undefined;
  /** One message per disconnected peer. Replaced with a new array on every change. */
  texts: readonly string[] = [];

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** The members that `texts` describes. */
  get unreachable(): readonly MemberId[] {
    return [...this.#problems.keys()];
  }

  onProblem(peer: MemberId, problem: string): void {
    if (this.#problems.get(peer) === problem) return;
    this.#problems.set(peer, problem);
    this.#timer ??= this.#context.environment.clock.setTimer(TELL_MS, () => this.#tell());
    this.refresh();
  }

  onUp(peer: MemberId): void {
    if (!this.#problems.delete(peer)) return;
    if (this.#told.delete(peer)) {
      const fields = { other: this.#nameOf(peer) ?? peer };
      this.#context.post({ kind: "log", level: "info", message: "reconnected to peer", fields });
    }
    this.refresh();
  }

  /** A peer connection is up. Startup scripts for etcd wait for this line. A flapping peer is logged rarely. */
  onConnected(peer: MemberId): void {
    const { environment, post } = this.#context;
    const times = this.#connections.due(peer, environment.clock.now());
    const fields = { "remote-peer-id": peer, other: this.#nameOf(peer) ?? peer, times };
    if (times > 0) post({ kind: "log", level: "info", message: "established TCP streaming connection with remote peer", fields });
    this.onUp(peer);
  }

  /** Logs a rejected inbound connection, because the dialing member may not see the reason. */
  onRefusedCaller({ ip, certificate, problem }: RefusedCaller): void {
    const { environment, post, wake } = this.#context;
    const times = this.#refusedCallers.due(`${ip} ${certificate} ${problem}`, environment.clock.now());
    if (times === 0) return;
    const fields = { ip, ...(certificate === undefined ? {} : { certificate }), problem, times };
    post({ kind: "log", level: "warn", message: "rejected connection on peer endpoint", fields });
    wake();
  }

  /** Call when the membership may have changed. */
  refresh(): void {
    for (const peer of this.#problems.keys()) {
      if (this.#nameOf(peer) !== undefined) continue;
      this.#problems.delete(peer);
      this.#told.delete(peer);
    }
    const texts = [...this.#problems].map(([peer, problem]) => `${this.#nameOf(peer)}: ${problem}`).toSorted();
    if (texts.join("\n") === this.texts.join("\n")) return;
    this.texts = texts;
    this.#context.wake();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** Appends the problems to the error of a call that waited for other members. */
  explain(message: FromNode): FromNode {
    if (message.kind !== "failed") return message;
    const { waitedFor, reason } = message.error.details as { readonly waitedFor?: string; readonly reason?: unknown };
    if (waitedFor !== "leader" && waitedFor !== "quorum" && reason !== "noQuorum") return message;
    return { ...message, error: { ...message.error, message: withProblems(message.error.message, this.texts) } };
  }

  #tell(): void {
    this.#timer = undefined;
    for (const [peer, problem] of this.#problems) {
      const told = this.#told.get(peer) ?? new Set();
      if (told.has(problem) || told.size >= TOLD_MAX) continue;
      this.#told.set(peer, told.add(problem));
      const fields = { other: this.#nameOf(peer) ?? peer, problem };
      this.#context.post({ kind: "log", level: "warn", message: "cannot connect to peer", fields });
    }
    this.#context.wake();
  }

  /** Returns a member's name and address. */
  #nameOf(peer: MemberId): string | undefined {
    const { raft, identity } = this.#context;
    const members =
      raft === undefined
        ? foundingMembers(identity.bootstrap ?? {}).map((member) => ({ ...member, id: member.name }))
        : raft.configuration.members.map(({ id, name, peerAddress: address }) => ({ id, name, address }));
    const member = members.find(({ id }) => id === peer);
    return member === undefined ? undefined : `${member.name} at ${member.address}`;
  }
}
