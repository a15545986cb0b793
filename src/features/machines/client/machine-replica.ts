/** One process's copy of a machine's state. It does no I/O, and changes only by the log's entries. */
import { types } from "node:util";
import { describeValue } from "../../../client/validation.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { createHash } from "../../../host/node-builtins.ts";
import { awaitClockTick } from "../../../host/time/clock.ts";
import { SMALL_STATE_BYTES_MAX } from "../limits.ts";
import type { ChangeMark } from "./change-log.ts";
import { LoggedContext, type CommandOrigin, type ContextHost } from "./command-context.ts";
import { describeRun, hashRun, startCommand, type CommandRun } from "./command-run.ts";
import { DeterminismChecker, findForbiddenCall, nondeterminismError } from "./determinism-checker.ts";
import type { EffectOutbox } from "./effect-outbox.ts";
import { FORMAT_1_CODEC } from "./format-1-codec.ts";
import type { IdempotencyTable, MachineOutcome } from "./idempotency-table.ts";
import type { CommandsEntry, LoggedCommand, MachineFormat, ReplicaPosition, SnapshotManifest } from "../format.ts";
import type { MachineCode, MachineRules } from "./machine-rules.ts";
import type { SnapshotContents } from "./machine-snapshots.ts";
import { machineCodecOf, encodeWith, hashInSteps, isTrackedBy, EncodableState, runSteps, type Steps } from "./encodable-state.ts";
import { copyValue, decodeData, isJsonData, isObjectValue, parseValue } from "./machine-values.ts";
import type { QueryTarget } from "./query-guard.ts";
import type { StateJournal } from "./state-journal.ts";
import type { TimerRow, TimerTable } from "./timer-table.ts";
import { hashPrimitive, mixHash } from "./write-hash.ts";

/** A later command whose time is this much earlier shows that a clock has been corrected. Replicated. */
const CLOCK_CORRECTION_MS = 10_000;
/** The changes since the snapshot are kept up to half its size, but at least up to this. */
const CHANGE_LOG_BYTES_MIN = 1 << 20;
/** A timer whose command has met a full outbox fires again after this long. Replicated. */
const BACKLOGGED_TIMER_DELAY_MS = 1_000;

export interface LoadedSnapshot {
  readonly manifest: SnapshotManifest;
  readonly state: EncodableState;
  readonly idempotencyKeys: IdempotencyTable;
  readonly timers: TimerTable;
  readonly effects: EffectOutbox;
}

export function inputOf([, input, extras]: LoggedCommand): unknown {
  return extras?.encoded === undefined ? input : parseValue(extras.encoded);
}

export function commandOfTimer([, , , command, input]: TimerRow): LoggedCommand {
  return isJsonData(input) ? [command, decodeData(input)] : [command, null, { encoded: input.slice(1) }];
}

export class MachineReplica implements ContextHost {
  readonly position: ReplicaPosition;
  readonly idempotencyKeys: IdempotencyTable;
  readonly timers: TimerTable;
  readonly effects: EffectOutbox;
  readonly #code: MachineCode;
  readonly #checker: DeterminismChecker;
  #state: EncodableState;
  /** Whether the state was small when it was last encoded. */
  #isSmall = false;
  /** Those of the version in effect or, if this process lacks them, of the next one. */
  #rules: MachineRules;
  /** The state as the newest version will see it, until a command changes it. */
  #migrated: EncodableState | undefined;
  #journal: StateJournal | undefined;
  /** The positions of the stored snapshot, and of those that may follow it, by revision. */
  readonly #marks = new Map<number, { readonly changes: ChangeMark; readonly keys: number; readonly timers: number }>();
  /** Whether the last command has failed only because an outbox is full. */
  #wasBacklogged = false;

  /** `rules` must have the snapshot's version or the next one. */
  constructor(code: MachineCode, rules: MachineRules, snapshot: LoadedSnapshot, checksEveryCommand: boolean) {
    const { format, revision, version, entries, logBytes, atMs, clockMs, writesHash, tokens, calls } = snapshot.manifest;
    this.position = { format, revision, version, entries, logBytes, atMs, clockMs, writesHash, tokens };
    this.idempotencyKeys = snapshot.idempotencyKeys;
    this.timers = snapshot.timers;
    this.effects = snapshot.effects;
    this.#code = code;
    this.#checker = new DeterminismChecker(calls, checksEveryCommand);
    this.#rules = rules;
    this.#state = snapshot.state;
    this.mark();
    this.onStored(snapshot.manifest);
  }

