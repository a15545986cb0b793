/**
 * The bootstrap protocol for a multi-member cluster.
 *
 * The configured bootstrap list only supplies addresses to contact. The cluster ID is generated at
 * bootstrap, and member IDs with their data directories, so the same list can bootstrap again after
 * all disks are lost without the new cluster being mistaken for the old one.
 *
 * Initially nothing on record distinguishes a member from one whose disk was wiped in the meantime.
 * No member therefore votes until all have persisted the initial configuration, which identifies
 * each one's data directory.
 *
 *   1. Each member repeatedly polls all others and identifies itself. The bootstrap leader (the coordinator) is the first
 *      in the sorted bootstrap list.
 *   2. Once all have contacted the coordinator, it generates the cluster ID, persists it with the
 *      configuration, and proposes both in its responses from then on.
 *   3. Each member persists them and says so in its next request. If a member shows up with a
 *      different data directory in the meantime, the coordinator restarts with a new ID.
 *   4. Once all have confirmed, the coordinator records that the cluster is active. Any active
 *      member notifies those still waiting that this ID is in effect.
 *
 * This is the only time that all members must be up. A coordinator that is wiped later finds
 * members that already have a cluster, and they reject it.
 *
 * A member that is wiped before the end, including the coordinator, starts over with the others.
 * Two bootstraps can never both take effect. Suppose that coordinator A1 proposed X1, was wiped,
 * and now proposes X2 as A2. A1 is gone with its disk and never responds again:
 *
 *   * X2 takes effect once all the disks that it lists hold it. An active member accepts no
 *     proposal, so none of these disks is active under X1.
 *   * None of them reverts to X1. A member has at most one request outstanding per address, so it
 *     receives A1's last response before A2's first. Others may still claim that X1 is in effect,
 *     but a member that holds X2 ignores that.
 *
 * A cluster restored from a backup bootstraps the same way. Its members have all restored the same
 * backup, which their requests identify. If they have start revisions, the coordinator proposes the
 * highest, and each member raises its state to that before it becomes active (start-revision.ts).
 */
import { assert } from "../../../core/assert.ts";
import { FEATURE_LEVEL, isSupportedLevel } from "../../../core/feature-levels.ts";
import { asEngineError, type EngineError } from "../../../errors.ts";
import type { Clock, Timer } from "../../../host/time/clock.ts";
import { randomId, type Random } from "../../../host/random.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import type { Identity, NodeContext } from "../../context/node-context.ts";
import {
  decodeBootstrapResponse,
  encodeBootstrapRequest,
  type BootstrapResponse,
  type BootstrapRequest,
} from "../../frames/bootstrap-frames.ts";
import { PEER_PROTOCOL } from "../../frames/peer-frames.ts";
import { sortedInitialMembers, formatBootstrapList, listDigest, tokenDigest } from "../identity/bootstrap-list.ts";
import { hasJoined, initialRecord } from "../identity/identity.ts";
import { createInitialBase, isSameInitialBase } from "../identity/initial-base.ts";
import type { LostDisks } from "./lost-disks.ts";
import { withStartRevision } from "../identity/start-revision.ts";
import type { BootstrapLogger } from "./bootstrap-logger.ts";
import { BOOTSTRAP_POLL_MS_MIN, BOOTSTRAP_POLL_MS_MAX } from "../../limits.ts";

/**
 * Election timeouts for which a peer must keep reporting a leader before its rejection alone
 * counts. A leader that lost quorum steps down after one, and its followers wait for up to two
 * more.
 */
const BOOTSTRAP_LEADER_PROOF_TIMEOUTS = 4;

