/**
 * Keeps a copy of a data directory from running beside the original, its *twin*. Both have one identity, so each could cast
 * the member's vote, or acknowledge an entry that the other lacks.
 *
 *   - A starting member asks its former address whether the original is running there.
 *   - Its peers admit a new run at another address only if the run that they know does not respond.
 *
 * Discovery also numbers the runs in the bucket (discovery/ledger/run-claim.ts).
 */
import { assert } from "../../../core/assert.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { RecoveredLog } from "../../../core/raft/ready.ts";
import { EngineError, incompatibleError } from "../../../errors.ts";
import type { Hello } from "../../../transport/transport.ts";
import type { Environment } from "../../context/environment.ts";
import type { Identity, NodeContext } from "../../context/node-context.ts";
import type { NodeOptions } from "../../context/node-options.ts";
import { twinQuery } from "../../frames/join-frames.ts";
import { lastConfiguration, toAdvertised } from "../identity/member-recovery.ts";
import { formatHandshakeRejection, type HandshakeRejection } from "../../../transport/handshake-rejection.ts";

/**
 * How long a starting member waits for its former address to accept a connection, in heartbeat intervals, each of which
 * exceeds a round trip. Only a silent address takes that long. Other voters would notice a twin too, so they allow less.
 */
const TWIN_CONNECT_HEARTBEATS = { alone: 2, withVoters: 0.5 } as const;
/** How long it then waits for the response, in election timeouts. A member that is slower than that loses its role anyway. */
const TWIN_RESPONSE_TIMEOUTS = 2;

const COPY = "data directory copy";

/** `evidence` completes the sentence "the data directory is a copy of member NAME's, ". Discovery needs no advice. */
export function copyError({ name }: Identity, { discovered }: NodeOptions, evidence: string): EngineError {
  const advice = ". To add a member, start it with an empty directory. To move this one, stop it first";
  const message = `the data directory is a copy of member ${name}'s, ${evidence}${discovered === undefined ? advice : ""}`;
  return incompatibleError(message, COPY, "a copy", "the original");
}

export function isCopyError(error: unknown): error is EngineError<"INCOMPATIBLE"> {
  return EngineError.is(error, "INCOMPATIBLE") && error.details.resource === COPY;
}

/**
 * Rejects with INCOMPATIBLE if the directory is a copy. Otherwise returns whether it may be one nevertheless, because its former
 * address did not respond. The directory must be locked, or the original might be an earlier process on this very directory.
 */
export async function checkForTwin(
  identity: Identity,
  log: RecoveredLog | undefined,
  options: NodeOptions,
  environment: Environment,
): Promise<boolean> {
  const { peer, discovered, unsafeNoFsync, heartbeatMs, electionTimeoutMs } = options;
  if (log === undefined || peer === undefined || environment.probeAddress === undefined) return false;
  const { incoming = [], outgoing = [], members = [] } = lastConfiguration(log) ?? {};
  const recorded = members.find(({ id }) => id === identity.memberId)?.peerAddress;
  const { address: own, isLocal } = toAdvertised(peer, environment);
  // If this node listens at its own address, binding that fails while the original runs there, so it needs no probe.
  const listensOnAllHosts = ["0.0.0.0", "[::]"].some((host) => own.replace(/^[^,]*:/, `${host}:`) === peer.listen);
  const isBound = own === peer.listen || (isLocal && listensOnAllHosts);
  const addresses = [...new Set([identity.advertised?.address, recorded])].filter((each) => each && !(isBound && each === own));
  const isSoleVoter = [...incoming, ...outgoing].every((id) => id === identity.memberId) && incoming.length > 0;
  const probe = async (address: string): Promise<boolean> => {
    const outcomes = await environment.probeAddress!({
      address,
      request: twinQuery.encode(identity.incarnation),
      connectMs: heartbeatMs * TWIN_CONNECT_HEARTBEATS[isSoleVoter ? "alone" : "withVoters"],
      responseMs: electionTimeoutMs * TWIN_RESPONSE_TIMEOUTS,
    });
    if (outcomes.some((outcome) => typeof outcome !== "string" && twinQuery.isYes(outcome)))
      throw copyError(identity, options, `which is running at ${address}`);
    return address !== own && outcomes.includes("unknown");
  };
  const results = await Promise.all(addresses.map((address) => probe(address!)));
  // No later configuration can have been committed without a sole voter, so its log must have the one in the heartbeat.
  const configurationIndex = isSoleVoter ? (discovered?.configurationIndex ?? 0) : 0;
  const durableIndex = Math.max(discovered?.durableIndex ?? 0, configurationIndex);
  if (log.lastIndex < durableIndex && !unsafeNoFsync)
    throw copyError(identity, options, `whose log has reached entry ${durableIndex}, whereas this one ends at ${log.lastIndex}`);
  return results.includes(true);
}

