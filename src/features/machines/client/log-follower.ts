/**
 * Keeps this process's replica up to date: it loads the snapshot, replays the tail, and then follows the log.
 *
 * A replica is *stuck* if it cannot apply an entry as the others did, because it lacks the code or has diverged. It is then
 * discarded. If loading it again ends the same way, the process asks the others for a snapshot beyond that entry.
 */
import type { Revision } from "../../../client/kv.ts";
import { EngineError, incompatibleError, messageOf } from "../../../errors.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { MACHINE_BACKOFF_MS_MAX, MACHINE_BACKOFF_MS_MIN, MACHINE_HUNG_MS } from "../limits.ts";
import { MACHINE_PROBATION_WAIT_MS, MACHINE_SLICE_MS } from "../limits.ts";
import type { CommandOrigin } from "./command-context.ts";
import type { CommandFeed } from "./command-feed.ts";
import { NO_RESULT } from "./command-run.ts";
import { rivalsOf } from "./electorate.ts";
import type { MachineOutcome } from "./idempotency-table.ts";
import { checkFormat, corruptMachineError, decodeLogEntry } from "../format.ts";
import type { DecodedEntry, LoggedCommand, MachineLogEntry, ReplayRecord } from "../format.ts";
import { LogPoller } from "./log-poller.ts";
import { entryOfKey, type EntryPosition, type StoredEntry } from "./machine-log.ts";
import { commandOfTimer, MachineReplica } from "./machine-replica.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import { readStoredMachine, type SnapshotContents } from "./machine-snapshots.ts";
import type { Steps } from "./encodable-state.ts";
import { CommandProbation } from "./command-probation.ts";
import type { ProcessRegistry, RegisteredProcess } from "./process-registry.ts";
import { encodingError, migrationError, missingCommandError, missingVersionError } from "./replica-errors.ts";
import { newerVersionError, outvotedError, splitError } from "./replica-errors.ts";
import { decodeSnapshot } from "./snapshot-contents.ts";
import type { TimerRow } from "./timer-table.ts";

/** Reading the clock costs a tenth as much as a fast command. */
const COMMANDS_PER_CLOCK_READ = 8;
/** About what an entry takes in the store beside its value. */
const ENTRY_OVERHEAD_BYTES = 256;
/** A retry is unlikely to come later than this. */
const IDEMPOTENCY_WARNING_MS = 60_000;

const NO_ENTRIES = { commands: 0, verified: 0, checkStored: 0, confirmed: 0, milestone: 0 };

type Entry<Kind> = MachineLogEntry & { readonly kind: Kind };
/** Yields what it must wait for, or undefined to wait for the next iteration of the event loop. */
type Slices<T> = Generator<Promise<unknown> | undefined, T, void>;

export interface FollowerListener {
  takeDecoded(key: string): DecodedEntry | undefined;
  /** Returns whether this process has sent the entry, and waits for its outcomes. */
  awaitsEntry(key: string): boolean;
  /** Returns whether a batch is about to be sent, or has not been committed yet. */
  isSending(): boolean;
  /** `outcomes` is undefined if the entry had no effect, because it was made for another version. */
  onOwnEntry(key: string, outcomes: readonly MachineOutcome[] | undefined, revision: Revision): void;
  onApplied(revision: Revision): void;
  /** Called when results may no longer have to wait for a verdict, although no entry has been applied. */
  onProbationEnd(): void;
  /** Called when `serving`, `problem` or `split` has changed. */
  onStatus(): void;
}

export interface AppliedCheck extends EntryPosition {
  /** Undefined if the state could not be encoded. */
  readonly digest: string | undefined;
  readonly hasRivals: boolean;
  readonly encodeMs: number;
  /** The follower's `applyMs`, and the clock, after the check. */
  readonly applyMs: number;
  readonly at: number;
}

/** Asks for a snapshot at the position of the check with this key. */
export interface CheckRequest {
  readonly key: string;
  readonly isSnapshot: boolean;
  /** The revision of the stored snapshot, if a delta will do. */
  readonly deltaFrom: Revision | undefined;
  snapshot?: SnapshotContents;
}

