/**
 * The work that one process does for all: it compares their digests, stores snapshots, and puts new versions into effect.
 * There is no permanent coordinator. Whoever finds a *round* due takes the lock, which another process can take over.
 *
 * 1. It appends a check. Every process computes a digest at that position, and publishes it as its vote.
 * 2. It appends the verdict: the most frequent digest or, in a tie, that of the oldest process. A process that differs
 *    reloads. The verdict stays in the log, so that a later replay by changed code is noticed too.
 * 3. If a snapshot is due and its own digest has won, it stores the state that it encoded at the check, and truncates the log.
 *
 * A digest of the state makes all processes encode it at the same moment. For a large state, they compare the hashes of
 * their commands' writes instead, so that only the process that stores the snapshot is held up.
 */
import type { Revision } from "../../../client/kv.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { asEngineError, EngineError, invalidArgument, messageOf } from "../../../errors.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { MACHINE_BACKOFF_MS_MAX, MACHINE_BACKOFF_MS_MIN, MACHINE_CHECK_INTERVAL_MS } from "../limits.ts";
import { migrationError, type AppliedCheck, type LogFollower } from "./log-follower.ts";
import type { MachineReplica } from "./machine-replica.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import { writeMachineSnapshot } from "./machine-snapshots.ts";
import type { ProcessRegistry } from "./process-registry.ts";

