/** Follows the ledger's newest cluster for a starting replica: which it is, its addresses, and whether it has a leader. */
import { assert } from "../../core/assert.ts";
import { withoutSharedEndpoints } from "../../host/network/address.ts";
import { isDialOnly } from "../../node/context/node-options.ts";
import { leaderQuery } from "../../node/frames/join-frames.ts";
import { isLeasedElsewhere, LeaderWatch, type ClusterPhase, type FencePolicy } from "../ledger/leader-watch.ts";
import { Ledger, withoutSocketPaths, type Generation, type HeartbeatRecord } from "../ledger/ledger.ts";
import { DISCOVERY_LOG_INTERVAL_MS, DISCOVERY_POLL_MS_MAX, DISCOVERY_POLL_MS_MIN, LEADER_SILENCE_MS } from "../limits.ts";
import { describePossibleCopy, describeVanished } from "./operator-advice.ts";
import type { StartupContext } from "./startup-context.ts";
import type { ClusterEvidence } from "./wait-reporter.ts";
import { waitOnFailure } from "./wait.ts";

/** After a failover of the bucket, a claim waits this long. A running cluster records itself again after a timeout and a poll. */
const DISCOVERY_FAILOVER_WAIT_MS = 15_000;

/** An unsealed generation. */
interface WatchedCluster {
  readonly nonce: string;
  readonly watch: LeaderWatch;
  readonly isAbandoned: boolean;
  /** When to ask its members for their leader next. */
  askAt: number;
  /** When one of them last had a leader. */
  reachedAt: number;
  /** What an operator can do now that it has vanished. It is cached, because it takes a listing of the backup. */
  advice?: { readonly text: string; readonly expiresAt: number } | undefined;
}

export class ClusterMonitor {
  /** Whether `abandonCluster` was used to replace a lost ledger. The cluster itself may be intact, so it is not abandoned. */
  hasReplacedLedger = false;
  /** Whether the node that is starting has no vote yet. */
  isLearner = false;
  readonly #context: StartupContext;
  #watched: WatchedCluster | undefined;
  #epoch: string | undefined;
  /** Only for a bucket with epochs. */
  #newest: Generation | undefined;
  #epochSeenAt = Number.NEGATIVE_INFINITY;

  constructor(context: StartupContext) {
    this.#context = context;
  }

  /** The bucket's epoch when the newest generation was last read, if it has epochs. */
  get epoch(): string | undefined {
    return this.#epoch;
  }

  /** The newest heartbeat at the last poll. */
  get heartbeat(): HeartbeatRecord | undefined {
    return this.#watched?.watch.heartbeat;
  }

  /** Whether the newest cluster was fenced while its backup was synchronous. */
  get isResumable(): boolean {
    return this.#watched?.watch.isResumable === true;
  }