class StuckError extends Error {
  readonly problem: EngineError;
  /** A snapshot at or after this revision gets the process past the problem. */
  readonly needsRevision: Revision;

  constructor(problem: EngineError, needsRevision: Revision) {
    super(problem.message);
    this.problem = problem;
    this.needsRevision = needsRevision;
  }
}

export class LogFollower {
  /** Undefined until the tail has been replayed. */
  replica: MachineReplica | undefined;
  /** The replica, if this process also has the rules of its version. */
  serving: MachineReplica | undefined;
  /** Why this process does not serve. Undefined if it does, or is merely loading. */
  problem: EngineError | undefined;
  /** Whether loading again has not solved the problem, or would not. */
  needsHelp = false;
  /** Whether to ignore recorded digests and unknown commands. */
  acceptsDivergence = false;
  /** Set while the processes have different states, and none has a majority. Calls reject with its error. */
  split: { readonly error: EngineError; readonly voters: readonly string[] } | undefined;
  /** Whether another process has different sources for the version in effect. See electorate.ts. */
  hasRivals = false;
  /** Whether some, but not all, of an entry has been applied. No query may see that. */
  isMidEntry = false;
  /**
   * The last entry with commands, check with a verdict, check with one that agrees, and entry that needs a snapshot.
   * `checkStored` is the store's revision at the second of them.
   */
  readonly last: Record<keyof typeof NO_ENTRIES, Revision> = { ...NO_ENTRIES };
  lastCheck: AppliedCheck | undefined;
  /** Why this process has no digest for it. */
  checkError: EngineError | undefined;
  /** When this process last computed a digest of the whole state. */
  stateCheckedAt: number = Number.NEGATIVE_INFINITY;
  /** The total time spent applying entries. */
  applyMs = 0;
  /** About how long each command of the last entry took, or 0 if all of them fitted in one slice. */
  commandMs = 0;
  request: CheckRequest | undefined;
  readonly #runtime: MachineRuntime;
  readonly #registry: ProcessRegistry;
  readonly #feed: CommandFeed;
  readonly #listener: FollowerListener;
  readonly #probation: CommandProbation;
  /** Whether the replica waits for the older processes to settle what they have returned. See electorate.ts. */
  #isJoining = false;
  /** Whether it still does so for those that are not rivals. */
  #isPatient = true;
  #hasServed = false;
  /** While the tail is replayed, the last revision that some process is known to have applied. */
  #appliedElsewhere = Number.POSITIVE_INFINITY;
  /** Where the entries of format 2 continue. */
  #lastRecord: Revision = 0;
  #sliceStartedAt = 0;
  /** The time spent applying since this last yielded. One page of the log can have many entries. */
  #unyieldedMs = 0;
  #backoffMs = 0;

