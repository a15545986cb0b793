/**
 * Decides whether a starting replica resumes, joins, bootstraps or succeeds a cluster, following the table in
 * docs/decisions/090-record-generations-in-a-ledger.md. Each step starts from what the ledger and the disk say,
 * so a restart after a crash is just another step. It takes time, randomness and I/O only from its host, so the
 * simulator runs it as it is.
 */
import { throwIfCallAborted } from "../../client/calls/client-context.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { withoutSharedEndpoints } from "../../host/address.ts";
import { nextBackoff } from "../../host/backoff.ts";
import { randomId } from "../../host/random.ts";
import type { Identity } from "../../node/context/node-context.ts";
import { isDialOnly, type NodeOptions } from "../../node/context/node-options.ts";
import { leaderQuery } from "../../node/frames/join-frames.ts";
import { RECOVERY_REVISION_BUMP } from "../../node/limits.ts";
import { checkDialOnly } from "../../node/membership/identity/identity.ts";
import { copyError, isCopyError } from "../node/twins.ts";
import { describeRecovery } from "../../protocol/status-warnings.ts";
import type { EmbeddedEngine } from "../../engine/embedded-engine.ts";
import {
  DISCOVERY_CHECK_MS,
  DISCOVERY_LOG_INTERVAL_MS,
  DISCOVERY_POLL_MS_MAX,
  DISCOVERY_POLL_MS_MIN,
  LEADER_SILENCE_MS,
} from "../limits.ts";
import { LeaderWatch, type ClusterPhase } from "../ledger/leader-watch.ts";
import { withoutSocketPaths, type Generation, type GenerationClaim, Ledger, type MemberRun } from "../ledger/ledger.ts";
import {
  isPrepared,
  preparedRevision,
  ReplicaDirectory,
  type InitialMember,
  type ReplicaDisk,
  type StartingState,
} from "./replica-directory.ts";
import { Replica, type ReplicaContext } from "../running/replica.ts";
import { claimNextRun, isLastRun } from "../ledger/run-claim.ts";
import type { PredecessorReader, PredecessorReaderOptions } from "./predecessor-reader.ts";
import { StoreVerifier } from "../ledger/store-verifier.ts";
import { describeBootstrap, WaitReporter, createLearnerWait, type WaitingNode, type WaitReporterHost } from "./wait-reporter.ts";
import { isBucketMisconfigured, remote, toWait, Wait } from "./wait.ts";
import { Wakeup } from "../../host/wakeup.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { assert } from "../../core/assert.ts";

/** How often a starting replica asks its node whether a peer has admitted it. Far less than a request to the bucket takes. */
const ADMISSION_POLL_MS = 10;
/** It waits up to this long after the fence for the upload of a copy that was offered. */
const FENCE_COPY_WAIT_MS = 120_000;
/** Minimum time between repairs of a sealed backup, each of which uploads a base, in case they do not help. */
const DISCOVERY_REPAIR_INTERVAL_MS = 60_000;
/** After a failover of the bucket, a claim waits this long. A running cluster records itself again after a timeout and a poll. */
const DISCOVERY_FAILOVER_WAIT_MS = 15_000;

export interface DiscoveryHost extends WaitReporterHost, Pick<PredecessorReaderOptions, "random"> {
  readonly backup: (PredecessorReaderOptions["backup"] & ReplicaContext["backup"]) | undefined;
  /** Undefined with DNS and no backup. */
  readonly ledger: Ledger | undefined;
  readonly disk: ReplicaDisk;
  /** Opens an engine on the disk, with its backup. */
  open(node: NodeOptions): Promise<EmbeddedEngine>;
  /** Sends a request to a peer, whether or not a node is running. */
  sendRequest(address: string, request: Uint8Array): Promise<Uint8Array>;
}

/** Resolves once the replica is ready. Rejects like Engine.open, and with ABORTED, UNSUPPORTED or the error of a misconfigured bucket. */
export async function discoverCluster(host: DiscoveryHost): Promise<Replica> {
  const discovery = new ClusterDiscovery(host);
  const running = discovery.run().finally(() => discovery.waits.close());
  return await running.catch((error: unknown) => Promise.reject(discovery.waits.explain(error) as Error));
}

const abandonOption = (clusterId: string): string => `abandonCluster: "${clusterId}" (D_ENGINE_ABANDON_CLUSTER)`;

