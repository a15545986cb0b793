/** One process's copy of a machine's state. It does no I/O, and changes only by the log's entries. */
import { types } from "node:util";
import { describeValue } from "../../../client/validation.ts";
import { EngineError, invalidArgument, messageOf } from "../../../errors.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { createHash } from "../../../host/node-builtins.ts";
import type { MachineCommand } from "../api.ts";
import { LoggedContext, type CommandOrigin } from "./command-context.ts";
import type { DeterminismChecker } from "./determinism-checker.ts";
import { IdempotencyTable, type MachineOutcome } from "./idempotency-table.ts";
import type { LoggedCommand, ReplicaPosition } from "./machine-format.ts";
import type { MachineCode, MachineRules } from "./machine-rules.ts";
import { copyValue, parseValue, DEFAULT_CODEC, stringifyValue, isObjectValue } from "./machine-values.ts";
import { mixHash, StateJournal } from "./state-journal.ts";

/** A replica's contents, which share nothing with it. */
export interface ReplicaSnapshot {
  readonly position: Readonly<ReplicaPosition>;
  readonly state: Uint8Array;
  readonly idempotencyKeys: Uint8Array;
}

const NO_RESULT: MachineOutcome = { isError: false, value: undefined };

export function encodeState({ codec }: MachineRules, state: object): Uint8Array {
  const bytes: unknown = codec.encode(state);
  if (!types.isUint8Array(bytes))
    throw invalidArgument("codec", `encode() must return a Uint8Array, got ${describeValue(bytes)}`);
  return codec === DEFAULT_CODEC ? bytes : new Uint8Array(bytes);
}

export function digestOf(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex").slice(0, 16);
}

export function inputOf([, input, extras]: LoggedCommand): unknown {
  return extras?.encoded === undefined ? input : parseValue(extras.encoded);
}

export class MachineReplica {
  readonly position: ReplicaPosition;
  readonly idempotencyKeys: IdempotencyTable;
  readonly #code: MachineCode;
  readonly #checker: DeterminismChecker | undefined;
  #state: object;
  /** Those of the version in effect or, if this process lacks them, of the next one. */
  #rules: MachineRules;
  /** The journal of the entry that was applied last. */
  #entry: { readonly origin: CommandOrigin; readonly journal: StateJournal } | undefined;

  /** `code` must have the snapshot's version or the next one. */
  constructor(code: MachineCode, snapshot: ReplicaSnapshot, checker?: DeterminismChecker) {
    const { version } = snapshot.position;
    this.#code = code;
    this.#checker = checker;
    this.#rules = code.versions.get(version) ?? code.versions.get(version + 1)!;
    this.position = { ...snapshot.position };
    this.idempotencyKeys = new IdempotencyTable(snapshot.idempotencyKeys);
    this.#state = this.#decode(snapshot.state);
  }

  /** Those of the version in effect, if this process has them. */
  get rules(): MachineRules | undefined {
    return this.#rules.version === this.position.version ? this.#rules : undefined;
  }

  /** Whether `writesHash` covers the commands' changes. */
  get hashesWrites(): boolean {
    return this.#rules.rollback;
  }

  encodeState(): Uint8Array {
    return encodeState(this.#rules, this.#state);
  }

  #decode(bytes: Uint8Array): object {
    const { codec } = this.#rules;
    // The state may keep what it is given.
    const state: unknown = codec.decode((codec === DEFAULT_CODEC ? bytes : new Uint8Array(bytes)) as Uint8Array<ArrayBuffer>);
    if (!isObjectValue(state)) throw invalidArgument("codec", `decode() must return an object, got ${describeValue(state)}`);
    return state;
  }