export interface ClusterBootstrapOptions {
  readonly identity: Identity;
  readonly clock: Clock;
  readonly random: Random;
  readonly electionTimeoutMs: number;
  readonly bootstrapToken?: string | undefined;
  /** Why the members must not start an empty cluster. */
  readonly emptyClusterError?: EngineError | undefined;
  readonly logger: Pick<BootstrapLogger, "onClusterMismatch" | "onDataDirectoryMismatch">;
  /**
   * Sends a request to another member. `onResponse` is called once, with `problem` explaining a
   * missing response.
   */
  sendRequest(
    peer: { readonly name: string; readonly address: string },
    request: Uint8Array,
    onResponse: (response: Uint8Array | undefined, problem: string) => void,
  ): void;
  /** Saves the identity. Resolves once it is durable. */
  save(identity: Identity): Promise<void>;
  onActive(identity: Identity): void;
  /** A cluster already exists for this list, and it rejects this member. */
  onLost(reason: string): void;
  /** The identity could not be saved, or `emptyClusterError` applies. */
  onFailed(error: EngineError): void;
}

const OTHER_TOKEN = "a different bootstrap token";

/** Describes the cluster that a member is waiting for. */
function describeCluster({ bootstrap, restored }: Identity): string {
  const [digest = "", revisionBump] = restored?.digest.split(" ") ?? [];
  const bump = restored?.startRevision === undefined ? `by ${revisionBump}` : "to the time of the restore";
  const bumped = revisionBump === "0" ? "" : ` with the revision bumped ${bump}`;
  const backup = `, restored from backup ${digest.slice(0, 16)}${bumped}`;
  const content = restored === undefined ? "" : backup;
  return `a cluster bootstrapped with ${formatBootstrapList(bootstrap!)}${content}`;
}

/** Another member of the bootstrap list. */
interface BootstrapPeer {
  readonly name: string;
  readonly address: string;
  /** The member's last request, in which it described itself. */
  lastRequest: BootstrapRequest | undefined;
  /** The kind of the member's last response. Undefined if there was none, and `problem` says why. */
  lastResponse: BootstrapResponse["kind"] | undefined;
  /** If the last response was a rejection: when the first in a row arrived, and when the last one was requested. */
  rejected: { readonly since: number; readonly until: number } | undefined;
  /** Since when the member has continuously reported a cluster with a leader. */
  hasLeaderSince: number | undefined;
  problem: string;
  isPolling: boolean;
  /** Whether something changed since the in-flight request was sent. */
  needsRepoll: boolean;
  backoffMs: number;
  timer: Timer | undefined;
}

export class ClusterBootstrap {
  /** Whether a disk write, which may activate this member, is in flight. */
  isSaving = false;
  readonly #options: ClusterBootstrapOptions;
  readonly #peers: readonly BootstrapPeer[];
  readonly #bootstrapLeader: string;
  #identity: Identity;
  #isClosed = false;

  constructor(options: ClusterBootstrapOptions) {
    this.#options = options;
    this.#identity = options.identity;
    const members = sortedInitialMembers(options.identity.bootstrap!);
    assert(options.identity.phase !== "active", "an active member never bootstraps again");
    this.#bootstrapLeader = members[0]!.name;
    this.#peers = members
      .filter(({ name }) => name !== options.identity.name)
      .map((member) => ({
        ...member,
        lastRequest: undefined,
        lastResponse: undefined,
        rejected: undefined,
        hasLeaderSince: undefined,
        problem: "",
        isPolling: false,
        needsRepoll: false,
        backoffMs: 0,
        timer: undefined,
      }));
    for (const peer of this.#peers) this.#pollNow(peer);
  }

  close(): void {
    this.#isClosed = true;
    for (const { timer } of this.#peers) timer?.cancel();
  }

  /** Describes what this member is waiting for. */
  waitsFor(): string {
    const missing = this.#peers.flatMap(({ name, address, lastResponse, problem }) => {
      if (lastResponse === undefined) return [`${name} at ${address}${problem === "" ? "" : `: ${problem}`}`];
      if (lastResponse === "lost") return [`${name} at ${address}, which already has a cluster`];
      return lastResponse === "other" ? [`${name} at ${address}, which belongs to a different cluster`] : [];
    });
    if (missing.length > 0) return missing.join(", ");
    return this.#isBootstrapLeader
      ? "all members to persist the initial configuration"
      : `${this.#bootstrapLeader}, the bootstrap leader, which is waiting for all members`;
  }