  get name(): string {
    return this.#code.name;
  }

  /** The state of the version in effect. */
  get root(): object {
    return this.#state.root;
  }

  /** Those of the version in effect, if this process has them. */
  get rules(): MachineRules | undefined {
    return this.#rules.version === this.position.version ? this.#rules : undefined;
  }

  /** Advances the clocks to an entry. Returns how far `sentAt` has gone back, which is usually 0. */
  startEntry({ atMs, clockMs }: CommandsEntry): number {
    const { position } = this;
    const before = position.atMs;
    const isCorrected = clockMs !== undefined && clockMs >= position.clockMs && atMs < before - CLOCK_CORRECTION_MS;
    position.atMs = isCorrected ? atMs : Math.max(before, atMs);
    position.clockMs = position.format === 1 ? position.atMs : Math.max(position.clockMs, clockMs ?? 0);
    this.idempotencyKeys.expire(position.clockMs);
    return Math.max(0, before - position.atMs);
  }

  /** Applies a command of the version in effect. The outcome has a copy of the result only if `wantsResult` is set. */
  apply(logged: LoggedCommand, origin: CommandOrigin, index: number, wantsResult: boolean): MachineOutcome {
    const { position } = this;
    const [name, , extras] = logged;
    const key = extras?.key;
    this.#wasBacklogged = false;
    // A process of 1.0.0-rc.5 would apply what the check rejects.
    const isChecked = position.format > 1 && this.#checker.isDue(name, position.clockMs);
    const outcome = isChecked
      ? this.#applyChecked(logged, origin, index)
      : this.#finish(name, this.#run(logged, origin, index, wantsResult || key !== undefined));
    if (key === undefined || this.#wasBacklogged) return outcome;
    return this.idempotencyKeys.add(key, extras!.fingerprint!, position, outcome);
  }

  /** Removes the timer that a logged command names, and returns it. Returns undefined if it has fired or been replaced. */
  takeTimer(name: string, id: number | undefined): TimerRow | undefined {
    const timer = this.timers.get(name);
    if (timer === undefined || timer[1] !== id) return undefined;
    this.timers.apply(name);
    this.timers.fired++;
    return timer;
  }

  /** Sets a timer again if its command has just met a full outbox, and returns whether it has. */
  postponeIfBacklogged([name, , , command, input]: TimerRow, { revision, atMs }: CommandOrigin): boolean {
    if (!this.#wasBacklogged) return false;
    this.timers.apply([name, revision + ++this.position.tokens, atMs + BACKLOGGED_TIMER_DELAY_MS, command, input]);
    return true;
  }

  #run(
    logged: LoggedCommand,
    origin: CommandOrigin,
    index: number,
    wantsResult: boolean,
    rehearsed?: EncodableState,
  ): CommandRun {
    const { commands, rollback } = this.#rules;
    const state = rehearsed ?? this.#state;
    const readInput = (): unknown => (rehearsed === undefined ? inputOf(logged) : copyValue(inputOf(logged)));
    const target = [state.root, rollback ? this.#openJournal() : undefined] as const;
    const context = new LoggedContext(this, origin, index);
    return startCommand(commands.get(logged[0])!, target, readInput, context, wantsResult || !rollback);
  }

  /** The commands of one entry share a journal. Queries, which have their own, run only between entries. */
  #openJournal(): StateJournal {
    this.#journal?.reopen();
    return (this.#journal ??= this.#state.openJournal());
  }

  endEntry(): void {
    this.#journal = undefined;
  }

  #finish(name: string, run: CommandRun): MachineOutcome {
    const { position } = this;
    const { journal, hasThrown, staged } = run;
    if (hasThrown) journal?.rollBack();
    else this.#checker.onPassed(name, run.reachedObjects, position.clockMs);
    if (journal === undefined || (!hasThrown && journal.commit())) this.#migrated = undefined;
    // Without a journal, only the results show what the commands do.
    position.writesHash = mixHash(position.writesHash, journal === undefined || hasThrown ? hashRun(run) : journal.hash);
    if (staged === undefined) return run.outcome;
    // Without a journal, the state keeps what the command did before it threw, which may rely on these.
    if (hasThrown && journal !== undefined) this.#wasBacklogged = staged.isBacklogged;
    else {
      staged.commit();
      position.writesHash = mixHash(position.writesHash, staged.hash);
    }
    return run.outcome;
  }

  #applyChecked(logged: LoggedCommand, origin: CommandOrigin, index: number): MachineOutcome {
    const [name] = logged;
    const run = (rehearsed?: EncodableState): CommandRun => this.#run(logged, origin, index, true, rehearsed);
    if (this.#rules.rollback) {
      const first = run(this.#state);
      // A second run would repeat the changes that cannot be rolled back.
      if (!first.journal!.isComplete) return this.#finish(name, first);
      const expected = this.#endRehearsal(name, first);
      const second = run();
      if (describeRun(second) === expected) return this.#finish(name, second);
      second.journal!.rollBack();
    } else {
      const rehearse = (): string | undefined => {
        // The next snapshot reports a state that cannot be encoded.
        const state = this.#isSmall ? bestEffort(() => this.#state.copy()) : undefined;
        return state && this.#endRehearsal(name, run(state)) + String(bestEffort(() => runSteps(this.digestState(state))));
      };
      const expected = rehearse();
      if (expected === undefined || expected === rehearse()) return this.#finish(name, run());
    }
    this.#checker.onFailed(name);
    return { isError: true, value: nondeterminismError(this.#code.name, `command ${name}`) };
  }

  /** Returns the description of the run. */
  #endRehearsal(name: string, run: CommandRun): string {
    run.journal?.rollBack();
    if (!run.hasThrown) this.#checker.waitBetweenRuns(name, this.position.clockMs);
    return describeRun(run);
  }

  /** Throws what the encoding throws. */
  *digestState(state: EncodableState = this.#state): Steps<string> {
    const hash = createHash("sha256");
    let bytes = 0;
    for (const piece of state.encode()) {
      hash.update(piece);
      bytes += piece.length;
      yield;
    }
    this.#isSmall = bytes <= SMALL_STATE_BYTES_MAX;
    return hash.digest("hex").slice(0, 16);
  }

  /** Finds out by encoding the state, but no more of it than it must. Throws what the encoding throws. */
  isSmallNow(): boolean {
    let bytes = 0;
    for (const piece of this.#state.encode()) if ((bytes += piece.length) > SMALL_STATE_BYTES_MAX) return false;
    return true;
  }

  /** Returns what a query reads. Until the newest version takes effect, that is the state as if it had. */
  get queryTarget(): QueryTarget {
    const { newest } = this.#code;
    const state = this.#rules === newest ? this.#state : (this.#migrated ??= this.#migrateAhead());
    return { state, hasDrafts: (state === this.#state ? this.#rules : newest).rollback, isSmall: this.#isSmall };
  }

  #migrateAhead(): EncodableState {
    const later = [...this.#code.versions.values()].filter(({ version }) => version > this.position.version);
    const pending = later.filter(({ migrate }) => migrate !== undefined).toReversed();
    if (pending.length === 0) return this.#state;
    return new EncodableState(pending.reduce(runMigration, this.#state.copy().root), this.#code.newest.codec);
  }

  /** Throws what migrate() would throw now, or if the migration is not deterministic. Commands may go on meanwhile. */
  *rehearseMigration(next: MachineRules): Steps<void> {
    this.#checkTimersOf(next);
    if (next.migrate === undefined) return;
    const forbiddenCall = findForbiddenCall(next.migrate);
    if (forbiddenCall !== undefined) throw nondeterminismError(this.#code.name, "migrate()", forbiddenCall);
    const rehearse = (): Steps<{ state: EncodableState; hash: number }> => this.#convert(next, this.position.format, true);
    // Both runs must start from the same state.
    const first = this.#isSmall ? runSteps(rehearse()).hash : undefined;
    if (first !== undefined) awaitClockTick();
    const { state, hash } = yield* rehearse();
    if ((first ?? hash) !== hash) throw nondeterminismError(this.#code.name, "migrate()");
    if (state.codec === FORMAT_1_CODEC && next.rollback) encodeWith(state.codec, state.root);
  }

  /** Puts the next version into effect. If it throws, nothing has changed. */
  *migrate(next: MachineRules): Steps<void> {
    const { position } = this;
    this.#checkTimersOf(next);
    const { state, hash } = yield* this.#convert(next, position.format, next.migrate !== undefined);
    this.#replaceState(state);
    this.#checker.clear();
    this.#rules = next;
    position.version = next.version;
    position.writesHash = hashPrimitive(position.writesHash, hash);
  }

  #checkTimersOf({ commands }: MachineRules): void {
    const missing = this.timers.commands.filter((command) => !commands.has(command)).toSorted()[0];
    if (missing !== undefined)
      throw new TypeError(`pending timers run the command ${missing}, which it lacks; keep that command until they have fired`);
  }

  /** Every process gives the objects the same IDs here, and starts its hash anew. */
  *raiseFormat(format: MachineFormat): Steps<void> {
    this.#replaceState((yield* this.#convert(this.#rules, format, false)).state);
    this.#checker.clear();
    Object.assign(this.position, { format, writesHash: 0 });
  }

  /** Returns the state in the encoding of `rules`, and a hash of it if it was migrated. The current state stays as it is. */
  *#convert(rules: MachineRules, format: MachineFormat, migrates: boolean): Steps<{ state: EncodableState; hash: number }> {
    const current = this.#state;
    const create = (): object => (migrates ? runMigration(current.copy().root, rules) : current.root);
    let state = current;
    if (!isTrackedBy(rules, format)) state = new EncodableState(create(), machineCodecOf(rules, format));
    else if (migrates || current.changes === undefined) state = yield* EncodableState.track(create, migrates);
    return { state, hash: migrates ? yield* hashInSteps(state.root) : 0 };
  }

  #replaceState(state: EncodableState): void {
    if (state !== this.#state) this.#marks.clear();
    this.#state = state;
    this.#migrated = undefined;
  }

  /** Notes that a snapshot may be stored at the current position. */
  mark(): void {
    const changes = this.#state.changes?.mark();
    if (changes === undefined) return;
    this.#marks.set(this.position.revision, { changes, keys: this.idempotencyKeys.added, timers: this.timers.mark() });
  }

  /** Drops what only a delta on top of an earlier snapshot would need. */
  onStored({ revision, stateBytes }: SnapshotManifest): void {
    const { changes } = this.#state;
    const mark = this.#marks.get(revision);
    this.#isSmall = stateBytes <= SMALL_STATE_BYTES_MAX;
    for (const each of this.#marks.keys()) if (each < revision) this.#marks.delete(each);
    if (changes === undefined) return;
    changes.maxBytes = Math.max(CHANGE_LOG_BYTES_MIN, stateBytes / 2);
    if (mark === undefined) return;
    changes.trim(mark.changes);
    this.timers.trim(mark.timers);
  }

  /** For a replica whose objects may differ from those of the stored snapshot. */
  forgetChanges(): void {
    this.#state.changes?.forget();
  }

  hasChangesSince(revision: number): boolean {
    const mark = this.#marks.get(revision);
    return mark !== undefined && this.#state.changes!.hasChangesSince(mark.changes);
  }

  /**
   * Returns a snapshot at the current position, which is a delta if the changes since `deltaFrom` are known. A tracked state
   * is encoded only as the result is read, while commands go on, until release(). Throws what the encoding throws.
   */
  *capture(deltaFrom: number | undefined): Steps<SnapshotContents> {
    const { root, codec, changes } = this.#state;
    const since = deltaFrom !== undefined && this.hasChangesSince(deltaFrom) ? this.#marks.get(deltaFrom) : undefined;
    const pieces: Uint8Array[] = [];
    for (const piece of changes === undefined ? this.#state.encode() : []) {
      pieces.push(piece);
      yield;
    }
    const { position, idempotencyKeys, timers, effects } = this;
    return {
      position: { ...position },
      calls: this.#checker.counts,
      nextId: changes?.nextId ?? 0,
      isDelta: since !== undefined,
      hasCodec: codec !== undefined,
      state: changes?.capture(root, since?.changes) ?? pieces,
      tables:
        position.format === 1
          ? [[idempotencyKeys.encodeFormat1()]]
          : [idempotencyKeys.capture(since?.keys), timers.capture(since?.timers), effects.capture()],
    };
  }

  release(): void {
    this.#state.changes?.release();
  }
}

function runMigration(state: object, { migrate }: MachineRules): object {
  const migrated = migrate!(state);
  if (isObjectValue(migrated) && !types.isPromise(migrated)) return migrated;
  throw new TypeError(`migrate() must return the new state, got ${describeValue(migrated)}`);
}