  /** Returns whether the newest cluster, whose phase has just been read, cannot serve since a failover of the bucket. */
  isLeasedElsewhere(newest: Generation | undefined): boolean {
    const { recoversAutomatically } = this.#context.host.discovery;
    if (newest === undefined || newest.sealedIndex !== undefined) return false;
    return isLeasedElsewhere(this.heartbeat, newest, { epoch: this.#epoch, recoversAutomatically });
  }

  get hasSeenLeader(): boolean {
    return this.#leaderSeenAt !== Number.NEGATIVE_INFINITY;
  }

  get #leaderSeenAt(): number {
    return this.#watched?.watch.evidenceAt ?? Number.NEGATIVE_INFINITY;
  }

  /** Rejects as the ledger does, or with ABORTED. */
  readNewest(ledger: Ledger): Promise<Generation | undefined> {
    const { host, waits, mayHaveCluster } = this.#context;
    const readInEpoch = ledger.bucket.readEpoch?.().then(async (epoch) => {
      if (epoch !== this.#epoch) this.#epochSeenAt = host.clock.now();
      this.#epoch = epoch;
      return (this.#newest = await new Ledger(ledger.bucket, epoch).readNewest());
    });
    // If a claim has succeeded, only this replica can seal that cluster, so it must not give up before it knows.
    const signal = mayHaveCluster ? undefined : host.discovery.signal;
    return waits.watchRead(ledger.url, readInEpoch ?? ledger.readNewest(), signal);
  }

  /** Returns whether the bucket has failed over since this generation was sealed, and so may have lost its successors. */
  hasFailedOverSinceSeal(newest: Generation | undefined): boolean {
    return newest?.sealedIndex !== undefined && newest.sealedEpoch !== this.#epoch;
  }

  /** Returns whether such a successor may be running, and has yet to repeat its claim. */
  mayHaveLostClaim(newest: Generation | undefined): boolean {
    const { clock } = this.#context.host;
    return this.hasFailedOverSinceSeal(newest) && clock.now() < this.#epochSeenAt + DISCOVERY_FAILOVER_WAIT_MS;
  }

  /** Whether the newest cluster last wrote to another server or table than this one, as after a failover or a copy. */
  get hasMoved(): boolean {
    const epoch = this.#newest?.sealedEpoch ?? this.heartbeat?.epoch;
    return epoch !== undefined && epoch !== this.#epoch;
  }

  /**
   * Whether the database may be a copy, because no leader seems to write to it. A storage-level branch can keep its epoch, so the
   * age of the heartbeat counts too. A wrong clock only delays a join until the next heartbeat.
   */
  get isLedgerStale(): boolean {
    const timeMs = this.heartbeat?.timeMs;
    if (timeMs === undefined || this.#watched!.watch.hasSeenHeartbeat) return false;
    return this.hasMoved || this.#context.host.clock.wallNow() > timeMs + LEADER_SILENCE_MS;
  }

  /** Looks for evidence of a leader, in the bucket and at the cluster's addresses. Fences the cluster if the options say so. */
  async readPhase(
    ledger: Ledger,
    newest: Generation | undefined,
    { asksAtOnce = false }: { readonly asksAtOnce?: boolean } = {},
  ): Promise<ClusterPhase> {
    if (newest === undefined || newest.sealedIndex !== undefined) return "replaceable";
    const { clock } = this.#context.host;
    if (this.#watched?.nonce !== newest.nonce) this.#watched = this.#watch(ledger, newest);
    const watched = this.#watched;
    if (asksAtOnce || clock.now() >= watched.askAt) {
      watched.askAt = clock.now() + DISCOVERY_POLL_MS_MIN;
      for (const address of await this.findAddresses(newest)) this.#askForLeader(address, newest.clusterId, watched);
    }
    return watched.watch.poll();
  }

  #watch(ledger: Ledger, { clusterId, nonce }: Generation): WatchedCluster {
    const { host, directory } = this.#context;
    const { clock, discovery, node, backup, log } = host;
    const isAbandoned = clusterId === discovery.abandonCluster && !this.hasReplacedLedger;
    const getFencePolicy = (): FencePolicy => {
      const mayFormQuorum = directory.readIdentity()?.clusterId === clusterId && !this.isLearner;
      const resumes = backup && (mayFormQuorum ? "patiently" : "promptly");
      return isDialOnly(node) ? {} : { isAbandoned, recovers: discovery.recoversAutomatically, resumes };
    };
    const getLedger = (): Ledger => new Ledger(ledger.bucket, this.#epoch);
    const watch = new LeaderWatch({ getLedger, clusterId, clock, getFencePolicy, log });
    return { nonce, watch, isAbandoned, reachedAt: Number.NEGATIVE_INFINITY, askAt: clock.now() + DISCOVERY_POLL_MS_MAX };
  }

  #askForLeader(address: string, clusterId: string, watched: WatchedCluster): void {
    const { host, self } = this.#context;
    host.sendRequest(withoutSharedEndpoints(address, self.peerAddress), leaderQuery.encode(clusterId)).then(
      (response) => {
        if (!leaderQuery.isYes(response)) return;
        watched.watch.onLeader();
        watched.reachedAt = host.clock.now();
      },
      () => {}, // Discovered addresses are often stale.
    );
  }

  /** Returns the addresses at which members may be listening. `generation` is undefined without a ledger. */
  async findAddresses(generation: Generation | undefined): Promise<readonly string[]> {
    const { host, self } = this.#context;
    const published = generation === undefined ? [] : await waitOnFailure(host.ledger!.readAddresses(generation.clusterId));
    const addresses = published.filter((address) => address !== self.peerAddress).flatMap(withoutSocketPaths);
    const { dnsAddress } = host.discovery;
    if (dnsAddress !== undefined) addresses.push(dnsAddress);
    if (addresses.length > 0) return addresses;
    assert(generation !== undefined, "a replica without a ledger has a DNS name");
    return withoutSocketPaths(generation.address);
  }

  /** Shortens the delay before the next readPhase() if its result is due to change sooner. */
  limitDelay(delayMs: number): number {
    return this.#watched?.watch.limitDelay(delayMs) ?? delayMs;
  }

  /** Called while this replica's node has a leader. */
  onLeader(): void {
    this.#watched?.watch.onLeader();
  }

  /** Drops the evidence of a leader that has been gathered so far. */
  reset(): void {
    this.#watched = undefined;
  }

  assertFenced({ nonce }: Generation): void {
    assert(this.#watched?.nonce === nonce, "an unsealed cluster is watched before it is replaced");
    assert(this.#watched.watch.isFenced, "an unsealed cluster is fenced before it is replaced");
  }

  /** Returns the time since this replica saw the fence of an unsealed generation. */
  fencedMs(generation: Generation): number {
    this.assertFenced(generation);
    return this.#watched!.watch.fencedMs;
  }

  /** Keeps the advice for an operator current, given the phase that readPhase() has just returned. */
  async updateAdvice(ledger: Ledger, generation: Generation, phase: ClusterPhase): Promise<void> {
    const { clock } = this.#context.host;
    const watched = this.#watched;
    assert(watched !== undefined, "a cluster is watched before it is said to have vanished");
    if (phase !== "vanished") watched.advice = undefined;
    else if (clock.now() >= (watched.advice?.expiresAt ?? 0)) {
      const predecessor = await this.#context.loadPredecessorReader(ledger);
      const text = describeVanished(generation.clusterId, await predecessor.describeLoss(generation), this.#context.spell);
      watched.advice = { text, expiresAt: clock.now() + DISCOVERY_LOG_INTERVAL_MS };
    }
  }

  evidenceOf({ clusterId }: Generation): ClusterEvidence {
    const { reachedAt = Number.NEGATIVE_INFINITY, advice, isAbandoned } = this.#watched ?? {};
    const copyAdvice = this.hasMoved ? describePossibleCopy(this.#context.host.ledger!.url, clusterId) : undefined;
    return { clusterId, leaderAt: this.#leaderSeenAt, reachedAt, advice: advice?.text, copyAdvice, isAbandoned };
  }
}
