/**
 * Tracks why peer connections are down. This often explains why there is no leader, so it appears
 * in the log, in the status, and in the errors of calls that waited for the cluster.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Timer } from "../../host/time/clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import type { RejectedConnection } from "../../transport/transport.ts";
import type { FromNode } from "../../protocol/messages.ts";
import type { NodeContext } from "../context/node-context.ts";
import { sortedInitialMembers } from "./identity/bootstrap-list.ts";
import { withPeerProblems } from "../../protocol/peer-problems.ts";
import type { ConnectionProblem, ConnectionProblemCode } from "../../transport/connection-problem.ts";

/** A connection problem is logged only after this delay, so that short ones, such as a member restarting, are not. */
const PEER_PROBLEM_LOG_DELAY_MS = 3_000;
/** Maximum number of problems logged per member until it reconnects. */
const PEER_PROBLEMS_LOGGED_MAX = 4;

/** Members are keyed by ID, or by name until the cluster is bootstrapped, or by address until this node has joined. */
export class PeerProblems {
  readonly #context: NodeContext;
  readonly #describeStoreWait: () => string | undefined;
  readonly #problems = new Map<MemberId, ConnectionProblem>();
  /** What has been logged for each member since it was last connected. */
  readonly #logged = new Map<MemberId, Set<string>>();
  readonly #rejectionLogLimiter = new LogRateLimiter();
  readonly #connectionLogLimiter = new LogRateLimiter();
  #timer: Timer | undefined;
  /** One message per disconnected peer. Replaced with a new array on every change. */
  messages: readonly string[] = [];
  /** The code of each message. */
  codes: readonly ConnectionProblemCode[] = [];

  constructor(context: NodeContext, describeStoreWait: () => string | undefined) {
    this.#context = context;
    this.#describeStoreWait = describeStoreWait;
  }

  /** The members that `messages` describes. */
  get unreachable(): readonly MemberId[] {
    return [...this.#problems.keys()];
  }

  problemWith(peer: MemberId): string | undefined {
    return this.#problems.get(peer)?.message;
  }

  onProblem(peer: MemberId, problem: ConnectionProblem): void {
    if (this.problemWith(peer) === problem.message) return;
    this.#problems.set(peer, problem);
    const { clock } = this.#context.environment;
    this.#timer ??= clock.setTimer(PEER_PROBLEM_LOG_DELAY_MS, () => this.#logProblems());
    this.refresh();
  }

  /** Records why a join request led nowhere, or that it did not fail. The joiner logs that itself. */
  onJoinAttempt(address: string, problem: ConnectionProblem | undefined): void {
    if (problem === undefined) this.#problems.delete(address);
    else this.#problems.set(address, problem);
    this.refresh();
  }

  onUp(peer: MemberId): void {
    if (!this.#problems.delete(peer)) return;
    if (this.#logged.delete(peer)) {
      const fields = { peer: this.#describePeer(peer) ?? peer };
      this.#context.log("info", "reconnected to peer", fields);
    }
    this.refresh();
  }

  /**
   * Logs an established peer connection, rate-limited in case the peer is flapping. Startup scripts
   * for etcd wait for this line.
   */
  onConnected(peer: MemberId): void {
    const { environment, post } = this.#context;
    const times = this.#connectionLogLimiter.record(peer, environment.clock.now());
    const fields = { "remote-peer-id": peer, peer: this.#describePeer(peer) ?? peer, times };
    const message = "established TCP streaming connection with remote peer";
    if (times > 0) post({ kind: "log", level: "info", message, fields, isRoutine: true });
    this.onUp(peer);
  }

  /** Logs a rejected inbound connection, because the dialing member may not see the reason. */
  onRejectedConnection({ ip, certificate, problem }: RejectedConnection): void {
    const { environment, log, wake } = this.#context;
    const times = this.#rejectionLogLimiter.record(`${ip} ${certificate} ${problem}`, environment.clock.now());
    if (times === 0) return;
    const fields = { ip, ...(certificate === undefined ? {} : { certificate }), problem, times };
    log("warn", "rejected connection on peer endpoint", fields);
    wake();
  }

  /** Call when the membership may have changed. */
  refresh(): void {
    for (const peer of this.#problems.keys()) {
      if (this.#describePeer(peer) !== undefined) continue;
      this.#problems.delete(peer);
      this.#logged.delete(peer);
    }
    const codes = new Map(
      Array.from(this.#problems, ([peer, { code, message }]) => [`${this.#describePeer(peer)}: ${message}`, code]),
    );
    const messages = [...codes.keys()].toSorted();
    if (messages.join("\n") === this.messages.join("\n")) return;
    this.messages = messages;
    this.codes = messages.map((message) => codes.get(message)!);
    this.#context.wake();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** Appends the problems to the error of a call that waited for other members, or for the store that stands in for them. */
  explain(message: FromNode): FromNode {
    if (message.kind !== "failed") return message;
    const { waitedFor, reason } = message.error.details as { readonly waitedFor?: string; readonly reason?: unknown };
    if (waitedFor !== "leader" && waitedFor !== "quorum" && reason !== "noQuorum") return message;
    const storeWait = this.#describeStoreWait();
    const text = storeWait === undefined ? message.error.message : `${message.error.message}. ${storeWait}`;
    return { ...message, error: { ...message.error, message: withPeerProblems(text, this.messages) } };
  }

  #logProblems(): void {
    this.#timer = undefined;
    for (const [peer, { message: problem }] of this.#problems) {
      const logged = this.#logged.get(peer) ?? new Set();
      if (logged.has(problem) || logged.size >= PEER_PROBLEMS_LOGGED_MAX) continue;
      this.#logged.set(peer, logged.add(problem));
      const fields = { peer: this.#describePeer(peer) ?? peer, problem };
      this.#context.log("warn", "cannot connect to peer", fields);
    }
    this.#context.wake();
  }

  /** Returns a member's name and address. */
  #describePeer(peer: MemberId): string | undefined {
    const { raft, identity, options } = this.#context;
    if (raft === undefined && options.join.includes(peer)) return peer;
    const members =
      raft === undefined
        ? sortedInitialMembers(identity.bootstrap ?? {}).map((member) => ({ ...member, id: member.name }))
        : raft.configuration.members.map(({ id, name, peerAddress: address }) => ({ id, name, address }));
    const member = members.find(({ id }) => id === peer);
    return member === undefined ? undefined : `${member.name} at ${member.address}`;
  }
}
