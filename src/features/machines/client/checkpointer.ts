/**
 * The work that one process does for all: it compares their digests, stores snapshots, and puts new versions into effect.
 * There is no permanent coordinator. Whoever finds a *round* due takes the lock, which another process can take over.
 *
 * 1. It appends a check. Every process computes a digest at that position, and publishes it as its vote.
 * 2. It appends the verdict, which is the digest of a majority (electorate.ts). A process that differs reloads. The verdict
 *    stays in the log, so that a later replay by changed code is noticed too.
 * 3. If a snapshot is due and its own digest has won, it stores the state as of the check, and truncates the log.
 *
 * A digest is the hash of the commands' writes, which costs nothing more. Only a small state is also encoded for it.
 */
import type { Revision } from "../../../client/kv.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { isCount } from "../../../core/count.ts";
import { asEngineError, EngineError } from "../../../errors.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { MACHINE_BACKOFF_MS_MAX, MACHINE_BACKOFF_MS_MIN, MACHINE_CHECK_INTERVAL_MS, SMALL_STATE_BYTES_MAX } from "../limits.ts";
import { countVotes, votersOf, type Tally } from "./electorate.ts";
import type { CheckRequest, LogFollower } from "./log-follower.ts";
import { FORMAT_COMMAND, MACHINE_FORMAT, MACHINE_FORMAT_LEVEL, type MachineLogEntry } from "../format.ts";
import type { EntryPosition } from "./machine-log.ts";
import type { MachineReplica } from "./machine-replica.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import { writeMachineSnapshot, type SnapshotContents } from "./machine-snapshots.ts";
import type { ProcessRegistry } from "./process-registry.ts";
import { encodingError, migrationError } from "./replica-errors.ts";

/** A state that takes longer to encode is not encoded by all processes at once, however small it is. */
const SMALL_STATE_ENCODE_MS_MAX = 20;
/** A snapshot below this size is always written as a base, which is as cheap as a delta. */
const DELTA_BASE_BYTES_MIN = 16 << 10;
/** A snapshot is due once the tail is `factor` times the size of the state, within these limits. A base waits for its size. */
const TAIL_BYTES = { factor: 32, min: 256 << 10, max: 8 << 20 };
/** It is also due once the tail has taken `factor` times as long to apply as the state to encode, and at least `min`. */
const TAIL_MS = { factor: 10, min: 500 };
/** Checks take at most this share of a process's time. */
const CHECK_TIME_SHARE = 0.02;
/** Those that encode the state although they need not take at most this share. */
const STATE_CHECK_TIME_SHARE = 0.002;
/** A check follows a command this soon, and each younger process leaves the older ones this much time to start it. */
const CHECK_DELAY_MS = 100;
/** A round that has no majority after this long ends without a verdict. */
const VOTE_TIMEOUT_MS = 30_000;
/** How long close() waits for one. */
const FINAL_VOTE_TIMEOUT_MS = 1_000;
/** A lock that has not been renewed for this long, plus the expected time of encoding, is taken over. */
const LOCK_PATIENCE_MS = 5_000;
/** How long close() waits for the lock, in case the cluster has already lost its quorum. */
const FINAL_LOCK_TIMEOUT_MS = 1_000;

export class Checkpointer {
  /** Why the last attempt to upgrade failed, until the next one. */
  upgradeError: EngineError | undefined;
  readonly #runtime: MachineRuntime;
  readonly #registry: ProcessRegistry;
  readonly #follower: LogFollower;
  readonly #wakeup: Wakeup;
  readonly #onRoundEnd: () => void;
  #quotaBytes = Number.POSITIVE_INFINITY;
  #isStoring = false;
  /** The stored snapshot, if the state has since turned out not to be small. */
  #outgrownRevision = 0;
  #isClosing = false;
  #hasFailedToClose = false;
  /** When this process first saw a command that no verdict covers. */
  #uncheckedSince: number | undefined;
  /** The snapshot that this process last saw, the follower's `applyMs` at its position, and the locks taken over since. */
  #baseline = { modRevision: 0, applyMs: 0, takeovers: 0 };
  #upgradeRetry = { at: 0, backoffMs: 0 };