/** A member's run to which this node is connected. */
interface ConnectedRun {
  readonly hello: Hello;
  challenge: Challenge | undefined;
}

/** Another run of the same member, which waits for admission while the connected one is pinged. */
interface Challenge {
  readonly bootId: number;
  readonly since: number;
  /** The connected run's last pong, and the first ping after that. */
  pongAt: number;
  pingAt: number | undefined;
}

export class TwinGuard {
  readonly #context: NodeContext;
  readonly #runs = new Map<MemberId, ConnectedRun>();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Returns the error if a peer has rejected this node as a copy. */
  checkRejection({ code, detail }: HandshakeRejection): EngineError | undefined {
    const { identity, options } = this.#context;
    return code === "twin" ? copyError(identity, options, detail) : undefined;
  }

  /** Returns undefined for any other kind of request. */
  handleRequest(bytes: Uint8Array): Uint8Array | undefined {
    const incarnation = twinQuery.decode(bytes);
    return incarnation === undefined ? undefined : twinQuery.respond(incarnation === this.#context.identity.incarnation);
  }

  onConnected(hello: Hello): void {
    this.#runs.set(hello.memberId, { hello, challenge: undefined });
  }

  onDisconnected(peer: MemberId): void {
    this.#runs.delete(peer);
  }

  onPong(peer: MemberId, now: number): void {
    const challenge = this.#runs.get(peer)?.challenge;
    if (challenge === undefined) return;
    challenge.pongAt = now;
    challenge.pingAt = undefined;
  }

  /**
   * Returns the reason for rejecting a member's run, or undefined to admit it. An exit closes the earlier run's connection,
   * so a restart never waits.
   */
  checkHello({ memberId, bootId, peerAddress }: Hello): string | undefined {
    const { environment, options, transport } = this.#context;
    assert(memberId !== this.#context.identity.memberId, "a handshake with this member's own ID is rejected earlier");
    const run = this.#runs.get(memberId);
    if (run === undefined || run.hello.bootId === bootId || (run.hello.peerAddress === peerAddress && peerAddress !== ""))
      return undefined;
    const now = environment.clock.now();
    if (run.challenge?.bootId !== bootId) run.challenge = { bootId, since: now, pongAt: now, pingAt: undefined };
    const { since, pongAt } = run.challenge;
    const pingAt = (run.challenge.pingAt ??= now);
    // The first pong may have been on its way since before the earlier run ended.
    if (pongAt >= since + options.heartbeatMs)
      return formatHandshakeRejection("twin", `which is running at ${run.hello.peerAddress || "another machine"}`);
    if (now >= pingAt + TWIN_CONNECT_HEARTBEATS.alone * options.heartbeatMs + transport!.roundTripMs(memberId)) return undefined;
    transport!.ping(memberId);
    return formatHandshakeRejection("retry", `checking whether ${run.hello.name} is still running at ${run.hello.peerAddress}`);
  }
}