  /**
   * Applies a command of the version in effect, and never throws. The outcome has a copy of the result only if
   * `wantsResult` is set.
   */
  apply(logged: LoggedCommand, origin: CommandOrigin, index: number, wantsResult: boolean): MachineOutcome {
    const [name, , extras] = logged;
    const key = extras?.key;
    const command = this.#rules.commands.get(name)!;
    let outcome: MachineOutcome;
    try {
      this.#checker?.check(`command ${name}`, command, () =>
        this.#describeRun((state) => command(state, copyValue(inputOf(logged)), new LoggedContext(origin, index))),
      );
      const journal = this.#rules.rollback ? this.#openJournal(origin) : undefined;
      outcome = this.#run(command, inputOf(logged), new LoggedContext(origin, index), journal, wantsResult || key !== undefined);
    } catch (error) {
      outcome = { isError: true, value: error };
    }
    if (key !== undefined) this.idempotencyKeys.add(key, extras!.fingerprint!, origin.atMs, outcome);
    return outcome;
  }

  /** A draft's path goes into the hash, so drafts must not outlast an entry, after which another process may load a snapshot. */
  #openJournal(origin: CommandOrigin): StateJournal {
    if (this.#entry?.origin === origin) this.#entry.journal.reopen();
    else this.#entry = { origin, journal: new StateJournal(this.#rules.codec === DEFAULT_CODEC) };
    return this.#entry.journal;
  }

  #run(
    command: MachineCommand<object, unknown>,
    input: unknown,
    context: LoggedContext,
    journal: StateJournal | undefined,
    wantsResult: boolean,
  ): MachineOutcome {
    try {
      const result = command(journal?.wrap(this.#state) ?? this.#state, input, context);
      journal?.onCommandEnd();
      if (isObjectValue(result) && types.isPromise(result)) {
        result.catch(() => {}); // The error below is the one that matters.
        throw new TypeError("the command returned a promise, but it must be synchronous");
      }
      const outcome = wantsResult ? copyResult(result) : NO_RESULT;
      if (journal !== undefined) {
        journal.prepare();
        journal.commit();
        this.position.writesHash = mixHash(this.position.writesHash, journal.hash);
      }
      return outcome;
    } catch (error) {
      journal?.onCommandEnd();
      const detached = wantsResult ? detachError(error) : error;
      journal?.rollBack();
      throw detached;
    }
  }

  /** Calls `use` with a state whose changes are then discarded. */
  #rehearse<T>(use: (state: object, journal: StateJournal | undefined) => T, codec = this.#rules.codec): T {
    if (!this.#rules.rollback) return use(this.#decode(this.encodeState()), undefined);
    const journal = new StateJournal(codec === DEFAULT_CODEC);
    try {
      return use(journal.wrap(this.#state), journal);
    } catch (error) {
      throw detachError(error);
    } finally {
      journal.rollBack();
    }
  }

  #describeRun(run: (state: object) => unknown): string {
    try {
      return this.#rehearse((state, journal) => {
        const result = run(state);
        if (types.isPromise(result)) result.catch(() => {});
        const text = bestEffort(() => stringifyValue(copyValue(result)));
        journal?.prepare();
        return `${journal?.hash ?? digestOf(encodeState(this.#rules, state))} ${text}`;
      });
    } catch (error) {
      return `threw ${bestEffort(() => messageOf(error))}`;
    }
  }

  /** Returns a copy of what `read` returns. Until the newest version takes effect, `read` sees the state as if it had. */
  query<T>(read: (state: object) => T): T {
    const pending = this.#rules === this.#code.newest ? undefined : this.#pendingMigrations();
    if (pending === undefined || pending.length === 0) return copyQueryResult(read(this.#state));
    return this.#rehearse((state) => copyQueryResult(read(pending.reduce(runMigration, state))), this.#code.newest.codec);
  }

  #pendingMigrations(): MachineRules[] {
    const later = [...this.#code.versions.values()].filter(({ version }) => version > this.position.version);
    return later.filter(({ migrate }) => migrate !== undefined).toReversed();
  }

  /** Throws what migrate() would throw now. */
  rehearseMigration(next: MachineRules): void {
    if (next.migrate === undefined) return;
    this.#checker?.check("migrate()", next.migrate, () => this.#describeRun((state) => runMigration(state, next)));
    this.#rehearse((state, journal) => {
      const migrated = runMigration(state, next);
      journal?.admit(migrated);
      journal?.prepare();
    }, next.codec);
  }

  /** Puts the next version into effect. If it throws, nothing has changed. */
  migrate(next: MachineRules): void {
    if (next.migrate !== undefined && !this.#rules.rollback) this.#state = runMigration(this.#decode(this.encodeState()), next);
    else if (next.migrate !== undefined) {
      const journal = new StateJournal(next.codec === DEFAULT_CODEC);
      try {
        const migrated = journal.admit(runMigration(journal.wrap(this.#state), next));
        journal.prepare();
        this.#state = migrated;
      } catch (error) {
        const detached = detachError(error);
        journal.rollBack();
        throw detached;
      }
      journal.commit();
      this.position.writesHash = mixHash(this.position.writesHash, journal.hash);
    }
    this.#rules = next;
    this.position.version = next.version;
  }
}

function runMigration(state: object, { migrate }: MachineRules): object {
  const migrated = migrate!(state);
  if (isObjectValue(migrated) && !types.isPromise(migrated)) return migrated;
  throw new TypeError(`migrate() must return the new state, got ${describeValue(migrated)}`);
}

/** Only some processes copy a result, so a failure to do so must not fail the command. */
function copyResult(result: unknown): MachineOutcome {
  try {
    return { isError: false, value: copyValue(result) };
  } catch (error) {
    const reason = `the command was applied, but its result cannot be returned: ${messageOf(error)}`;
    const value = new EngineError("INVALID_ARGUMENT", reason, { argument: "definition", reason }, { mayHaveApplied: true });
    return { isError: true, value, wasApplied: true };
  }
}

function copyQueryResult<T>(result: T): T {
  try {
    return copyValue(result);
  } catch (error) {
    if (types.isPromise(result)) result.catch(() => {}); // The error below is the one that matters.
    throw invalidArgument("read", `its result cannot be returned: ${messageOf(error)}`);
  }
}

/** Replaces the parts of the state that a thrown value refers to with copies. An error keeps its class and its stack. */
function detachError(error: unknown): unknown {
  if (!isObjectValue(error)) return error;
  if (!Error.isError(error)) return bestEffort(() => copyValue(error)) ?? error;
  for (const key of Object.getOwnPropertyNames(error)) {
    const value: unknown = key === "stack" ? undefined : bestEffort(() => Reflect.get(error, key) as unknown);
    if (isObjectValue(value) && !Error.isError(value)) bestEffort(() => Reflect.set(error, key, copyValue(value)));
  }
  return error;
}
