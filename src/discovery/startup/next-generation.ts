/**
 * Starts a new generation in two steps. A replica first prepares its empty directory, with no data or from the backup, and
 * then claims the generation in the ledger. Any number of replicas may prepare, but only one claim succeeds.
 */
import { tailMarkerName } from "../../backup/log-tail.ts";
import { assert } from "../../core/assert.ts";
import { randomId } from "../../host/random.ts";
import type { Identity } from "../../node/context/node-context.ts";
import { isDialOnly } from "../../node/context/node-options.ts";
import { messageOf } from "../../errors.ts";
import { failedEntryOf } from "../../node/consensus/failed-entry.ts";
import { RECOVERY_REVISION_BUMP } from "../../node/limits.ts";
import { describeRecovery } from "../../protocol/status-warnings.ts";
import type { Generation, GenerationClaim, Ledger } from "../ledger/ledger.ts";
import { SYNCHRONOUS_SILENCE_MS_MIN } from "../../protocol/ledger-messages.ts";
import type { ClusterMonitor } from "./cluster-monitor.ts";
import { describeFailedEntry, describeIncompleteBackup, describeIncompleteTail } from "./operator-advice.ts";
import { isPrepared, preparedRevision, type StartingState } from "./replica-directory.ts";
import type { StartupContext } from "./startup-context.ts";
import { createLearnerWait, describeBootstrap } from "./wait-reporter.ts";
import { Wait, waitOnFailure } from "./wait.ts";

/** A successor waits up to this long after the fence for the upload of a copy that was offered. */
const FENCE_COPY_WAIT_MS = 120_000;
/**
 * A new cluster records no heartbeat until its node has loaded the data. Its claimant therefore asks for this many times as long
 * as its slowest step so far. Two replicas would otherwise fence each other's clusters forever.
 */
const START_MARGIN = 2;
/** It bounds the wait for a claimant that has died. */
const START_MS_MAX = 300_000;

interface PrepareOptions {
  readonly restoreToMs: number | undefined;
  /** The state of the sealed predecessor, if it has been read already. */
  readonly sealedState: StartingState | undefined;
}

/** Methods that cannot go on yet throw Wait. */
export class NextGeneration {
  /** Set when a claim has been written. The caller clears it. */
  hasJustClaimed = false;
  readonly #context: StartupContext;
  readonly #monitor: ClusterMonitor;
  readonly #ledger: Ledger;

  constructor(context: StartupContext, monitor: ClusterMonitor, ledger: Ledger) {
    this.#context = context;
    this.#monitor = monitor;
    this.#ledger = ledger;
  }