  constructor(runtime: MachineRuntime, registry: ProcessRegistry, feed: CommandFeed, listener: FollowerListener) {
    this.#runtime = runtime;
    this.#registry = registry;
    this.#feed = feed;
    this.#listener = listener;
    this.#probation = new CommandProbation(runtime.host.clock, () => listener.onProbationEnd());
    runtime.stopped.onCancel(() => this.#probation.cancel());
  }

  start(): void {
    void this.#runtime.repeat(() => this.#step());
  }

  /** Whether results must wait for a verdict, because another process may compute different ones. */
  get needsConfirmation(): boolean {
    return this.hasRivals || this.lastCheck?.hasRivals === true || this.#probation.isPending;
  }

  /** The last entry whose results may be returned. */
  get settledRevision(): Revision {
    return this.needsConfirmation || this.split !== undefined ? this.last.confirmed : Number.POSITIVE_INFINITY;
  }

  onRegistryChange(): void {
    const { replica } = this;
    const { manifest } = this.#registry;
    this.#probation.onRegistryChange(this.#registry);
    if (replica === undefined) return;
    if (manifest !== undefined) replica.onStored(manifest);
    this.hasRivals = this.#rivalsOf(replica).length > 0;
    if (this.#isJoining) this.#serveIfPossible(replica);
  }

  /** Format 1 has no digest that every process could confirm each result with. */
  #rivalsOf({ rules, position }: MachineReplica): RegisteredProcess[] {
    return rules === undefined || position.format === 1 ? [] : rivalsOf(this.#registry, rules.version, rules.source);
  }

  async #step(): Promise<void> {
    const { host, stopped, waits } = this.#runtime;
    const startedAt = host.clock.now();
    try {
      await this.#follow();
    } catch (error) {
      const wasLive = this.replica !== undefined;
      this.replica = undefined;
      this.#isJoining = this.isMidEntry = false;
      this.#probation.cancel();
      if (!(error instanceof StuckError)) {
        this.#setStatus(this.problem);
        throw error;
      }
      const { problem, needsRevision } = error;
      if (this.problem?.code !== problem.code) {
        if (problem.code === "UNAVAILABLE") this.#runtime.counts.divergences++;
        this.#runtime.report(problem);
      }
      this.needsHelp = !wasLive || problem.code === "INCOMPATIBLE";
      this.#setStatus(problem, this.needsHelp ? needsRevision : undefined);
      const wasStable = host.clock.now() - startedAt > MACHINE_BACKOFF_MS_MAX;
      this.#backoffMs = nextBackoff(wasStable ? 0 : this.#backoffMs, MACHINE_BACKOFF_MS_MIN, MACHINE_BACKOFF_MS_MAX);
      await stopped.sleep(host.clock, this.#backoffMs);
      stopped.throwIfCancelled();
      if (this.needsHelp) await waits.until(() => (this.#registry.manifest?.revision ?? 0) >= needsRevision);
      this.needsHelp = false;
    }
  }

  #setStatus(problem: EngineError | undefined, needsRevision?: Revision): void {
    this.problem = problem;
    this.serving = problem === undefined && !this.#isJoining ? this.replica : undefined;
    this.#hasServed ||= this.serving !== undefined;
    const status = this.serving !== undefined ? "serving" : this.#isJoining ? "joining" : this.needsHelp ? "stuck" : "loading";
    this.#registry.update({ status, needsRevision, hasServed: this.#hasServed, vote: this.#vote });
    this.#listener.onStatus();
    this.#runtime.waits.notify();
  }

  get #vote(): { readonly revision: Revision; readonly digest: string } | undefined {
    const { revision = 0, digest } = this.lastCheck ?? {};
    return this.serving === undefined || digest === undefined ? undefined : { revision, digest };
  }

  /** A replica that lacks the rules of its version can still be upgraded, as long as no command arrives first. */
  #serveIfPossible(replica: MachineReplica): void {
    const { rules, position } = replica;
    const rivals = this.#rivalsOf(replica);
    const mustWait = this.#registry.isRegistered && this.serving !== replica && this.#couldOutvoteOlder(replica, rivals);
    if (mustWait && this.#isJoining) return;
    this.hasRivals = rivals.length > 0;
    this.#isJoining = mustWait;
    this.needsHelp = rules === undefined;
    this.#setStatus(rules === undefined ? missingVersionError(this.#runtime.code, position.version) : undefined);
  }

  /** Returns whether an older process may have returned a result that no verdict has settled, and that differs here. */
  #couldOutvoteOlder({ position }: MachineReplica, rivals: readonly RegisteredProcess[]): boolean {
    const { registeredAt, others } = this.#registry;
    const { commands, verified, checkStored } = this.last;
    const isOlder = (other: RegisteredProcess): boolean => other.registeredAt < registeredAt;
    if (rivals.some(isOlder)) return this.lastCheck?.hasRivals !== true || checkStored <= registeredAt;
    if (!this.#isPatient || this.#hasServed || position.format === 1) return false;
    return (
      commands > verified && checkStored <= registeredAt && others.some((other) => isOlder(other) && other.status === "serving")
    );
  }

  /** The older processes may have been killed. Never rejects. */
  async #limitPatience(replica: MachineReplica): Promise<void> {
    const { waits, stopped } = this.#runtime;
    await waits.until(() => !this.#isJoining, MACHINE_PROBATION_WAIT_MS).catch(() => {});
    this.#isPatient = false;
    if (this.#isJoining && replica === this.replica && !stopped.isCancelled()) this.#serveIfPossible(replica);
  }

  async #follow(): Promise<void> {
    const { replica, revision } = await this.#load();
    this.replica = replica;
    this.#feed.reset("reloaded", replica.position.revision);
    this.#serveIfPossible(replica);
    void this.#limitPatience(replica);
    if (replica.position.format === 1) await this.#followKeys(replica, revision);
    await this.#followRecords(replica);
  }

  /** Resolves once the format has been raised. */
  async #followKeys(replica: MachineReplica, revision: Revision): Promise<void> {
    const { log, stopped } = this.#runtime;
    const options = { fromRevision: revision + 1, only: "puts", progressMs: 0, signal: stopped.signal } as const;
    for await (const batch of log.client.watch({ prefix: log.keys.log }, options)) {
      if (batch.kind !== "events") continue;
      for (const event of batch.events) {
        const applying = event.kind === "put" ? this.#apply(replica, entryOfKey(event.kv)) : undefined;
        if (applying !== undefined) await applying;
        if (replica.position.format > 1) return;
      }
    }
    stopped.throwIfCancelled();
    throw new EngineError("CLOSED", "the client has been closed", {});
  }

  async #followRecords(replica: MachineReplica): Promise<never> {
    const poller = new LogPoller(this.#runtime, {
      isSending: () => this.#listener.isSending(),
      isAwaited: () => this.#runtime.waits.conditionCount > 0 || this.#feed.hasReaders || this.needsConfirmation,
    });
    for (;;) {
      for (const entry of await poller.next(this.#lastRecord)) {
        const applying = this.#apply(replica, entry);
        if (applying !== undefined) await applying;
      }
    }
  }

