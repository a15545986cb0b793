/** Reads from the backup what the next generation starts with. Only a replica that may claim one loads this file. */
import type { Bucket, ListedObject } from "../../backup/buckets/bucket.ts";
import { tailMarkerName, tailPrefix } from "../../backup/log-tail.ts";
import { ObjectCodec } from "../../backup/object-codec.ts";
import { measureAge } from "../../backup/restore/backup-age.ts";
import { BackupReader, type BackupReaderOptions } from "../../backup/restore/backup-reader.ts";
import { replayBefore, replayPlan, replayTail, type ReplayedState } from "../../backup/restore/replay.ts";
import { finishedUploads, planRestore, type RestorePlan } from "../../backup/restore/restore-plan.ts";
import { claimRevision } from "../../backup/restore/revision-claim.ts";
import { highestBy, readTimelines, type Timeline } from "../../backup/timeline.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { EngineError } from "../../errors.ts";
import { dateOf } from "../../host/time/clock.ts";
import { randomId } from "../../host/random.ts";
import { failedEntryOf } from "../../node/consensus/failed-entry.ts";
import { RECOVERY_REVISION_BUMP } from "../../node/limits.ts";
import { revisionAtTime, START_REVISION_MIN } from "../../node/membership/identity/start-revision.ts";
import { createMachine } from "../../node/persistence/node-machine.ts";
import type { Recovery } from "../../protocol/ledger-messages.ts";
import type { Generation, GenerationClaim, Ledger } from "../ledger/ledger.ts";
import type { StartingState } from "./replica-directory.ts";
import { findOfferedBase } from "./surviving-copy.ts";
import { planCheckedRestore } from "../../backup/restore/later-writes.ts";
import type { BackupTarget } from "../../client/backup-access.ts";

/**
 * The margin for revisions that follow the time. It amounts to ten seconds, which is less than a start waits after a failover, so
 * no recovery leaves them ahead of the clock. It covers ten million lost writes even if that clock is wrong.
 */
const TIME_REVISION_BUMP = 10_000_000;

export interface PredecessorReaderOptions extends Pick<BackupReaderOptions, "clock" | "random" | "signal"> {
  readonly ledger: Ledger;
  /** The bucket's current epoch, if it has epochs and a revision is to be reserved. */
  readonly epoch?: string | undefined;
  readonly backup: { readonly bucket: Bucket; readonly encryptionKey: string | undefined } | undefined;
}

interface Copy extends BackupTarget {
  readonly plan: RestorePlan;
  readonly source: "backup" | "replica";
  /** The time of its last write, or 0. */
  readonly timeMs: number;
}

type GenerationStart = GenerationClaim & Pick<Generation, "number">;

/** Every method rejects as a restore does. */
export class PredecessorReader {
  readonly #options: PredecessorReaderOptions;
  readonly #reader: BackupReader | undefined;

  constructor(options: PredecessorReaderOptions) {
    const { backup, clock, random, signal } = options;
    this.#options = options;
    this.#reader =
      backup && new BackupReader({ bucket: backup.bucket, codec: new ObjectCodec(backup.encryptionKey), clock, random, signal });
  }