  /** Prepares the empty directory for the generation after `newest`. */
  async prepare(newest: Generation | undefined, options: PrepareOptions): Promise<void> {
    const { host, directory, self } = this.#context;
    if (host.node.staysLearner) throw createLearnerWait(host.node);
    if (newest === undefined) return this.#prepareFirst();
    const startedAt = host.clock.now();
    const state = await this.#readStartingState(newest, options);
    const fields = { cluster: newest.clusterId, revision: state.kv.revision };
    if (state.recovery === undefined) {
      const isSealed = newest.sealedIndex !== undefined;
      assert(isSealed || this.#monitor.isResumable, "only a complete backup is succeeded without a record of the loss");
      const message = isSealed
        ? "continuing from the sealed backup"
        : "continuing from the backup of a cluster that has vanished, without loss";
      host.log({ level: "info", message, fields });
    } else {
      const { message } = describeRecovery(state.recovery);
      host.log({ level: state.recovery.isAfterFailover === true ? "warn" : "error", message, fields }, message);
    }
    await directory.saveLedgerCluster(undefined, newest.clusterId);
    await directory.prepare(self, { generation: newest.number + 1, epoch: this.#monitor.epoch }, state);
    // The node is about to load a copy of its own.
    state.kv.dispose();
    this.#context.recordStart(startedAt);
  }

  async #prepareFirst(): Promise<void> {
    const { host, directory, self } = this.#context;
    if (host.backup !== undefined) {
      // The cluster that wrote a backup may be running without discovery, or its ledger may have been deleted.
      const predecessor = await this.#context.loadPredecessorReader(this.#ledger);
      const clusterId = await this.#context.waitUnlessMisconfigured(predecessor.findBackedUpCluster());
      if (clusterId !== undefined) return this.claimExisting(clusterId);
    }
    const { discovery, disk } = host;
    if (discovery.dnsAddress !== undefined && !directory.takeBootstrapRequest())
      throw new Wait(describeBootstrap(discovery, disk.path));
    // A database may have lost all of a deployment's clusters, whose fencing tokens must not be issued again.
    const { epoch } = this.#monitor;
    const state = epoch === undefined ? undefined : (await this.#context.loadPredecessorReader(this.#ledger)).createEmpty();
    return directory.prepare(self, { generation: 1, epoch }, state);
  }

  async #readStartingState(newest: Generation, { restoreToMs, sealedState }: PrepareOptions): Promise<StartingState> {
    const { spell, host } = this.#context;
    const { discovery, backup } = host;
    const { clusterId, sealedIndex } = newest;
    const predecessor = await this.#context.loadPredecessorReader(this.#ledger, this.#monitor.epoch);
    if (sealedIndex === undefined && this.#monitor.isResumable && restoreToMs === undefined) {
      const reading = predecessor.readResumed(newest).catch((error: unknown) => {
        if (failedEntryOf(error) === undefined) throw error;
        if (clusterId !== discovery.abandonCluster) throw new Wait(describeFailedEntry(clusterId, messageOf(error), spell));
        return undefined;
      });
      const state = await waitOnFailure(reading);
      if (state !== undefined) return state;
      if (clusterId !== discovery.abandonCluster) throw new Wait(describeIncompleteTail(clusterId, backup?.bucket.url, spell));
    } else if (sealedIndex === undefined) {
      if (this.#monitor.fencedMs(newest) < FENCE_COPY_WAIT_MS && (await waitOnFailure(predecessor.isCopyPending(newest))))
        throw new Wait(`a survivor of cluster ${clusterId} is uploading the most recent copy`);
    } else if (restoreToMs === undefined) {
      const state = sealedState ?? (await waitOnFailure(predecessor.readSealed(clusterId, sealedIndex)));
      if (state !== undefined && !this.#monitor.hasFailedOverSinceSeal(newest)) return state;
      if (state !== undefined) {
        const raised = await waitOnFailure(predecessor.readAbandoned(newest));
        return { ...raised, recovery: { ...raised.recovery!, isAfterFailover: true } };
      }
      if (clusterId !== discovery.abandonCluster) {
        const loss = await waitOnFailure(predecessor.describeLoss(newest));
        throw new Wait(describeIncompleteBackup(clusterId, backup?.bucket.url, loss, spell));
      }
    }
    return waitOnFailure(predecessor.readAbandoned(newest, restoreToMs));
  }

  /** Claims the generation after `newest` for the cluster that prepare() has created. */
  async claimPrepared(newest: Generation | undefined, identity: Identity): Promise<void> {
    const { clusterId, initialBase, recovery } = identity;
    assert(isPrepared(identity), "a new cluster is on disk before it is claimed");
    if (initialBase!.configuration.needsClusterLease === true) await this.#promiseLease(clusterId);
    const isLossless = newest !== undefined && recovery === undefined;
    const ancestorId = isLossless ? (newest.ancestorId ?? newest.clusterId) : undefined;
    const isResumed = (isLossless && newest.sealedIndex === undefined) || undefined;
    return this.#claim(newest, { clusterId, revision: preparedRevision(identity), recovery, ancestorId, isResumed });
  }

  /** A cluster that vanishes before its first heartbeat must be recoverable too. */
  async #promiseLease(clusterId: string): Promise<void> {
    const context = this.#context;
    const { backup, discovery } = context.host;
    const remainingMs = Math.ceil(backup?.synchronousForMs ?? 0);
    const synchronous = remainingMs > 0 ? { remainingMs, silenceMs: SYNCHRONOUS_SILENCE_MS_MIN } : undefined;
    const startMs = Math.ceil(Math.min(START_MARGIN * context.slowestStartMs, START_MS_MAX));
    const { epoch } = this.#monitor;
    const heartbeat = { number: 1, term: 0, isLeased: discovery.recoversAutomatically, synchronous, startMs, epoch };
    // A store that fails the probe gets no objects.
    await context.waitUnlessMisconfigured(context.store!.verifyForClaim());
    const marking = synchronous && backup!.bucket.create(tailMarkerName(clusterId), Uint8Array.of(0x0a));
    await context.waitUnlessMisconfigured(Promise.all([marking, this.#ledger.addHeartbeat(clusterId, heartbeat)]));
  }

  /** Deletes what preceded a claim that another replica has won. A leftover is harmless. */
  withdraw(newest: Generation | undefined, { clusterId, generation, initialBase }: Identity): void {
    const hasLost = newest !== undefined && newest.number === generation && newest.clusterId !== clusterId;
    if (!hasLost || initialBase?.configuration.needsClusterLease !== true) return;
    const { backup } = this.#context.host;
    void Promise.allSettled([this.#ledger.removeHeartbeat(clusterId, 1), backup?.bucket.delete(tailMarkerName(clusterId))]);
  }

  /** Claims the generation after `newest` for a cluster that discovery did not create, whose revision is an estimate. */
  claimAdopted(newest: Generation | undefined, { clusterId, restored }: Identity): Promise<void> {
    const bumped = (newest?.revision ?? 0) + (restored === undefined ? 0 : RECOVERY_REVISION_BUMP);
    return this.#claim(newest, { clusterId, revision: Math.max(bumped, restored?.startRevision ?? 0) });
  }

  /** Claims the first generation of an empty ledger for a cluster that may be running elsewhere. */
  claimExisting(clusterId: string): Promise<void> {
    return this.#claim(undefined, { clusterId, revision: 0 });
  }

  async #claim(newest: Generation | undefined, claim: Omit<GenerationClaim, "address" | "nonce">): Promise<void> {
    const context = this.#context;
    const { host, store, self } = context;
    assert(claim.clusterId !== "", "a claim names a cluster");
    if (newest !== undefined && newest.sealedIndex === undefined) this.#monitor.assertFenced(newest);
    if (isDialOnly(host.node)) throw createLearnerWait(host.node);
    await context.waitUnlessMisconfigured(store!.verifyForClaim());
    context.throwIfAborted();
    context.mayHaveCluster = true;
    host.discovery.onClaiming?.();
    const number = (newest?.number ?? 0) + 1;
    const fields = { ...claim, address: self.peerAddress, nonce: randomId(host.random), epoch: this.#monitor.epoch };
    await waitOnFailure(this.#ledger.claim(number, fields));
    this.hasJustClaimed = true;
  }
}