/** Up to this size and this time to encode it, processes compare the whole state. */
const SMALL_STATE = { maxBytes: 1 << 20, maxEncodeMs: 200 };
/** A snapshot is due once the tail is `factor` times as large as the state, within these limits, but at least as large. */
const TAIL_BYTES = { factor: 32, min: 256 << 10, max: 8 << 20 };
/** It is also due once the tail has taken `factor` times as long to apply as the state to encode, and at least `min`. */
const TAIL_MS = { factor: 10, min: 500 };
/** Checks take at most this share of a process's time. */
const CHECK_TIME_SHARE = 0.02;
/** Those that encode the state although they need not take at most this share. */
const STATE_CHECK_TIME_SHARE = 0.002;
/** A check follows a command this soon, and each younger process leaves the older ones this much time to start it. */
const CHECK_DELAY_MS = 100;
/** A process that is blocked or has died delays a verdict by this much, unless a majority agrees without it. */
const VOTE_TIMEOUT_MS = 1_000;
/** A lock that has been held for this long, plus the expected time of a snapshot, is taken over. */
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
  #isInRound = false;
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
    if (replica !== undefined && (wasChecked || this.#isTailLong(replica))) this.notify();
  }

  /** Whether this process's commands must wait for its snapshot, so that they cannot outrun it. */
  get holdsCommands(): boolean {
    const { replica } = this.#follower;
    return this.#isInRound && replica !== undefined && this.#tailBytes(replica) > 2 * this.#maxTailBytes;
  }

  /** Whether every process supports a later version, and no attempt to reach it has failed. */
  get isUpgrading(): boolean {
    return this.upgradeError === undefined && this.#canUpgrade;
  }

  get #canUpgrade(): boolean {
    const version = this.#follower.replica?.position.version;
    if (version === undefined || !this.#runtime.code.versions.has(version + 1) || !this.#registry.isRegistered) return false;
    return this.#registry.others.every((other) => other.version > version);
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
      isStored() || this.#hasFailedToClose || this.#follower.serving === undefined || !this.#registry.isRegistered;
    const timeoutMs = FINAL_LOCK_TIMEOUT_MS + VOTE_TIMEOUT_MS + this.#expectedSnapshotMs(manifest) * 2 + this.#tailWriteMs;
    await this.#runtime.waits.until(isOver, timeoutMs).catch(() => {});
    if (isStored()) return;
    this.#runtime.warn(
      "closed without a snapshot of its last commands, which needs a quorum and free space. " +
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
    const upgradeAt = this.#canUpgrade ? this.#upgradeRetry.at : Number.POSITIVE_INFINITY;
    if (upgradeAt <= clock.now()) return await this.#upgrade(replica!);
    const roundAt = serving === undefined ? Number.POSITIVE_INFINITY : this.#nextRoundAt(serving);
    if (roundAt > clock.now()) return await this.#wakeup.wait(Math.min(roundAt, upgradeAt) - clock.now());
    this.#isInRound = true;
    try {
      await this.#runRound(serving!);
    } catch (error) {
      this.#hasFailedToClose = this.#isClosing;
      // This process may have lost only its permission to write.
      throw EngineError.is(error, "PERMISSION_DENIED") ? new Error(error.message, { cause: error }) : error;
    } finally {
      this.#isInRound = false;
      this.#follower.capture = undefined;
      this.#onRoundEnd();
      this.#runtime.waits.notify();
    }
  }

  #nextRoundAt(replica: MachineReplica): number {
    const { manifest, lock, serving, isRegistered, others } = this.#registry;
    const { session } = this.#runtime.log;
    if (manifest === undefined || !isRegistered) return Number.POSITIVE_INFINITY;
    const patienceMs = (LOCK_PATIENCE_MS + this.#expectedSnapshotMs(manifest)) * 2 ** this.#currentBaseline.takeovers;
    const isAlone = others.length === 0;
    const freeAt = lock === undefined || lock.session === session || isAlone ? 0 : lock.seenAt + patienceMs;
    if (this.#isSnapshotDue(replica)) return freeAt;
    if (this.#uncheckedSince === undefined) return Number.POSITIVE_INFINITY;
    const rank = Math.max(
      0,
      serving.findIndex(([each]) => each === session),
    );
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
    return this.#registry.others.some(({ needsRevision = 0 }) => needsRevision > revision);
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
    const { stateBytes = 0, encodeMs = 0 } = this.#registry.manifest ?? {};
    // The idempotency keys are not part of `stateBytes`, but they are of `encodeMs`.
    const costBytes = Math.max(stateBytes, encodeMs * 10_000);
    const bytes = Math.max(TAIL_BYTES.min, Math.min(TAIL_BYTES.factor * costBytes, TAIL_BYTES.max), stateBytes);
    return Math.min(bytes, Math.max(stateBytes / 4, this.#quotaBytes / 16));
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
    const { log, stopped, host } = this.#runtime;
    const { keys, session } = log;
    const { signal } = stopped;
    const { lock } = this.#registry;
    const manifest = this.#registry.manifest!;
    const wasSmall = manifest.stateBytes <= SMALL_STATE.maxBytes && manifest.encodeMs <= SMALL_STATE.maxEncodeMs;
    const comparesState = wasSmall && this.#canAffordStateCheck(manifest.encodeMs);
    const isSmall = wasSmall && (!comparesState || this.#isSmallNow(replica));
    const key = log.nextKey(replica.position.revision);
    // The snapshot of a state that has outgrown the limit tells the other processes so.
    const capture: LogFollower["capture"] = this.#isSnapshotDue(replica) || isSmall !== wasSmall ? { key } : undefined;
    this.#follower.capture = capture;
    if (lock !== undefined && lock.session !== session) this.#currentBaseline.takeovers++;
    const revision = await log.append(
      key,
      { kind: "check", of: (comparesState && isSmall) || !replica.hashesWrites ? "state" : "writes" },
      {
        compare: [
          { key: keys.lock, modRevision: lock?.modRevision ?? 0 },
          { key: keys.manifest, modRevision: manifest.modRevision },
        ],
        also: [{ put: keys.lock, value: session }],
        signal,
        timeoutMs: this.#isClosing ? FINAL_LOCK_TIMEOUT_MS : undefined,
      },
    );
    // Another process was faster, which the registry is about to see.
    if (revision === undefined) return await this.#wakeup.wait(CHECK_DELAY_MS);
    const holdsLock = { key: keys.lock, modRevision: revision };
    const release = { txn: { compare: [holdsLock], success: [{ delete: keys.lock }] } };
    let isReleased = false;
    try {
      await this.#reach(replica, revision);
      const check = this.#follower.lastCheck;
      if (this.#follower.serving !== replica || check?.revision !== revision) return;
      const digest = await this.#collectVotes(check);
      const snapshot = digest === check.digest ? capture?.snapshot : undefined;
      const options = { compare: [holdsLock], also: snapshot === undefined ? [release] : [], signal };
      const verdictAt = await log.append(log.nextKey(revision), { kind: "verdict", revision, digest }, options);
      isReleased = verdictAt === undefined || snapshot === undefined;
      if (verdictAt !== undefined && snapshot !== undefined) {
        const { maxRequestBytes } = host;
        const write = { current: manifest, encodeMs: check.encodeMs, maxRequestBytes, also: [release], signal };
        isReleased = await writeMachineSnapshot(log, snapshot, write);
        if (isReleased) {
          this.#runtime.counts.snapshots++;
          await log.truncate(revision, { signal });
        }
      }
      if (capture !== undefined && "error" in capture) throw encodingError(capture.error);
      // The next decision must not rest on what this process knew before the round.
      if (verdictAt !== undefined) await this.#reach(replica, verdictAt);
      if (isReleased) await this.#runtime.waits.until(() => this.#hasSeenRelease(revision));
    } finally {
      // If this fails, the lock is taken over later.
      if (!isReleased) await log.client.txn(release.txn, { timeoutMs: FINAL_LOCK_TIMEOUT_MS }).catch(() => {});
    }
  }

  #hasSeenRelease(lockRevision: Revision): boolean {
    return this.#registry.revision > lockRevision && this.#registry.lock?.modRevision !== lockRevision;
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
      return replica.encodeState().length <= SMALL_STATE.maxBytes && clock.now() - startedAt <= SMALL_STATE.maxEncodeMs;
    } catch (error) {
      throw encodingError(error);
    }
  }

  /** Also resolves if the replica is discarded. */
  #reach(replica: MachineReplica, revision: Revision): Promise<void> {
    return this.#runtime.waits.until(() => replica.position.revision >= revision || this.#follower.replica !== replica);
  }

  async #collectVotes(check: AppliedCheck): Promise<string> {
    const { waits, log } = this.#runtime;
    const tally = (): { readonly digest: string; readonly isFinal: boolean } => {
      const { serving } = this.#registry;
      const votes = serving.map(([session, { vote }]) => (session === log.session ? check : vote));
      if (!votes.includes(check)) votes.push(check);
      const digests = votes.flatMap((vote) => (vote?.revision === check.revision ? [vote.digest] : []));
      const counts = new Map<string, number>();
      for (const digest of digests) counts.set(digest, (counts.get(digest) ?? 0) + 1);
      const [digest, count] = [...counts].reduce((best, next) => (next[1] > best[1] ? next : best));
      const isCurrent = this.#registry.revision >= check.revision;
      return { digest, isFinal: isCurrent && (count > votes.length / 2 || digests.length === votes.length) };
    };
    await waits.until(() => tally().isFinal, VOTE_TIMEOUT_MS).catch(() => {}); // The votes so far decide.
    return tally().digest;
  }

  async #upgrade(replica: MachineReplica): Promise<void> {
    const { code, log, host, stopped, waits } = this.#runtime;
    const { position } = replica;
    const next = code.versions.get(position.version + 1)!;
    // A process that has registered since may have older code.
    const range = { prefix: log.keys.processes };
    const isAlone = { range, createRevision: { lessThan: this.#registry.revision + 1 } };
    // Without the current rules, this process could not apply a command that slips in.
    const compare = replica.rules === undefined ? [isAlone, { key: log.keys.head, modRevision: position.revision }] : [isAlone];
    try {
      try {
        replica.rehearseMigration(next);
      } catch (error) {
        throw migrationError(next.version, error);
      }
      const entry = { kind: "upgrade", version: next.version } as const;
      const revision = await log.append(log.nextKey(position.revision), entry, { compare, signal: stopped.signal });
      if (revision === undefined) return await this.#wakeup.wait(CHECK_DELAY_MS);
      await this.#reach(replica, revision);
      this.upgradeError = position.version < next.version ? migrationError(next.version, "see the earlier error") : undefined;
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

function encodingError(cause: unknown): EngineError {
  /**
   * @message the state cannot be encoded, so the log keeps growing
   * The machine's codec throws, or the state exceeds the limits (docs/state-machines.md#operate) of the default one.
   * Nothing is lost, but opening takes ever longer. Shrink the state with a command, or release a version with another
   * codec.
   */
  return invalidArgument("codec", `the state cannot be encoded, so the log keeps growing: ${messageOf(cause)}`, { cause });
}