  async #load(): Promise<{ readonly replica: MachineReplica; readonly revision: Revision }> {
    const { code, log, host, stopped, counts } = this.#runtime;
    const { revision, manifest, chunks, tail, entries } = await readStoredMachine(log, stopped.signal);
    const { version } = manifest;
    // Code with neither previous nor migrate may be a later release, which has dropped a migration that this state still needs.
    const next = code.versions.get(version + 1);
    const rules = code.versions.get(version) ?? (next?.migrate && next);
    if (version > code.newest.version) throw newerVersionError(this.#runtime.code, version);
    if (rules === undefined) throw new StuckError(missingVersionError(this.#runtime.code, version), manifest.revision + 1);
    const decoding = decodeSnapshot(rules, manifest, chunks, log.clockOffsetMs());
    const snapshot = await this.#runtime.runSliced(decoding).catch((error: unknown) => {
      const message = `machine ${code.name} cannot decode its snapshot (${messageOf(error)}); a new codec needs a new version`;
      throw incompatibleError(`${message}, whose previous has the old one`, "machine codec", `version ${version}`, "another");
    });
    const replica = new MachineReplica(code, rules, snapshot, host.checksEveryCommand === true);
    replica.position.revision = Math.max(manifest.revision, log.createdAt);
    log.onSteadyTime(manifest.clockMs);
    counts.loads++;
    Object.assign(this.last, NO_ENTRIES);
    this.lastCheck = this.split = undefined;
    // After a restore, it may be one that the log has lost.
    log.ownEntry = undefined;
    this.#lastRecord = manifest.format === 1 ? log.createdAt : replica.position.revision;
    await this.#replay(replica, tail);
    if (replica.position.format !== manifest.format)
      await this.#replay(replica, await log.readTail(log.createdAt, stopped.signal));
    else if (manifest.format === 1 && replica.position.entries !== entries)
      throw corruptMachineError(log.keys, `${entries} log entries`, String(replica.position.entries));
    return { replica, revision };
  }