  /** Returns the cluster that wrote to the backup last, or undefined if there is no backup. */
  async findBackedUpCluster(): Promise<string | undefined> {
    const timeOf = ({ uploads }: Timeline): number => highestBy(uploads, "timeMs")!.timeMs;
    return readTimelines((await this.#reader?.list()) ?? []).toSorted((a, b) => timeOf(b) - timeOf(a))[0]?.clusterId;
  }

  /** Returns a state without data, at a revision above any that an earlier cluster can have reached. */
  createEmpty(): StartingState {
    const state = this.#createEmptyState();
    return { ...toStartingState(state, revisionAtTime(this.#options.clock.wallNow()) - state.kv.revision), isReserved: true };
  }

  #createEmptyState(): Pick<ReplayedState, "kv" | "featureLevel"> {
    return { kv: createMachine(this.#options.random).kv, featureLevel: FEATURE_LEVEL };
  }

  /** Returns the exact state of a sealed cluster, or undefined if the backup does not reach the seal. */
  async readSealed(clusterId: string, sealedIndex: number): Promise<StartingState | undefined> {
    const objects = (await this.#reader?.list(`${clusterId}/`)) ?? [];
    const timeline = findLastWithBase(objects);
    let state: ReplayedState | undefined;
    try {
      state = timeline && (await replayTimeline(this.#reader!, timeline));
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
    }
    if (!(state !== undefined && state.kv.appliedIndex >= sealedIndex)) return undefined;
    return this.#continueFrom(state, objects);
  }

  /**
   * Returns a state with every write of a cluster that was fenced while its backup was synchronous, or undefined if this backup
   * lacks some, or they cannot be decoded.
   */
  async readResumed(generation: GenerationStart): Promise<StartingState | undefined> {
    const { clusterId } = generation;
    const objects = (await this.#reader?.list(`${clusterId}/`)) ?? [];
    const names = objects.map(({ name }) => name);
    const timeline = findLastWithBase(objects);
    try {
      const { synchronous, durableIndexes = {} } = (await this.#options.ledger.readNewestHeartbeat(clusterId)) ?? {};
      if (timeline === undefined) {
        // A cluster stays new until it has a base, so this backup has lost one.
        if (synchronous?.remainingMs === 0) return undefined;
        // A listing is no snapshot. The marker is deleted before any base, so if it is still there, there never was one.
        const isUnused = await this.#reader?.request((bucket) => bucket.has(tailMarkerName(clusterId)));
        return isUnused === true ? await this.#readInitialState(generation) : undefined;
      }
      const state = await replayPlan(this.#reader!, { timeline, chain: this.#findChain(timeline) }, {});
      const resumed = await replayTail(this.#reader!, state, names);
      // An outdated copy of the backup has no gap, but ends before what the last leader is known to have committed.
      if (Object.values(durableIndexes).some((index) => index > resumed.kv.appliedIndex)) return undefined;
      return await this.#continueFrom(resumed, objects);
    } catch (error) {
      if (EngineError.is(error, "NOT_FOUND") || EngineError.is(error, "CORRUPT")) return undefined;
      throw error;
    }
  }

  /** Without a base, no application has had a cluster's engine, so the state from which it started is still current. */
  async #readInitialState(generation: GenerationStart): Promise<StartingState | undefined> {
    const { ledger } = this.#options;
    // That state had no history, and its loss has been reported.
    if (generation.recovery !== undefined) return { ...(await this.readAbandoned(generation)), recovery: undefined };
    if (generation.number === 1) return this.createEmpty();
    const number = generation.number - 1;
    const previous = await ledger.readClaim(number);
    if (generation.isResumed === true) return this.readResumed({ ...previous, number });
    return this.readSealed(previous.clusterId, (await ledger.readSeal(number)).index);
  }

  /** Keeps the revision, the history and the remaining time of the leases. */
  async #continueFrom(state: ReplayedState, objects: readonly ListedObject[]): Promise<StartingState> {
    const { kv } = state;
    const hasTtls = kv.nextDue() !== undefined || kv.unversioned.bytes > 0;
    const sealedMs = hasTtls ? await measureAge(this.#reader!, objects, state.clockId) : 0;
    return { ...toStartingState(state, 0), sealedMs };
  }

  /** Returns what is left of an unsealed cluster, or the state at a time, at a revision above any that it can have reached. */
  async readAbandoned(generation: GenerationStart, toTimeMs?: number): Promise<StartingState> {
    const { random, clock } = this.#options;
    const copy = await this.#findCopy(generation, toTimeMs);
    const state = copy === undefined ? this.#createEmptyState() : await this.#replayCopy(copy);
    // A failover can lose a recovery together with its claim, and then only the time orders the next one after it.
    const { epoch } = this.#options;
    const margin = epoch !== undefined && generation.revision >= START_REVISION_MIN ? TIME_REVISION_BUMP : RECOVERY_REVISION_BUMP;
    const minRevision = revisionAtTime(clock.wallNow());
    const cluster = `after ${generation.clusterId}${epoch ?? ""}`;
    const request = { cluster, member: randomId(random), margin, minRevision, isDryRun: false };
    const reserved =
      this.#reader === undefined ? minRevision : await claimRevision(this.#reader, await this.#reader.list(), request);
    const recovery: Recovery = {
      lostCluster: generation.clusterId,
      source: copy?.source ?? "none",
      revision: state.kv.revision,
      lastWriteAtMs: copy?.timeMs || undefined,
      recoveredAtMs: Math.floor(clock.wallNow()),
      restoredToMs: toTimeMs,
    };
    const bumpRevision = Math.max(reserved, generation.revision + margin) - state.kv.revision;
    return { ...toStartingState(state, bumpRevision), isReserved: true, recovery };
  }

  async #replayCopy(copy: Copy): Promise<ReplayedState> {
    const reader = this.#reader!;
    const { clusterId } = copy.plan.timeline;
    const state = await replayPlan(reader, copy.plan, copy);
    if (copy.source === "replica" || copy.toTimeMs !== undefined) return state;
    // Once the backup is asynchronous, what is left of its tail may belong to another history than its increments.
    if ((await this.#options.ledger.readNewestHeartbeat(clusterId))?.synchronous === undefined) return state;
    const names = (await reader.list(tailPrefix(clusterId))).map(({ name }) => name);
    return await replayTail(reader, state, names).catch((error: unknown) => {
      // What cannot be replayed is a part of the reported loss.
      if (EngineError.is(error, "NOT_FOUND") || EngineError.is(error, "CORRUPT")) return state;
      // Only an operator abandons a cluster that has promised a complete backup.
      const entry = failedEntryOf(error);
      if (entry === undefined) throw error;
      return replayBefore(reader, copy.plan, entry, { isSynchronous: true });
    });
  }

  /** Returns whether a survivor has offered the most recent copy, and has not finished uploading it. */
  async isCopyPending({ clusterId }: Generation): Promise<boolean> {
    const [best] = await this.#options.ledger.readCopyOffers(clusterId);
    if (best === undefined || this.#reader === undefined) return false;
    const { codec } = this.#reader.options;
    return findOfferedBase(await this.#findTimeline(clusterId), codec.keyId, best) === undefined;
  }

  /** Says what abandoning the cluster would lose. */
  async describeLoss(generation: Generation): Promise<string> {
    const copy = await this.#findCopy(generation);
    if (copy === undefined) return "all data, because there is no backup";
    const { revision, timeMs } = copy.plan.chain.at(-1)!;
    return `any write after revision ${revision} (${dateOf(timeMs).toISOString()}), where the backup ends`;
  }

  /**
   * Returns the state at a time, or else the most recent. For a cluster that vanished before its first base, that is the state
   * from which it started.
   */
  async #findCopy({ number: newest }: GenerationStart, toTimeMs?: number): Promise<Copy | undefined> {
    const { ledger } = this.#options;
    for (let number = newest; number > 0 && this.#reader !== undefined; number--) {
      if (toTimeMs !== undefined) {
        const plan = await planCheckedRestore(this.#reader, await this.#reader.list(), { toTimeMs });
        return { plan, source: "backup", timeMs: toTimeMs, toTimeMs };
      }
      const { clusterId, recovery } = await ledger.readClaim(number);
      const timeline = await this.#findTimeline(clusterId);
      toTimeMs = recovery?.restoredToMs;
      if (timeline === undefined) continue;
      const { codec } = this.#reader.options;
      for (const offer of await ledger.readCopyOffers(clusterId)) {
        const base = findOfferedBase(timeline, codec.keyId, offer);
        if (base !== undefined) return { plan: { timeline, chain: [base] }, source: "replica", timeMs: offer.timeMs };
      }
      const chain = this.#findChain(timeline);
      return { plan: { timeline, chain }, source: "backup", timeMs: chain.at(-1)!.timeMs };
    }
    return undefined;
  }

  /** Increments behind a gap cannot be used. If there is no chain at all, planRestore() says why. */
  #findChain(timeline: Timeline): RestorePlan["chain"] {
    const { bucket, codec } = this.#reader!.options;
    return timeline.chains(codec.keyId).at(-1) ?? planRestore(bucket.url, [timeline], codec.keyId, {}).chain;
  }

  async #findTimeline(clusterId: string): Promise<Timeline | undefined> {
    return findLastWithBase((await this.#reader?.list(`${clusterId}/`)) ?? []);
  }
}

function replayTimeline(reader: BackupReader, timeline: Timeline): Promise<ReplayedState> {
  const { bucket, codec } = reader.options;
  return replayPlan(reader, planRestore(bucket.url, [timeline], codec.keyId, {}), {});
}

function findLastWithBase(objects: readonly ListedObject[]): Timeline | undefined {
  return readTimelines(objects).findLast((timeline) => finishedUploads(timeline).some(({ kind }) => kind === "base"));
}

function toStartingState({ kv, featureLevel }: ReplayedState, bumpRevision: number): StartingState {
  return { kv, bumpRevision, description: { revision: kv.revision, index: kv.appliedIndex, clockMs: kv.clockMs, featureLevel } };
}