  constructor(runtime: MachineRuntime, registry: ProcessRegistry, follower: LogFollower, onRoundEnd: () => void) {
    this.#runtime = runtime;
    this.#registry = registry;
    this.#follower = follower;
    this.#onRoundEnd = onRoundEnd;
    this.#wakeup = new Wakeup(runtime.host.clock);
    runtime.stopped.onCancel(() => this.notify());
  }

  start(): void {
    const { host, log } = this.#runtime;
    void this.#runtime.repeat(() => this.#step());
    // A snapshot needs free space, so the tail must not fill a small store first. The status may be denied to a user.
    if (host.usesAuth() && host.isRemote === true) return;
    log.client.maintenance.status().then(
      ({ maxDataBytes }) => (this.#quotaBytes = maxDataBytes || this.#quotaBytes),
      () => {},
    );
  }

  notify(): void {
    this.#wakeup.notify();
  }

  onApplied(): void {
    const { last, replica } = this.#follower;
    const wasChecked = this.#uncheckedSince === undefined;
    if (last.commands <= last.verified) this.#uncheckedSince = undefined;
    else this.#uncheckedSince ??= this.#runtime.host.clock.now();
    if (replica !== undefined && (wasChecked || this.#follower.needsConfirmation || this.#isTailLong(replica))) this.notify();
  }

  /** Whether this process's commands must wait for its snapshot, so that they cannot outrun it. */
  get holdsCommands(): boolean {
    const { replica } = this.#follower;
    return this.#isStoring && replica !== undefined && this.#tailBytes(replica) > 2 * this.#maxTailBytes;
  }

  /** Whether every process supports a later version or format, and no attempt to reach it has failed. */
  get isUpgrading(): boolean {
    return this.upgradeError === undefined && (this.#canUpgrade || this.#canRaiseFormat);
  }

  get #canRaiseFormat(): boolean {
    const { serving } = this.#follower;
    if (serving === undefined || serving.position.format === MACHINE_FORMAT || !this.#registry.isRegistered) return false;
    const isSupported = this.#registry.others.every(({ format = 1 }) => format >= MACHINE_FORMAT);
    return isSupported && this.#runtime.host.featureLevel() >= MACHINE_FORMAT_LEVEL;
  }

  get #canUpgrade(): boolean {
    const version = this.#follower.replica?.position.version;
    if (version === undefined || !this.#runtime.code.versions.has(version + 1) || !this.#registry.isRegistered) return false;
    const { others, processes, confirmedVersion } = this.#registry;
    const isAllowed = confirmedVersion > version || processes.values().every(({ upgrade }) => upgrade !== "manual");
    return isAllowed && others.every((other) => other.version > version);
  }

  /** Resolves once a snapshot has all commands, or warns if it turns out that none can be stored. Never rejects. */
  async flush(): Promise<void> {
    this.#isClosing = true;
    this.notify();
    const revision = Math.max(this.#follower.last.commands, this.#follower.last.milestone);
    const { manifest, isRegistered } = this.#registry;
    const { serving } = this.#follower;
    if (serving === undefined || !isRegistered) return;
    const isStored = (): boolean => (this.#registry.manifest?.revision ?? 0) >= revision;
    const isOver = (): boolean =>
      isStored() ||
      this.#hasFailedToClose ||
      this.#follower.serving === undefined ||
      this.#follower.split !== undefined ||
      !this.#registry.isRegistered;
    const timeoutMs = FINAL_LOCK_TIMEOUT_MS + FINAL_VOTE_TIMEOUT_MS + this.#expectedSnapshotMs(manifest) * 2 + this.#tailWriteMs;
    // Each chunk of a snapshot renews the lock, and one that makes progress is waited for.
    for (let seen = -1; !isOver() && !this.#runtime.stopped.isCancelled() && seen < this.#registry.lockRenewals;) {
      seen = this.#registry.lockRenewals;
      await this.#runtime.waits.until(isOver, timeoutMs).catch(() => {});
    }
    if (isStored()) return;
    this.#runtime.warn(
      "closed without a snapshot of its last commands, which needs a quorum, free space and a majority of its processes. " +
        `Unless another process stores one, the next version needs version ${serving.position.version} as previous`,
    );
  }

  /** The state may have grown by the whole tail. */
  get #tailWriteMs(): number {
    const { replica } = this.#follower;
    return replica === undefined ? 0 : Math.max(0, this.#tailBytes(replica)) / 2_000 + this.#tailMs;
  }

  /** Assumes that a megabyte is stored in a tenth of a second. */
  #expectedSnapshotMs(manifest: ProcessRegistry["manifest"]): number {
    return manifest === undefined ? 0 : 2 * manifest.encodeMs + manifest.stateBytes / 10_000;
  }

  async #step(): Promise<void> {
    const { clock } = this.#runtime.host;
    const { replica, serving } = this.#follower;
    const upgradeAt = this.#canUpgrade || this.#canRaiseFormat ? this.#upgradeRetry.at : Number.POSITIVE_INFINITY;
    if (upgradeAt <= clock.now()) return await this.#upgrade(replica!);
    const roundAt = serving === undefined ? Number.POSITIVE_INFINITY : this.#nextRoundAt(serving);
    if (roundAt > clock.now()) return await this.#wakeup.wait(Math.min(roundAt, upgradeAt) - clock.now());
    try {
      await this.#runRound(serving!);
    } catch (error) {
      this.#hasFailedToClose = this.#isClosing;
      // This process may have lost only its permission to write.
      throw EngineError.is(error, "PERMISSION_DENIED") ? new Error(error.message, { cause: error }) : error;
    } finally {
      this.#isStoring = false;
      this.#follower.request = undefined;
      serving!.release();
      this.#onRoundEnd();
      this.#runtime.waits.notify();
    }
  }

  #nextRoundAt(replica: MachineReplica): number {
    const { manifest, lock, serving, isRegistered, others } = this.#registry;
    const { session } = this.#runtime.log;
    if (manifest === undefined || !isRegistered) return Number.POSITIVE_INFINITY;
    const patienceMs = (LOCK_PATIENCE_MS + 2 * manifest.encodeMs) * 2 ** this.#currentBaseline.takeovers;
    const isHeld = lock !== undefined && lock.session !== session && this.#registry.processes.has(lock.session);
    const freeAt = isHeld ? lock.seenAt + patienceMs : 0;
    const { split, last, needsConfirmation } = this.#follower;
    if (others.some(({ status, updatedAt }) => status === "joining" && updatedAt > last.checkStored)) return freeAt;
    // Only another electorate can end a split.
    if (split !== undefined) return String(votersOf(this.#registry)) === String(split.voters) ? Number.POSITIVE_INFINITY : freeAt;
    if (this.#isSnapshotDue(replica) || (needsConfirmation && last.commands > last.verified)) return freeAt;
    // In format 1, each check makes every process encode the state.
    if (this.#uncheckedSince === undefined || (replica.position.format === 1 && !this.#wasSmall)) return Number.POSITIVE_INFINITY;
    const { rank = 0 } = this.#registry;
    const check = this.#follower.lastCheck;
    const intervalMs = Math.max(
      MACHINE_CHECK_INTERVAL_MS,
      serving.length * CHECK_DELAY_MS,
      (check?.encodeMs ?? 0) / CHECK_TIME_SHARE,
    );
    const dueAt = Math.max(this.#uncheckedSince + CHECK_DELAY_MS, check === undefined ? 0 : check.at + intervalMs);
    return Math.max(freeAt, dueAt + rank * CHECK_DELAY_MS);
  }

  #isSnapshotDue(replica: MachineReplica): boolean {
    const { revision } = this.#registry.manifest!;
    const { commands, milestone } = this.#follower.last;
    if (milestone > revision || (this.#isClosing && commands > revision) || this.#isTailLong(replica)) return true;
    // A forged revision in the future would cause one snapshot after another.
    const isNeeded = (needed: Revision): boolean => needed > revision && needed <= replica.position.revision + 1;
    return this.#registry.others.some(({ needsRevision = 0 }) => isNeeded(needsRevision)) || this.#isOutweighed;
  }

  /** A base is due once the deltas outweigh it. close() leaves that to a process that lives longer, but not forever. */
  get #isOutweighed(): boolean {
    const { totalBytes, baseBytes } = this.#registry.manifest!;
    return totalBytes > (this.#isClosing ? 4 : 2) * baseBytes;
  }

  get #wasSmall(): boolean {
    const { stateBytes, encodeMs, modRevision } = this.#registry.manifest!;
    return stateBytes <= SMALL_STATE_BYTES_MAX && encodeMs <= SMALL_STATE_ENCODE_MS_MAX && modRevision !== this.#outgrownRevision;
  }

  #isTailLong(replica: MachineReplica): boolean {
    const { manifest } = this.#registry;
    if (manifest === undefined || replica.position.revision <= manifest.revision) return false;
    if (this.#tailBytes(replica) >= this.#maxTailBytes) return true;
    return (
      this.#tailMs >= Math.max(TAIL_MS.min, TAIL_MS.factor * manifest.encodeMs) &&
      this.#follower.last.commands > manifest.revision
    );
  }

  #tailBytes({ position }: MachineReplica): number {
    return position.logBytes - (this.#registry.manifest?.logBytes ?? 0);
  }

  get #tailMs(): number {
    return this.#follower.applyMs - this.#currentBaseline.applyMs;
  }

  get #maxTailBytes(): number {
    const { totalBytes = 0, encodeMs = 0, revision = 0 } = this.#registry.manifest ?? {};
    const costBytes = Math.max(totalBytes, encodeMs * 10_000);
    // A delta costs no more than its tail.
    const minBytes = this.#follower.replica?.hasChangesSince(revision) === true ? 0 : totalBytes;
    const bytes = Math.max(TAIL_BYTES.min, Math.min(TAIL_BYTES.factor * costBytes, TAIL_BYTES.max), minBytes);
    return Math.min(bytes, Math.max(totalBytes / 4, this.#quotaBytes / 16));
  }

  get #currentBaseline(): { readonly applyMs: number; takeovers: number } {
    const { modRevision = 0, revision = 0 } = this.#registry.manifest ?? {};
    const { lastCheck, applyMs } = this.#follower;
    if (modRevision !== this.#baseline.modRevision) {
      const isFirst = this.#baseline.modRevision === 0;
      this.#baseline = {
        modRevision,
        applyMs: isFirst ? 0 : lastCheck?.revision === revision ? lastCheck.applyMs : applyMs,
        takeovers: 0,
      };
    }
    return this.#baseline;
  }

  async #runRound(replica: MachineReplica): Promise<void> {
    const { log, stopped, waits } = this.#runtime;
    const { keys, session } = log;
    const { signal } = stopped;
    const { lock } = this.#registry;
    const manifest = this.#registry.manifest!;
    const check = this.#planCheck(replica);
    const key = log.nextKey(replica.position.revision);
    const needsBase = manifest.totalBytes < DELTA_BASE_BYTES_MIN || this.#isOutweighed;
    const request: CheckRequest = { key, isSnapshot: check.isSnapshot, deltaFrom: needsBase ? undefined : manifest.revision };
    this.#follower.request = request;
    if (lock !== undefined && lock.session !== session) this.#currentBaseline.takeovers++;
    const { format } = replica.position;
    const appended = await log.append(key, check, {
      format,
      compare: [
        { key: keys.lock, modRevision: lock?.modRevision ?? 0 },
        { key: keys.manifest, modRevision: manifest.modRevision },
      ],
      also: [{ put: keys.lock, value: session }],
      signal,
      timeoutMs: this.#isClosing ? FINAL_LOCK_TIMEOUT_MS : undefined,
    });
    // Another process was faster, which the registry is about to see.
    if (appended === undefined) return await this.#wakeup.wait(CHECK_DELAY_MS);
    const { revision, storeRevision: lockRevision } = appended;
    let isReleased = false;
    try {
      await waits.until(() => (this.#follower.lastCheck?.revision ?? 0) >= revision || this.#follower.replica !== replica);
      const { lastCheck: own, checkError } = this.#follower;
      if (this.#follower.serving !== replica || own?.revision !== revision) return;
      if (own.digest === undefined) throw checkError!;
      const tally = await this.#collectVotes(appended, own.digest);
      if (tally === undefined) return;
      // 1.0.0-rc.5 would take a verdict without a digest for one against it.
      if (tally.digest === undefined && replica.position.format === 1)
        throw new Error("its processes have diverged, and no state has a majority");
      const snapshot = tally.digest === own.digest ? request.snapshot : undefined;
      const verdict = tally.digest === undefined ? { voters: tally.voters } : { digest: tally.digest };
      const also = snapshot === undefined ? [{ delete: keys.lock }] : [];
      const options = { format, compare: [{ key: keys.lock, modRevision: lockRevision }], also, signal };
      const verdictAt = await log.append(log.nextKey(revision), { kind: "verdict", revision, ...verdict }, options);
      if (verdictAt === undefined) return;
      isReleased =
        snapshot === undefined || (await this.#store(replica, snapshot, manifest, { encodeMs: own.encodeMs, lockRevision }));
      // The next decision must not rest on what this process knew before the round.
      await this.#reach(replica, verdictAt.revision);
    } finally {
      // If this fails, the lock is taken over later.
      const release = { compare: [{ key: keys.lock, value: session }], success: [{ delete: keys.lock }] };
      isReleased ||= await log.client.txn(release, { timeoutMs: FINAL_LOCK_TIMEOUT_MS }).then(
        () => true,
        () => false,
      );
      if (isReleased && !stopped.isCancelled()) await waits.until(() => this.#hasSeenRelease(lockRevision));
    }
  }

  #planCheck(replica: MachineReplica): MachineLogEntry & { readonly kind: "check"; readonly isSnapshot: boolean } {
    const { hasRivals, split } = this.#follower;
    const { encodeMs, modRevision } = this.#registry.manifest!;
    const isSnapshot = split === undefined && this.#isSnapshotDue(replica);
    if (replica.position.format === 1) return { kind: "check", of: "state", isSnapshot };
    // The state may differ where the hash of the writes does not, and without rollback there is no such hash.
    const needsState = split !== undefined || (hasRivals && !replica.rules!.rollback);
    const triesState = this.#wasSmall && (needsState || this.#canAffordStateCheck(encodeMs));
    if (triesState && !this.#isSmallNow(replica)) this.#outgrownRevision = modRevision;
    return { kind: "check", of: triesState && this.#wasSmall ? "state" : "writes", isSnapshot, hasRivals };
  }

  /** Resolves with whether the snapshot has taken effect, which also releases the lock. */
  async #store(
    replica: MachineReplica,
    snapshot: SnapshotContents,
    current: ProcessRegistry["manifest"],
    { encodeMs, lockRevision }: { readonly encodeMs: number; readonly lockRevision: Revision },
  ): Promise<boolean> {
    const { log, host, stopped, counts } = this.#runtime;
    const { signal } = stopped;
    const { revision, format } = snapshot.position;
    // close() abandons a base if a delta will do.
    const mayStop = !this.#isClosing && !snapshot.isDelta;
    const shouldStop = (): boolean =>
      mayStop && this.#isClosing && !this.#isOutweighed && replica.hasChangesSince(current!.revision);
    const write = { current, encodeMs, maxRequestBytes: host.maxRequestBytes, lockRevision, shouldStop, signal };
    this.#isStoring = true;
    const isStored = await writeMachineSnapshot(log, snapshot, write).catch((error: unknown) => {
      throw EngineError.is(error) ? error : encodingError(error);
    });
    if (!isStored) return false;
    counts.snapshots++;
    const followers = this.#registry.others.filter(({ status }) => status !== "stuck");
    const appliedRevision = Math.min(revision, ...followers.map(({ vote }) => (isCount(vote?.revision) ? vote.revision : 0)));
    await (format === 1 ? log.truncate(revision, { signal }) : log.trim(revision, appliedRevision, { signal }));
    return true;
  }

  #hasSeenRelease(lockRevision: Revision): boolean {
    return this.#registry.revision > lockRevision && this.#registry.lock?.session !== this.#runtime.log.session;
  }

  /** Under load, most checks compare only the writes, unless the state takes next to no time to encode. */
  #canAffordStateCheck(encodeMs: number): boolean {
    return this.#runtime.host.clock.now() - this.#follower.stateCheckedAt >= (encodeMs - 1) / STATE_CHECK_TIME_SHARE;
  }

  /** One command can make a state large, so this process tries before it asks all the others to encode it. */
  #isSmallNow(replica: MachineReplica): boolean {
    const { clock } = this.#runtime.host;
    const startedAt = clock.now();
    try {
      return replica.isSmallNow() && clock.now() - startedAt <= SMALL_STATE_ENCODE_MS_MAX;
    } catch (error) {
      throw encodingError(error);
    }
  }

  /** Also resolves if the replica is discarded. */
  #reach(replica: MachineReplica, revision: Revision): Promise<void> {
    return this.#runtime.waits.until(() => replica.position.revision >= revision || this.#follower.replica !== replica);
  }

  /** Resolves with undefined if the votes take too long, or if another process takes the lock. */
  async #collectVotes(check: EntryPosition, digest: string): Promise<Tally | undefined> {
    const { waits, log } = this.#runtime;
    const { storeRevision: revision } = check;
    const count = (): Tally | undefined => countVotes(this.#registry, { ...check, session: log.session, digest });
    const hasLostLock = (): boolean => this.#registry.revision >= revision && this.#registry.lock?.modRevision !== revision;
    await waits.until(() => count() !== undefined || hasLostLock(), VOTE_TIMEOUT_MS).catch(() => {});
    return count();
  }

  async #upgrade(replica: MachineReplica): Promise<void> {
    const { code, log, host, stopped, waits } = this.#runtime;
    const { position } = replica;
    const next = this.#canRaiseFormat ? undefined : code.versions.get(position.version + 1)!;
    // A process that has registered since may have older code.
    const range = { prefix: log.keys.processes };
    const isAlone = { range, createRevision: { lessThan: this.#registry.revision + 1 } };
    // Without the current rules, this process could not apply a command that slips in.
    const lastRevision = replica.rules === undefined ? position.revision : undefined;
    // A confirmation that has ended meanwhile no longer counts.
    const { confirmedVersion } = this.#registry;
    const isConfirmed = confirmedVersion > 0 ? [{ key: log.keys.confirmedVersion, value: String(confirmedVersion) }] : [];
    const options = { format: position.format, compare: [isAlone, ...isConfirmed], lastRevision, signal: stopped.signal };
    try {
      try {
        if (next !== undefined) await this.#runtime.runSliced(replica.rehearseMigration(next));
      } catch (error) {
        throw migrationError(next!.version, error);
      }
      const entry: MachineLogEntry =
        next === undefined
          ? { kind: "commands", version: position.version, atMs: 0, commands: [[FORMAT_COMMAND]], format: MACHINE_FORMAT }
          : { kind: "upgrade", version: next.version };
      const appended = await log.append(log.nextKey(position.revision), entry, options);
      if (appended === undefined) return await this.#wakeup.wait(CHECK_DELAY_MS);
      await this.#reach(replica, appended.revision);
      const hasFailed = next !== undefined && position.version < next.version;
      this.upgradeError = hasFailed ? migrationError(next.version, "see the earlier error") : undefined;
    } catch (error) {
      if (isOutage(error) || stopped.isCancelled()) throw error;
      this.upgradeError = asEngineError(error);
      this.#runtime.report(error);
    }
    const backoffMs = nextBackoff(this.#upgradeRetry.backoffMs, MACHINE_BACKOFF_MS_MIN, MACHINE_BACKOFF_MS_MAX);
    this.#upgradeRetry =
      this.upgradeError === undefined ? { at: 0, backoffMs: 0 } : { at: host.clock.now() + backoffMs, backoffMs };
    waits.notify();
  }
}