  /** Stops at an entry that raises the format. A process of 1.0.0-rc.5 that has lost its lease may have written keys after it. */
  async #replay(replica: MachineReplica, tail: readonly StoredEntry[]): Promise<void> {
    const { keys } = this.#runtime.log;
    const { format } = replica.position;
    this.#appliedElsewhere = tail.reduce((applied, { key }) => Math.max(applied, keys.appliedRevisionOf(key)), 0);
    for (const entry of tail) if (replica.position.format === format) await this.#apply(replica, entry);
    this.#appliedElsewhere = Number.POSITIVE_INFINITY;
  }

  /** Returns a promise only if it has to yield to the event loop. */
  #apply(replica: MachineReplica, entry: StoredEntry): Promise<void> | undefined {
    if (replica.position.format > 1) this.#lastRecord = entry.revision;
    const slices = this.#applyInSlices(replica, entry);
    const step = this.#runSlice(slices);
    return step.done === true ? undefined : this.#runRemainingSlices(slices, step.value);
  }

  #runSlice(slices: Slices<void>): ReturnType<Slices<void>["next"]> {
    this.#runtime.stopped.throwIfCancelled();
    const { clock } = this.#runtime.host;
    const startedAt = clock.now();
    this.#sliceStartedAt = startedAt - this.#unyieldedMs;
    const step = slices.next();
    const spentMs = clock.now() - startedAt;
    this.applyMs += spentMs;
    this.#unyieldedMs = step.done === true ? this.#unyieldedMs + spentMs : 0;
    return step;
  }

  async #runRemainingSlices(slices: Slices<void>, first: Promise<unknown> | undefined): Promise<void> {
    for (let step: ReturnType<typeof slices.next> = { value: first }; step.done !== true; step = this.#runSlice(slices))
      await (step.value ?? this.#runtime.nextIteration());
    // The queries that have waited for the end of this entry must run before the next one starts.
    await this.#runtime.nextIteration();
  }

  get #isSliceOver(): boolean {
    return this.#runtime.host.clock.now() - this.#sliceStartedAt >= MACHINE_SLICE_MS;
  }

  *#slice<T>(steps: Steps<T>): Slices<T> {
    for (;;) {
      const step = steps.next();
      if (step.done === true) return step.value;
      if (this.#isSliceOver) yield;
    }
  }

  *#applyInSlices(replica: MachineReplica, { key, value, revision, storeRevision }: StoredEntry): Slices<void> {
    if (this.#unyieldedMs >= MACHINE_SLICE_MS) yield;
    const decoded = this.#listener.takeDecoded(key) ?? decodeLogEntry(value);
    if (decoded === undefined) {
      // In format 2, queries wait for it like for any other.
      if (replica.position.format > 1) replica.position.revision = revision;
      this.#runtime.waits.notify();
      return this.#runtime.warn(`ignored ${key}, which is not a log entry`);
    }
    const { entry, bytes } = decoded;
    const { position } = replica;
    const isOwn = entry.kind === "commands" && this.#listener.awaitsEntry(key);
    let outcomes: MachineOutcome[] | undefined;
    if (entry.kind === "commands" && entry.version === position.version) {
      if (entry.format === undefined) outcomes = yield* this.#applyCommands(replica, entry, { key, revision }, isOwn);
      else if (entry.format > position.format) yield* this.#applyFormat(replica, entry.format, revision);
    }
    if (entry.kind === "relay") replica.effects.onRelayed(entry.effect, entry.throughId);
    const hasMigrated = entry.kind === "upgrade" && (yield* this.#applyUpgrade(replica, entry, revision));
    position.revision = revision;
    position.entries++;
    position.logBytes += bytes + ENTRY_OVERHEAD_BYTES;
    this.isMidEntry = false;
    // The batch may have timed out while it was being applied.
    if (isOwn && this.#listener.awaitsEntry(key)) this.#listener.onOwnEntry(key, outcomes, revision);
    if (entry.kind === "verdict") this.#applyVerdict(replica, entry);
    if (hasMigrated && replica === this.replica) {
      this.#feed.reset("migrated", revision);
      this.#serveIfPossible(replica);
    }
    this.#listener.onApplied(revision);
    if (entry.kind === "check") yield* this.#applyCheck(replica, entry, key, storeRevision);
    this.#runtime.waits.notify();
  }

  *#applyCommands(
    replica: MachineReplica,
    entry: Entry<"commands">,
    { key, revision }: { readonly key: string; readonly revision: Revision },
    isOwn: boolean,
  ): Slices<MachineOutcome[]> {
    const { commands, version } = entry;
    const { position, rules, idempotencyKeys } = replica;
    if (rules === undefined) throw new StuckError(missingVersionError(this.#runtime.code, version), revision);
    const { log } = this.#runtime;
    const isLive = replica === this.replica;
    const outcomes: MachineOutcome[] = [];
    const correctedMs = replica.startEntry(entry);
    if (correctedMs > 0 && isLive) this.#runtime.warn(`set sentAt back by ${correctedMs} ms, because a clock was corrected`);
    log.onSteadyTime(position.clockMs);
    replica.timers.clockOffsetMs = log.clockOffsetMs(isLive ? position.atMs : undefined);
    const origin = { key, revision, atMs: position.atMs };
    const mayHang = revision > this.#appliedElsewhere && position.format > 1 && log.clusterNow() - entry.atMs > MACHINE_HUNG_MS;
    this.last.commands = revision;
    this.isMidEntry = true;
    const startMs = this.applyMs;
    for (let index = 0; index < commands.length; index++) {
      if (index % COMMANDS_PER_CLOCK_READ === 1 && this.#isSliceOver) yield;
      const command = commands[index]!;
      if (mayHang && command[0] !== commands[index - 1]?.[0]) yield this.#announce({ revision, command: command[0] });
      const extras = command[2];
      let outcome = extras?.key === undefined ? undefined : idempotencyKeys.find(extras.key, extras.fingerprint!);
      if (outcome === undefined && !rules.commands.has(command[0])) outcome = this.#skipUnknown(replica, command[0], revision);
      outcome ??=
        extras?.timer === undefined
          ? this.#runCommand(replica, command, origin, index, isOwn)
          : this.#fireTimer(replica, replica.takeTimer(extras.timer, extras.id), origin, index, isOwn);
      if (isOwn) outcomes.push(outcome);
    }
    if (isOwn && (idempotencyKeys.evictedAgeMs ?? Number.POSITIVE_INFINITY) < IDEMPOTENCY_WARNING_MS)
      this.#runtime.warn("forgets idempotency keys within a minute, because it keeps at most 100,000 keys and 16 MiB of results");
    idempotencyKeys.evictedAgeMs = undefined;
    replica.endEntry();
    if (isLive && position.format > 1) this.#probation.onCommands(commands, revision);
    this.commandMs = (this.applyMs - startMs) / Math.max(1, commands.length);
    return outcomes;
  }

  #runCommand(
    replica: MachineReplica,
    command: LoggedCommand,
    origin: CommandOrigin,
    index: number,
    isOwn: boolean,
  ): MachineOutcome {
    if (replica !== this.replica) return replica.apply(command, origin, index, isOwn);
    const publish = this.#feed.prepare(command, origin);
    const outcome = replica.apply(command, origin, index, isOwn || publish !== undefined);
    if (!outcome.isError) publish?.(outcome.value);
    else if (outcome.wasApplied === true) this.#feed.reset("uncopyable", origin.revision);
    this.#runtime.counts[outcome.isError && outcome.wasApplied !== true ? "failures" : "commands"]++;
    return outcome;
  }

  /** Nobody waits for a timer's command, so the process that has sent it reports what it throws. */
  #fireTimer(
    replica: MachineReplica,
    timer: TimerRow | undefined,
    origin: CommandOrigin,
    index: number,
    isOwn: boolean,
  ): MachineOutcome {
    if (timer === undefined) return NO_RESULT;
    const { isError, value: cause, wasApplied } = this.#runCommand(replica, commandOfTimer(timer), origin, index, false);
    if (replica.postponeIfBacklogged(timer, origin)) return NO_RESULT;
    if (replica === this.replica) this.#runtime.counts.timers++;
    if (isOwn && isError && wasApplied !== true) {
      const reason = bestEffort(() => messageOf(cause));
      this.#runtime.report(new Error(`the timer ${timer[0]} has fired, but its command ${timer[3]} threw: ${reason}`, { cause }));
    }
    return NO_RESULT;
  }

  /** A process that hangs can report nothing, so it names the command for the doctor beforehand. Never rejects. */
  async #announce(record: ReplayRecord): Promise<void> {
    const { log } = this.#runtime;
    if (!this.#registry.isRegistered) return;
    await log.client
      .txn({ compare: [log.exists], success: [{ put: log.keys.replay, value: JSON.stringify(record) }] })
      .catch(() => {});
  }

  #skipUnknown(replica: MachineReplica, name: string, revision: Revision): MachineOutcome {
    const error = missingCommandError(this.#runtime.code.name, name, replica.position.version);
    if (!this.acceptsDivergence) throw new StuckError(error, revision);
    this.last.milestone = revision;
    replica.forgetChanges();
    return { isError: true, value: error };
  }

  *#applyCheck(replica: MachineReplica, entry: Entry<"check">, key: string, storeRevision: Revision): Slices<void> {
    const { clock } = this.#runtime.host;
    const { position } = replica;
    const request = this.request?.key === key ? this.request : undefined;
    const startedAt = clock.now();
    // In format 1, only 1.0.0-rc.5 compares writes, by a hash of its own.
    let digest = position.format === 1 ? undefined : (position.writesHash >>> 0).toString(16);
    this.checkError = undefined;
    if (entry.isSnapshot === true) replica.mark();
    try {
      if (entry.of === "state") digest = (digest === undefined ? "" : `${digest}-`) + (yield* this.#slice(replica.digestState()));
      if (request?.isSnapshot === true) request.snapshot = yield* this.#slice(replica.capture(request.deltaFrom));
    } catch (error) {
      digest = undefined;
      this.checkError = encodingError(error);
      if (request === undefined && replica === this.serving) this.#runtime.report(this.checkError);
    }
    const at = clock.now();
    if (entry.of === "state") this.stateCheckedAt = at;
    const costs = { encodeMs: at - startedAt, applyMs: this.applyMs + at - startedAt, at };
    this.lastCheck = { revision: position.revision, storeRevision, digest, hasRivals: entry.hasRivals === true, ...costs };
    const isOwn = key.includes(this.#runtime.log.session);
    if (replica === this.serving && !isOwn && digest !== undefined) this.#registry.update({ vote: this.#vote });
  }

  #applyVerdict(replica: MachineReplica, { revision, digest, voters = [] }: Entry<"verdict">): void {
    const own = this.lastCheck?.revision === revision ? this.lastCheck.digest : undefined;
    // 1.0.0-rc.5 votes with this text if it cannot encode the state.
    const differs = own !== undefined && digest !== undefined && digest !== own && digest !== "not encodable";
    if (differs) this.#onOutvoted(replica, revision, own, digest);
    this.last.verified = revision;
    if (this.lastCheck?.revision === revision) this.last.checkStored = this.lastCheck.storeRevision;
    if (own !== undefined && digest !== undefined) {
      this.last.confirmed = revision;
      this.#probation.onConfirmed(revision);
    }
    const wasSplit = this.split !== undefined;
    this.split = digest === undefined ? { error: splitError(this.#runtime.code.name, revision), voters } : undefined;
    if (replica !== this.replica) return;
    if (this.split !== undefined && !wasSplit) {
      this.#runtime.counts.divergences++;
      this.#runtime.report(this.split.error);
    }
    if (this.#isJoining) this.#serveIfPossible(replica);
    if (wasSplit || this.split !== undefined) this.#listener.onStatus();
  }

  #onOutvoted(replica: MachineReplica, revision: Revision, own: string, digest: string): void {
    this.last.milestone = revision;
    replica.forgetChanges();
    if (this.acceptsDivergence) return this.#runtime.warn("accepted a state that differs from the recorded one");
    throw new StuckError(outvotedError(this.#runtime.code.name, revision, own, digest), revision);
  }

  *#applyFormat(replica: MachineReplica, format: number, revision: Revision): Slices<void> {
    yield* this.#slice(replica.raiseFormat(checkFormat(this.#runtime.code.name, format)));
    this.last.milestone = revision;
    this.hasRivals = this.#rivalsOf(replica).length > 0;
  }

  /** Returns whether the version has taken effect. Until then, queries read the state as it was. */
  *#applyUpgrade(replica: MachineReplica, { version }: Entry<"upgrade">, revision: Revision): Slices<boolean> {
    if (version !== replica.position.version + 1) return false;
    const next = this.#runtime.code.versions.get(version);
    if (next === undefined) throw newerVersionError(this.#runtime.code, version);
    try {
      yield* this.#slice(replica.migrate(next));
      return true;
    } catch (error) {
      this.#runtime.report(migrationError(version, error));
      return false;
    } finally {
      this.last.milestone = revision;
    }
  }
}