interface AwaitedCluster {
  readonly nonce: string;
  readonly watch: LeaderWatch;
  readonly isAbandoned: boolean;
  /** When to ask its members for their leader, and when one last had one. */
  askAt: number;
  reachedAt: number;
  vanished?: { readonly advice: string; readonly until: number } | undefined;
}

class ClusterDiscovery {
  readonly waits: WaitReporter;
  readonly #host: DiscoveryHost;
  readonly #directory: ReplicaDirectory;
  /** The record of this replica in a cluster that it prepares. */
  readonly #self: InitialMember;
  readonly #store: StoreVerifier | undefined;
  #hasOpened = false;
  #hasJustClaimed = false;
  /** Whether this process has sent a claim or run a node. */
  #mayHaveCluster = false;
  /** The incarnation that an earlier process left in the directory, until this one has claimed its next run. */
  #inherited: string | undefined;
  /** Whether `abandonCluster` was used to replace a lost ledger. The cluster itself may be intact. */
  #hasReplacedLedger = false;
  /** The time of `restoreTo` until a claim shows that it has been restored, and the first generation not yet searched for that. */
  #restoreToMs: number | undefined;
  #unsearched = 1;
  #waiting: AwaitedCluster | undefined;
  #repairedAt = Number.NEGATIVE_INFINITY;
  /** The bucket's epoch when the newest generation was last read, and when this process first saw it. */
  #epoch: string | undefined;
  #epochSeenAt = Number.NEGATIVE_INFINITY;

  constructor(host: DiscoveryHost) {
    this.#host = host;
    this.#restoreToMs = host.discovery.restoreToMs;
    this.waits = new WaitReporter(host, describeBootstrap(host.discovery, host.disk.path));
    this.#directory = new ReplicaDirectory(host.disk, host.random);
    this.#store = host.ledger && new StoreVerifier({ ...host, bucket: host.ledger.bucket });
    const name = host.node.name || host.node.defaultName;
    this.#self = { name, peerAddress: host.node.peer!.advertise, needsClusterLease: host.discovery.recoversAutomatically };
  }