  /** Polls a member that dialed this one, since it must have a cluster by now. */
  onDialed(name: string): void {
    const peer = this.#peers.find((member) => member.name === name);
    if (peer !== undefined) this.#pollNow(peer);
  }

  /** Responds to another member that is waiting to bootstrap. */
  handleRequest(request: BootstrapRequest): BootstrapResponse {
    const { member } = request;
    const ownRequest = this.#createRequest();
    const peer = this.#peers.find(({ name }) => name === member.name);
    if (peer === undefined || request.list !== ownRequest.list || request.backup !== ownRequest.backup) {
      this.#options.logger.onClusterMismatch(member.name, `it is waiting for ${request.waitsFor}`);
      const isSelf = member.name === ownRequest.member.name;
      return { kind: "other", reason: isSelf ? `this is ${member.name} itself` : `it is waiting for ${ownRequest.waitsFor}` };
    }
    // The members of such a cluster could never connect to each other.
    if (request.protocol !== PEER_PROTOCOL) {
      const reason = "it uses another peer protocol; run the same version of d-engine on all members";
      this.#options.logger.onClusterMismatch(member.name, reason);
      return { kind: "other", reason };
    }
    // A member without a token matches any token.
    if (request.token !== undefined && ownRequest.token !== undefined && request.token !== ownRequest.token)
      return { kind: "other", reason: `it is waiting for a cluster with ${OTHER_TOKEN}` };
    const hasChanged = peer.lastRequest?.member.incarnation !== member.incarnation || peer.lastRequest.holds !== request.holds;
    peer.lastRequest = request;
    if (this.#isBootstrapLeader) this.#proposeOrActivate();
    else if (hasChanged && peer.name === this.#bootstrapLeader) this.#pollNow(peer);
    const { phase, clusterId, initialBase, restored } = this.#identity;
    const isListed = initialBase?.configuration.members.some(({ incarnation }) => incarnation === member.incarnation) === true;
    if (!this.#isBootstrapLeader || this.isSaving || phase !== "pending" || !isListed) return { kind: "wait" };
    return { kind: "propose", clusterId, initialBase: initialBase!, startRevision: restored?.startRevision };
  }

  get #isBootstrapLeader(): boolean {
    return this.#identity.name === this.#bootstrapLeader;
  }

  #createRequest(): BootstrapRequest {
    const { name, bootstrap, restored, phase, clusterId } = this.#identity;
    return {
      member: initialRecord(this.#identity, bootstrap![name]!),
      list: listDigest(bootstrap!),
      token: tokenDigest(this.#options.bootstrapToken),
      backup: restored?.digest,
      startRevision: restored?.startRevision,
      protocol: PEER_PROTOCOL,
      featureLevel: FEATURE_LEVEL,
      waitsFor: describeCluster(this.#identity),
      holds: phase === "pending" ? clusterId : undefined,
    };
  }

  /** Polls the member immediately, because something changed on either side. */
  #pollNow(peer: BootstrapPeer): void {
    peer.backoffMs = BOOTSTRAP_POLL_MS_MIN;
    this.#poll(peer);
  }

  #poll(peer: BootstrapPeer): void {
    if (this.#isClosed) return;
    peer.timer?.cancel();
    if (peer.isPolling) {
      peer.needsRepoll = true;
      return;
    }
    // The pending write may activate this member, and active members do not poll.
    if (this.isSaving) return this.#schedulePoll(peer);
    peer.isPolling = true;
    peer.needsRepoll = false;
    const { clock } = this.#options;
    const sentAt = clock.now();
    this.#options.sendRequest(peer, encodeBootstrapRequest(this.#createRequest()), (bytes, problem) => {
      peer.isPolling = false;
      peer.problem = problem;
      if (this.#isClosed) return;
      const response = bytes === undefined ? undefined : decodeBootstrapResponse(bytes);
      peer.lastResponse = response?.kind;
      peer.rejected = response?.kind === "lost" ? { since: peer.rejected?.since ?? clock.now(), until: sentAt } : undefined;
      peer.hasLeaderSince = response?.kind === "lost" && response.hasLeader ? (peer.hasLeaderSince ?? clock.now()) : undefined;
      if (response !== undefined && !this.isSaving) this.#onResponse(peer, response);
      if (peer.needsRepoll) this.#poll(peer);
      else if (!this.#isClosed) this.#schedulePoll(peer);
    });
  }

  #schedulePoll(peer: BootstrapPeer): void {
    peer.timer = this.#options.clock.setTimer(peer.backoffMs, () => this.#poll(peer));
    peer.backoffMs = nextBackoff(peer.backoffMs, BOOTSTRAP_POLL_MS_MIN, BOOTSTRAP_POLL_MS_MAX);
  }

  #onResponse(peer: BootstrapPeer, response: BootstrapResponse): void {
    const { phase, clusterId } = this.#identity;
    switch (response.kind) {
      case "wait":
        return;
      case "propose":
        if (peer.name === this.#bootstrapLeader) this.#onProposal(response);
        return;
      case "active":
        if (phase === "pending" && response.clusterId === clusterId) this.#activate();
        return;
      case "other":
        return this.#options.logger.onClusterMismatch(peer.name, response.reason);
      case "lost": {
        this.#options.logger.onDataDirectoryMismatch(peer.name, response.reason);
        // Any process may be listening at the address of a member that is down, so one rejection
        // proves little, and only concurrent rejections count. One suffices, however, if a quorum
        // of the current members backs it, since many members of the list may have left.
        const rejections = this.#countConcurrentRejections();
        const hasLeaderMs = this.#options.clock.now() - (peer.hasLeaderSince ?? Number.POSITIVE_INFINITY);
        const hasLeader = hasLeaderMs >= BOOTSTRAP_LEADER_PROOF_TIMEOUTS * this.#options.electionTimeoutMs;
        if (hasLeader || 2 * rejections > this.#peers.length + 1) this.#options.onLost(response.reason);
      }
    }
  }

  /** A member's last response may be old, so it counts only if it was requested after all of them had begun to reject. */
  #countConcurrentRejections(): number {
    const periods = this.#peers.flatMap(({ rejected }) => rejected ?? []);
    const latestStart = Math.max(...periods.map(({ since }) => since));
    return periods.filter(({ until }) => until >= latestStart).length;
  }

  /** Coordinator only. Proposes or activates the cluster as soon as all others are ready. */
  #proposeOrActivate(): void {
    assert(this.#isBootstrapLeader, "only the coordinator proposes a cluster");
    const requests = this.#peers.flatMap((peer) => peer.lastRequest ?? []);
    if (this.#isClosed || this.isSaving || requests.length < this.#peers.length) return;
    if (this.#options.emptyClusterError !== undefined) return this.#options.onFailed(this.#options.emptyClusterError);
    const identity = withStartRevision(
      this.#identity,
      requests.map(({ startRevision }) => startRevision),
    );
    const { phase, clusterId, initialBase, restored } = identity;
    const members = [this.#createRequest(), ...requests].map(({ member }) => member);
    const commonLevel = Math.min(FEATURE_LEVEL, ...requests.map(({ featureLevel }) => featureLevel));
    const nextBase = createInitialBase(members, restored, restored === undefined ? commonLevel : undefined);
    const isRaised = restored?.startRevision !== this.#identity.restored?.startRevision;
    if (phase === "pending" && !isRaised && isSameInitialBase(initialBase!, nextBase)) {
      if (requests.every(({ holds }) => holds === clusterId)) this.#activate();
      return;
    }
    this.#save({ ...identity, phase: "pending", clusterId: randomId(this.#options.random), initialBase: nextBase }, () => {
      for (const peer of this.#peers) this.#pollNow(peer);
      this.#proposeOrActivate();
    });
  }

  #onProposal({ clusterId, initialBase, startRevision }: BootstrapResponse & { readonly kind: "propose" }): void {
    const identity = withStartRevision(this.#identity, [startRevision]);
    const { memberId, incarnation, restored } = identity;
    if (this.#identity.clusterId === clusterId) return;
    // Ignore a level that this build does not support. The coordinator may have heard from this member before it restarted with
    // an older version.
    if (!isSupportedLevel(initialBase.configuration.featureLevel)) return;
    const ownRecord = initialBase.configuration.members.find(({ id }) => id === memberId);
    if (ownRecord?.incarnation !== incarnation) return;
    // Cannot happen as long as members with different backups reject each other. If it did, their
    // data would diverge.
    if (initialBase.lastIncludedIndex !== (restored?.index ?? 1) || initialBase.clockMs !== (restored?.clockMs ?? 0)) return;
    if (startRevision !== restored?.startRevision) return;
    this.#save({ ...identity, phase: "pending", clusterId, initialBase }, () => this.onDialed(this.#bootstrapLeader));
  }

  #activate(): void {
    assert(this.#identity.phase === "pending", "a member stores the initial configuration before it becomes active");
    this.#save({ ...this.#identity, phase: "active" }, () => {
      this.close();
      this.#options.onActive(this.#identity);
    });
  }

  #save(identity: Identity, onSaved: () => void): void {
    assert(!this.isSaving, "one identity is written at a time");
    this.isSaving = true;
    this.#options.save(identity).then(
      () => {
        this.isSaving = false;
        if (this.#isClosed) return;
        this.#identity = identity;
        onSaved();
      },
      (error: unknown) => {
        this.close();
        this.#options.onFailed(asEngineError(error));
      },
    );
  }
}

/** Responds to a member that is waiting to bootstrap, when this one has a cluster or is about to join one. */
export function respondToBootstrapRequest(
  context: NodeContext,
  lostDisks: LostDisks,
  { member, list, token, holds }: BootstrapRequest,
): BootstrapResponse {
  const { identity, options, raft } = context;
  if (raft === undefined) return { kind: "wait" };
  const { clusterId, restored } = identity;
  if (holds === clusterId) return { kind: "active", clusterId };
  const recorded = raft.configuration.members.find(({ name }) => name === member.name);
  // A member that joined may not have been given a list.
  const ownList = identity.bootstrap ?? options.bootstrap;
  const isSameList = ownList !== undefined && listDigest(ownList) === list;
  const isRecovered = restored?.lostCluster !== undefined;
  const origin = isRecovered ? ", which was recovered from a surviving member of a lost cluster. Join it" : "";
  const description = `this member belongs to cluster ${clusterId}${origin}`;
  if (!isSameList && recorded?.peerAddress !== member.peerAddress)
    return {
      kind: "other",
      reason: ownList === undefined ? description : `${description}, bootstrapped with ${formatBootstrapList(ownList)}`,
    };
  // A member that joined was not necessarily given the token of its cluster.
  const isTokenKnown = options.bootstrapToken !== undefined || !hasJoined(identity);
  if (token !== undefined && isTokenKnown && token !== tokenDigest(options.bootstrapToken))
    return { kind: "other", reason: `${description}, and uses ${OTHER_TOKEN}` };
  const hasLeader = raft.leader !== undefined;
  if (recorded === undefined) {
    const reason = isRecovered ? description : `${description}, of which ${member.name} is no longer a member`;
    return { kind: "lost", reason, hasLeader };
  }
  lostDisks.record(recorded.id);
  const { advice } = lostDisks;
  const reason = `${description}, which has recorded a different data directory for ${member.name}`;
  return { kind: "lost", reason: advice === undefined ? reason : `${reason}: ${advice}`, hasLeader };
}