  async run(): Promise<Replica> {
    const { ledger, discovery } = this.#host;
    // A request that was left for an earlier process may no longer be what the operator wants.
    this.#directory.takeBootstrapRequest();
    this.#inherited = this.#directory.readIdentity()?.incarnation;
    for (let delayMs = 0; ;) {
      // If the claim has succeeded, only this replica can seal that cluster.
      if (!this.#hasJustClaimed) throwIfCallAborted(this.#host.discovery.signal);
      this.#hasJustClaimed = false;
      const identity = this.#directory.readIdentity();
      checkDialOnly(identity, this.#host.node);
      try {
        const replica = await (ledger === undefined ? this.#stepWithoutLedger(identity) : this.#step(ledger, identity));
        if (replica !== undefined) return replica;
        delayMs = 0;
      } catch (error) {
        if (!(error instanceof Wait)) throw error;
        throwIfCallAborted(this.#host.discovery.signal);
        this.waits.report(error);
        delayMs = nextBackoff(delayMs, DISCOVERY_POLL_MS_MIN, DISCOVERY_POLL_MS_MAX);
        const cancellation = new Cancellation();
        const undo = cancellation.cancelOnAbort(discovery.signal);
        await cancellation.sleep(this.#host.clock, delayMs);
        undo();
      }
    }
  }

  async #stepWithoutLedger(identity: Identity | undefined): Promise<Replica | void> {
    if (identity?.superseded !== undefined) return this.#archive(identity);
    if (identity !== undefined && this.#isSpent(identity)) return this.#directory.discard(identity);
    if (identity?.clusterId || !this.#hasBootstrapRequest()) return this.#open(undefined, identity);
    if (identity !== undefined) return this.#directory.discard(identity);
    this.#directory.takeBootstrapRequest();
    return this.#directory.prepare(this.#self, 1, undefined);
  }

  #hasBootstrapRequest(): boolean {
    return !isDialOnly(this.#host.node) && this.#directory.hasBootstrapRequest();
  }

  async #step(ledger: Ledger, identity: Identity | undefined): Promise<Replica | void> {
    const newest = await this.#access(this.#readNewest(ledger));
    const number = newest?.number ?? 0;
    if (identity?.superseded !== undefined && newest !== undefined) return this.#setAside(ledger, newest, identity);
    const find = (clusterId: string): Promise<number | undefined> =>
      remote(ledger.find((claim) => claim.clusterId === clusterId, number));
    const recorded = this.#readRecordedCluster(identity);
    if (recorded !== undefined && recorded !== newest?.clusterId && (await find(recorded)) === undefined)
      return this.#handleMissingCluster(ledger, newest, identity, recorded);
    this.#store!.meet(newest);
    const isResumed = identity !== undefined && identity.clusterId === newest?.clusterId && newest.sealedIndex === undefined;
    const run = isResumed ? this.#directory.readRun(identity) : undefined;
    const [phase, isLatest] = await remote(
      Promise.all([
        this.#observe(ledger, newest),
        run === undefined || identity!.incarnation !== this.#inherited || isLastRun(ledger, run),
        // Of two members that restart at new addresses, the second to publish its address sees that of the first.
        isResumed && identity.phase === "active" && ledger.addAddress(identity.clusterId, this.#self.peerAddress),
      ]),
    );
    // Another process may have run on this very directory meanwhile.
    if (run !== undefined && run.nonce !== this.#directory.readRun(run).nonce) return;
    if (!isLatest) return this.#supersede(identity!, "which has been restarted since");
    if (this.#restoreToMs !== undefined) await this.#awaitRestore(ledger, newest, phase);
    const isVacant = phase === "vacant";
    if (phase === "fenced" && (identity === undefined || identity.phase === "joining" || isPrepared(identity)))
      throw new Wait(
        `cluster ${newest!.clusterId} has been fenced; its successor waits 5 seconds, or 30 with automatic recovery, for the copies of survivors and for old locks to expire`,
      );
    if (identity === undefined) return isVacant ? this.#prepare(ledger, newest) : this.#open(newest, identity);
    if (identity.phase === "joining")
      return isVacant || this.#isSpent(identity) ? this.#directory.discard(identity) : this.#open(newest, identity);
    if (identity.clusterId === newest?.clusterId) {
      if (this.#isSpent(identity)) return this.#directory.discard(identity);
      if (newest.sealedIndex !== undefined) return this.#succeedOrRepair(ledger, newest, identity);
      if (!isVacant && phase !== "fenced") return this.#open(newest, identity);
      if (identity.phase === "active") await remote(this.#offerCopy(ledger));
      return this.#archive(identity);
    }
    if (isPrepared(identity)) {
      const isWanted = isVacant && identity.recovery?.restoredToMs === this.#restoreToMs;
      if (!isWanted || identity.generation !== number + 1) return this.#directory.discard(identity);
      const mayHaveForgotten = newest?.sealedIndex !== undefined && newest.sealedEpoch !== this.#epoch;
      if (mayHaveForgotten && this.#host.clock.now() < this.#epochSeenAt + DISCOVERY_FAILOVER_WAIT_MS)
        throw new Wait(`${ledger.url} has failed over since the last seal, and may have forgotten a cluster that is running`);
      const { clusterId, initialBase, recovery } = identity;
      if (initialBase!.configuration.needsClusterLease === true)
        await remote(ledger.addHeartbeat(clusterId, { number: 1, term: 0, isLeased: true }));
      return this.#claim(ledger, number + 1, { clusterId, revision: preparedRevision(identity), recovery });
    }
    const older = await find(identity.clusterId);
    if (older === undefined) return this.#adopt(ledger, newest, identity, phase);
    if (await remote(ledger.has(older, "seal"))) return this.#directory.discard(identity);
    return this.#archive(identity);
  }

  /** Joining the cluster would leave the restore to whichever start follows its next stop, perhaps weeks later. */
  async #awaitRestore(ledger: Ledger, newest: Generation | undefined, phase: ClusterPhase): Promise<void> {
    const option = "restoreTo (D_ENGINE_RESTORE_TO)";
    if (newest === undefined) throw new Wait(`${ledger.url} has no cluster to restore. Check the URL, or remove ${option}`);
    const isRestore = ({ recovery }: GenerationClaim): boolean => recovery?.restoredToMs === this.#restoreToMs;
    if (await remote(ledger.find(isRestore, newest.number, this.#unsearched))) this.#restoreToMs = undefined;
    this.#unsearched = newest.number;
    if (this.#restoreToMs === undefined || phase === "fenced" || phase === "vacant") return;
    throw new Wait(
      `${option} waits until cluster ${newest.clusterId} has stopped. Stop its replicas. If they were killed, also set ${abandonOption(newest.clusterId)}, which takes 40 seconds`,
    );
  }

  #supersede(identity: Identity, evidence: string): Promise<void> {
    const { message } = copyError(identity, { ...this.#host.node, discovered: { clusterId: identity.clusterId } }, evidence);
    return this.#directory.supersede(identity, message);
  }

  /** A superseded member may have the only data that is left, so it stays in place until its cluster is seen to go on without it. */
  async #setAside(ledger: Ledger, newest: Generation, identity: Identity): Promise<void> {
    const phase = await remote(this.#observe(ledger, newest, { asksAtOnce: true }));
    const { clusterId, sealedIndex } = newest;
    if (phase === "running" || phase === "vanished") {
      if (this.#waiting!.watch.evidenceAt === Number.NEGATIVE_INFINITY) {
        // The backup has more than an outdated copy.
        const recover = this.#host.backup === undefined ? "run `d-engine recover --from-survivor` on this directory, and " : "";
        const advice = `. If its other replicas are gone for good, ${recover}start this one once with ${abandonOption(clusterId)}`;
        throw new Wait(
          `${identity.superseded}. Looking for the leader of cluster ${clusterId}${phase === "vanished" ? advice : ""}`,
        );
      }
    } else if (clusterId === identity.clusterId && sealedIndex === undefined && identity.phase === "active")
      await remote(this.#offerCopy(ledger));
    await this.#directory.saveLedgerCluster(identity, clusterId);
    await this.#archive(identity);
  }

  /** Returns the cluster that the ledger must have, unless an operator has since put another one in the directory. */
  #readRecordedCluster(identity: Identity | undefined): string | undefined {
    const recorded = this.#directory.readLedgerCluster();
    if (identity === undefined || identity.phase === "joining" || isPrepared(identity)) return recorded;
    return identity.clusterId === recorded ? recorded : undefined;
  }

  /** A ledger never forgets a cluster, so this is not the directory's ledger, and the real one may have gone on. */
  async #handleMissingCluster(
    ledger: Ledger,
    newest: Generation | undefined,
    identity: Identity | undefined,
    clusterId: string,
  ): Promise<void> {
    if (clusterId !== this.#host.discovery.abandonCluster) {
      const remedy =
        newest === undefined
          ? `If its contents are lost for good, start one replica once with ${abandonOption(clusterId)}`
          : `To give up this directory's data and join cluster ${newest.clusterId}, set ${abandonOption(clusterId)}`;
      throw new Wait(
        `the data directory was used with a bucket that recorded cluster ${clusterId}, but ${ledger.url} has no record of it. Check that this is the right bucket, and that it is mounted. ${remedy}`,
      );
    }
    if (newest === undefined) {
      this.#hasReplacedLedger = true;
      return this.#claim(ledger, 1, { clusterId, revision: 0 });
    }
    if (identity === undefined) return this.#directory.saveLedgerCluster(identity, newest.clusterId);
    return identity.phase === "active" ? this.#archive(identity) : this.#directory.discard(identity);
  }

  /** Returns whether the member was removed, or is an earlier process's attempt to join, perhaps from another address. */
  #isSpent({ phase, removedFrom }: Identity): boolean {
    return removedFrom !== undefined || (phase === "joining" && !this.#hasOpened);
  }

  /** Looks for evidence of a leader, in the bucket and at the cluster's addresses. Fences the cluster if the options say so. */
  async #observe(ledger: Ledger, newest: Generation | undefined, { asksAtOnce = false } = {}): Promise<ClusterPhase> {
    if (newest === undefined || newest.sealedIndex !== undefined) return "vacant";
    const { clock, discovery, log } = this.#host;
    const { clusterId, nonce } = newest;
    if (this.#waiting?.nonce !== nonce) {
      const isAbandoned = clusterId === discovery.abandonCluster && !this.#hasReplacedLedger;
      const mayFence = (isLeased: boolean): boolean =>
        !isDialOnly(this.#host.node) && (isAbandoned || (isLeased && discovery.recoversAutomatically));
      const watch = new LeaderWatch({ ledger, clusterId, clock, mayFence, log });
      this.#waiting = {
        nonce,
        watch,
        isAbandoned,
        reachedAt: Number.NEGATIVE_INFINITY,
        askAt: clock.now() + DISCOVERY_POLL_MS_MAX,
      };
    }
    const waiting = this.#waiting;
    if (asksAtOnce || clock.now() >= waiting.askAt) {
      waiting.askAt = clock.now() + DISCOVERY_POLL_MS_MIN;
      for (const address of await this.#findAddresses(newest)) {
        this.#host.sendRequest(withoutSharedEndpoints(address, this.#self.peerAddress), leaderQuery.encode(clusterId)).then(
          (response) => {
            if (!leaderQuery.isYes(response)) return;
            waiting.watch.onLeader();
            waiting.reachedAt = clock.now();
          },
          () => {}, // Discovered addresses are often stale.
        );
      }
    }
    return waiting.watch.poll();
  }

  async #offerCopy(ledger: Ledger): Promise<void> {
    const { backup, disk, clock, random, log } = this.#host;
    if (backup === undefined) return;
    const revision = await (await import("./surviving-copy.ts")).uploadSurvivingCopy({ ledger, backup, disk, clock, random });
    if (revision !== undefined)
      log({ level: "warn", message: "uploaded this replica's copy for the next cluster", fields: { revision } });
  }

  /** Prepares the empty directory for the generation after `newest`, whose sealed state may have been read already. */
  async #prepare(ledger: Ledger, newest: Generation | undefined, known?: StartingState): Promise<void> {
    const { node, discovery, backup } = this.#host;
    if (node.staysLearner) throw createLearnerWait(node);
    if (newest === undefined) {
      // The cluster that wrote a backup may be running without discovery, or its ledger may have been deleted.
      const clusterId = backup && (await this.#access((await this.#loadPredecessor(ledger)).findBackedUpCluster()));
      if (clusterId !== undefined) return this.#claim(ledger, 1, { clusterId, revision: 0 });
      if (discovery.dnsAddress !== undefined && !this.#directory.takeBootstrapRequest())
        throw new Wait(describeBootstrap(discovery, this.#host.disk.path));
      return this.#directory.prepare(this.#self, 1, undefined);
    }
    const predecessor = await this.#loadPredecessor(ledger);
    const { clusterId, sealedIndex } = newest;
    const isWatched = this.#waiting?.nonce === newest.nonce;
    assert(sealedIndex !== undefined || isWatched, "an unsealed cluster is watched before it is replaced");
    const continuesSeal = sealedIndex !== undefined && this.#restoreToMs === undefined;
    const sealed = continuesSeal ? (known ?? (await remote(predecessor.readSealed(clusterId, sealedIndex)))) : undefined;
    if (sealed === undefined && continuesSeal && clusterId !== discovery.abandonCluster) {
      const problem = backup === undefined ? "this replica has no backup settings" : `${backup.bucket.url} lacks its last writes`;
      const loss = await remote(predecessor.describeLoss(newest));
      throw new Wait(
        `cluster ${clusterId} was sealed, but ${problem}. Fix that, start a replica with the data directory of its last member, or set ${abandonOption(clusterId)}, which loses ${loss}`,
      );
    }
    if (
      sealedIndex === undefined &&
      this.#waiting!.watch.fencedMs < FENCE_COPY_WAIT_MS &&
      (await remote(predecessor.isCopyPending(newest)))
    )
      throw new Wait(`a survivor of cluster ${clusterId} is uploading the most recent copy`);
    const state = sealed ?? (await remote(predecessor.readAbandoned(newest, this.#restoreToMs)));
    const message = state.recovery === undefined ? "continuing from the sealed backup" : describeRecovery(state.recovery);
    const fields = { cluster: clusterId, revision: state.kv.revision };
    this.#host.log({ level: state.recovery === undefined ? "info" : "error", message, fields }, state.recovery && message);
    await this.#directory.saveLedgerCluster(undefined, clusterId);
    await this.#directory.prepare(this.#self, newest.number + 1, state);
  }

  /** The disk that sealed a cluster may be its only complete copy, so it is kept until the backup has been replayed. */
  async #succeedOrRepair(ledger: Ledger, sealed: Generation, identity: Identity): Promise<void> {
    const { backup, clock, discovery, log } = this.#host;
    const { clusterId, sealedIndex } = sealed;
    assert(sealedIndex !== undefined, "only a sealed cluster is succeeded without loss");
    const reading = (await this.#loadPredecessor(ledger)).readSealed(clusterId, sealedIndex);
    const state = await remote(
      reading.catch((error: unknown) => {
        if (EngineError.is(error, "CORRUPT")) return undefined;
        throw error;
      }),
    );
    if (state !== undefined || !(await this.#directory.hasSealed(identity))) {
      await this.#directory.discard(identity);
      return this.#prepare(ledger, sealed, state);
    }
    if (backup === undefined && clusterId === discovery.abandonCluster) return this.#archive(identity);
    if (backup === undefined) throw new Wait(`cluster ${clusterId} was sealed, but this replica has no backup settings`);
    if (clock.now() < this.#repairedAt + DISCOVERY_REPAIR_INTERVAL_MS)
      throw new Wait(`${backup.bucket.url} cannot be restored even after a repair; check what deletes or changes its objects`);
    log({ level: "warn", message: "repairing the sealed backup from this data directory", fields: { cluster: clusterId } });
    await this.#open(sealed, identity);
    this.#repairedAt = clock.now();
  }

  /** Handles a cluster that was not created by discovery, such as one that an operator has restored or recovered. */
  #adopt(ledger: Ledger, newest: Generation | undefined, { clusterId, restored }: Identity, phase: ClusterPhase): Promise<void> {
    const bumped = (newest?.revision ?? 0) + (restored === undefined ? 0 : RECOVERY_REVISION_BUMP);
    const revision = Math.max(bumped, restored?.startRevision ?? 0);
    if (clusterId !== "" && (newest === undefined || newest.clusterId === this.#host.discovery.abandonCluster)) {
      if (phase === "running" || phase === "vanished")
        throw new Wait(
          `cluster ${newest!.clusterId} may be replaced only once it has had no leader for ${LEADER_SILENCE_MS / 1_000} seconds`,
        );
      return this.#claim(ledger, (newest?.number ?? 0) + 1, { clusterId, revision });
    }
    const message =
      clusterId === ""
        ? "the data directory was created for a `bootstrap` list, and its cluster has not formed yet: start it without `discovery` first"
        : `the data directory belongs to cluster ${clusterId}, but ${ledger.url} belongs to cluster ${newest!.clusterId}. To replace that cluster with this directory, as after a restore, stop its replicas and set ${abandonOption(newest!.clusterId)}. To restore a time without a directory, set restoreTo (D_ENGINE_RESTORE_TO) on empty replicas. To give up this directory's data and join, empty it`;
    throw new EngineError("INCOMPATIBLE", message, { resource: "cluster", found: clusterId, supported: newest?.clusterId ?? "" });
  }

  async #claim(ledger: Ledger, number: number, claim: Omit<GenerationClaim, "address" | "nonce">): Promise<void> {
    if (isDialOnly(this.#host.node)) throw createLearnerWait(this.#host.node);
    await this.#access(this.#store!.verifyForClaim());
    throwIfCallAborted(this.#host.discovery.signal);
    this.#mayHaveCluster = true;
    await remote(ledger.claim(number, { ...claim, address: this.#self.peerAddress, nonce: randomId(this.#host.random) }));
    this.#hasJustClaimed = true;
  }

  /** Runs a node until it is ready. Returns nothing if the situation has changed, and the node is closed. */
  async #open(generation: Generation | undefined, identity: Identity | undefined): Promise<Replica | void> {
    const { ledger, node, backup, discovery, random, log } = this.#host;
    if (generation !== undefined) await this.#directory.saveLedgerCluster(identity, generation.clusterId);
    const isClaimant = identity?.phase === "pending";
    const join = isClaimant && generation !== undefined ? [this.#self.peerAddress] : await this.#findAddresses(generation);
    if (generation !== undefined) await this.#access(this.#store!.verify());
    const { durableIndexes, configurationIndex } = (identity && this.#waiting?.watch.heartbeat) ?? {};
    const last = identity && this.#directory.readRun(identity);
    const durableIndex = identity && durableIndexes?.[identity.memberId];
    const discovered = { clusterId: generation?.clusterId, durableIndex, configurationIndex };
    let engine: EmbeddedEngine;
    try {
      engine = await this.#host.open({ ...node, join, discovered });
    } catch (error) {
      if (isCopyError(error) && identity !== undefined) return this.#directory.supersede(identity, error.message);
      throw error;
    }
    this.#hasOpened = this.#mayHaveCluster = true;
    const isInherited = generation !== undefined && identity !== undefined && identity.incarnation === this.#inherited;
    const run = isInherited ? this.#claimRun(ledger!, last!, engine) : this.#readOwnRun(generation);
    const onOfferFailed = (error: unknown): void =>
      log({ level: "error", message: "failed to upload this replica's copy", fields: { reason: messageOf(error) } });
    const replica = new Replica(engine, {
      node,
      ledger,
      backup,
      store: this.#store,
      generation,
      epoch: this.#epoch,
      recoversAutomatically: discovery.recoversAutomatically,
      run: run.catch(() => undefined),
      author: randomId(random),
      offerCopy: () => this.#offerCopy(ledger!).catch(onOfferFailed),
    });
    let leave = false;
    const stopWatching = this.waits.watchNode(() => this.#inspect(replica, generation, join));
    try {
      const isReady = await Promise.all([run, remote(replica.checkWins())])
        .then(([claimed]) => claimed !== undefined && this.#waitUntilReady(replica, generation, join))
        .finally(stopWatching);
      if (isReady) {
        this.#directory.takeBootstrapRequest();
        if (isClaimant && identity.restored !== undefined) await replica.waitForFirstBase();
        replica.start(await this.#readOwnRun(generation));
        return replica;
      }
      leave = replica.hasResigned;
    } catch (error) {
      await engine.close({ leave: EngineError.is(error, "ABORTED") });
      if (EngineError.is(error, "ABORTED") || this.#directory.readIdentity()?.superseded === undefined) throw error;
    }
    await engine.close({ leave });
    const closed = this.#directory.readIdentity();
    // This member's own leadership is no evidence that the cluster goes on without it.
    if (closed?.superseded !== undefined) this.#waiting = undefined;
    else if (leave) await this.#directory.discard(closed!);
  }

  /** A joining node does not know its cluster yet. */
  async #readOwnRun(generation: Generation | undefined): Promise<MemberRun> {
    const { incarnation } = this.#directory.readIdentity()!;
    return this.#directory.readRun({ incarnation, clusterId: generation?.clusterId ?? "" });
  }

  /** Returns undefined if the next step must look again. The claim stops a twin, so it waits until the node and its peers have found none. */
  async #claimRun(ledger: Ledger, last: MemberRun, engine: EmbeddedEngine): Promise<MemberRun | undefined> {
    const { calls, clock } = internalsOf(engine)!.context;
    while ((await calls.inspect(DISCOVERY_CHECK_MS).reply).inspection.awaitsAdmission === true)
      await new Wakeup(clock).wait(ADMISSION_POLL_MS);
    if (engine.state.kind === "failed") throw engine.state.error;
    if (this.#directory.readRun(last).nonce !== last.nonce) return undefined;
    const run = await remote(claimNextRun(ledger, this.#directory, last, this.#host.random));
    if (run !== undefined) this.#inherited = undefined;
    return run;
  }

  async #findAddresses(generation: Generation | undefined): Promise<readonly string[]> {
    const { ledger, discovery } = this.#host;
    const published = generation === undefined ? [] : await remote(ledger!.readAddresses(generation.clusterId));
    const addresses = [
      ...published.filter((address) => address !== this.#self.peerAddress).flatMap(withoutSocketPaths),
      ...[discovery.dnsAddress ?? []].flat(),
    ];
    return addresses.length > 0 ? addresses : withoutSocketPaths(generation!.address);
  }

  async #waitUntilReady(replica: Replica, generation: Generation | undefined, join: readonly string[]): Promise<boolean> {
    const { engine } = replica;
    const { signal } = this.#host.discovery;
    for (let delayMs = 0; ;) {
      delayMs = nextBackoff(delayMs, DISCOVERY_POLL_MS_MIN, DISCOVERY_POLL_MS_MAX);
      await engine.waitReady({ timeoutMs: delayMs, signal }).catch(() => {}); // The state says why.
      throwIfCallAborted(this.#host.discovery.signal);
      const { state } = engine;
      if (state.kind === "failed") throw state.error;
      if (state.kind === "removed" || state.kind === "closed") return false;
      if (replica.status.isSealed === true) return this.#finishSeal(replica, generation?.sealedIndex !== undefined);
      if (state.kind === "ready" || state.kind === "full" || state.kind === "corrupt") return !replica.hasResigned;
      this.waits.checkJoinKey(this.#inspect(replica, generation, join));
      if (engine.leader() !== undefined) this.#waiting?.watch.onLeader();
      else if (await this.#hasChanged(replica, generation, join)) return false;
    }
  }

  #inspect({ status }: Replica, generation: Generation | undefined, join: readonly string[]): WaitingNode {
    const { watch, reachedAt = Number.NEGATIVE_INFINITY, vanished, isAbandoned } = this.#waiting ?? {};
    const leaderAt = watch?.evidenceAt ?? Number.NEGATIVE_INFINITY;
    const cluster = generation && { clusterId: generation.clusterId, leaderAt, reachedAt, advice: vanished?.advice, isAbandoned };
    return { status, join, cluster };
  }

  async #finishSeal(replica: Replica, needsBase: boolean): Promise<false> {
    if (isDialOnly(this.#host.node)) throw createLearnerWait(this.#host.node);
    const { signal } = this.#host.discovery;
    // Closing the engine ends an upload that is waiting for the bucket.
    const abort = (): void => void replica.engine.close({ leave: false });
    signal?.addEventListener("abort", abort);
    await remote(replica.finishSeal({ needsBase })).finally(() => signal?.removeEventListener("abort", abort));
    return false;
  }

  /** Returns whether a node without a leader should make way for another step. */
  async #hasChanged(replica: Replica, generation: Generation | undefined, join: readonly string[]): Promise<boolean> {
    const { engine } = replica;
    const { ledger, clock } = this.#host;
    if (generation === undefined) return engine.clusterId === "" && this.#hasBootstrapRequest();
    try {
      const newest = await this.#readNewest(ledger!);
      if (newest?.number !== generation.number || newest.sealedIndex !== undefined) return true;
      if (engine.leader() !== undefined) return false;
      const phase = await this.#observe(ledger!, newest);
      if (phase === "fenced" || phase === "vacant") return true;
      const hasNewAddress = (await this.#findAddresses(newest)).some((address) => !join.includes(address));
      // The leader may have connected meanwhile. The new address is then just that of another replica that is joining.
      if (engine.leader() !== undefined) return false;
      if (hasNewAddress) return true;
      const waiting = this.#waiting!;
      if (phase !== "vanished") waiting.vanished = undefined;
      else if (clock.now() >= (waiting.vanished?.until ?? 0))
        waiting.vanished = {
          advice: await this.#describeVanished(ledger!, newest),
          until: clock.now() + DISCOVERY_LOG_INTERVAL_MS,
        };
    } catch (error) {
      if (EngineError.is(error, "ABORTED")) throw error;
      this.waits.report(toWait(error));
    }
    return false;
  }

  #readNewest(ledger: Ledger): Promise<Generation | undefined> {
    const read = ledger.bucket.readEpoch?.().then((epoch) => {
      if (epoch !== this.#epoch) [this.#epoch, this.#epochSeenAt] = [epoch, this.#host.clock.now()];
      return new Ledger(ledger.bucket, epoch).readNewest();
    });
    // If the claim has succeeded, only this replica can seal that cluster.
    return this.waits.watchRead(
      ledger.url,
      read ?? ledger.readNewest(),
      this.#mayHaveCluster ? undefined : this.#host.discovery.signal,
    );
  }

  /** Like remote(), but rejects what only other settings can fix, unless the cluster may depend on this process by now. */
  #access<T>(request: Promise<T>): Promise<T> {
    return request.catch((error: unknown) => {
      const hasWorked = this.#mayHaveCluster || this.#host.discovery.isRejoining === true;
      if (EngineError.is(error, "ABORTED") || (!hasWorked && isBucketMisconfigured(error))) throw error;
      return remote(request);
    });
  }

  async #describeVanished(ledger: Ledger, generation: Generation): Promise<string> {
    const { clusterId } = generation;
    const loss = await (await this.#loadPredecessor(ledger)).describeLoss(generation);
    return `cluster ${clusterId} was not sealed and has no reachable leader, but may only be partitioned. If its replicas are gone for good, start one with ${abandonOption(clusterId)}. That loses ${loss}`;
  }

  async #loadPredecessor(ledger: Ledger): Promise<PredecessorReader> {
    const { backup, clock, random, discovery } = this.#host;
    const module = await import("./predecessor-reader.ts");
    return new module.PredecessorReader({ ledger, backup, clock, random, signal: discovery.signal });
  }

  async #archive(identity: Identity): Promise<void> {
    const fields = { cluster: identity.clusterId, directory: await this.#directory.archive(identity) };
    const { superseded: reason } = identity;
    if (reason === undefined)
      this.#host.log({ level: "warn", message: "kept the files of a member of an abandoned cluster", fields });
    else {
      const message = "kept the files of a superseded member";
      this.#host.log({ level: "warn", message, fields: { ...fields, reason } }, `${message} in ${fields.directory}: ${reason}`);
    }
  }
}
