/** Replicated state machines. See docs/state-machines.md. */
import type { ErrorContext } from "../../client/background-work.ts";
import type { Bytes, CallOptions, ReadOptions, Revision } from "../../client/kv.ts";
import type { DocumentSchema } from "../../client/schema.ts";
import type { LockContext } from "../locks/api.ts";
import type { JobPolicy, QueueJobContext, QueueWorker, WorkOptions } from "../queues/api.ts";

/** `delayMs` counts from the command's `sentAt`. */
export type TimerTime = { readonly delayMs: number } | { readonly dueAt: Date };

type ArgumentOf<Value> = undefined extends Value ? [value?: Value] : [value: Value];

/**
 * What a command may use in place of the clock, `Math.random()` and I/O. Every process sees the same values. If the command
 * is rolled back, so are its timers and effects. Safe to destructure.
 */
// oxlint-disable-next-line typescript/no-explicit-any -- a helper function must accept the context of any machine
export interface MachineContext<Inputs = any, Effects = any> {
  /** The cluster's time when the command was sent. It goes backwards only to correct a clock that was over ten seconds ahead. */
  readonly sentAt: Date;
  /** The command's position in the machine's log. Commands that were sent together share it. */
  readonly revision: Revision;
  /** Returns a number from 0 up to, but not including, 1. Whoever may read the machine's keys can compute it. */
  readonly random: () => number;
  /** Returns a version 4 UUID, from the same source as random(). */
  readonly randomUUID: () => string;
  /** Returns a fencing token, which is higher than all that this machine has issued before, also after a restore. */
  readonly nextToken: () => number;
  /**
   * Runs `command` once, no earlier than `time`, and replaces the timer with this `name`. The name has up to 256 characters.
   * The input is copied at once, may take 64 KiB, and does not pass through the command's schema.
   *
   * @example
   * const holds = defineMachine({
   *   name: "holds",
   *   initial: { ids: new Set<string>() },
   *   commands: {
   *     hold({ ids }, id: string, { setTimer }) {
   *       ids.add(id);
   *       setTimer(`hold/${id}`, { delayMs: 60_000 }, "release", id);
   *     },
   *     release: ({ ids }, id: string) => ids.delete(id),
   *   },
   * });
   */
  setTimer<Name extends keyof Inputs & string>(
    this: void,
    name: string,
    time: TimerTime,
    command: Name,
    ...input: ArgumentOf<Inputs[Name]>
  ): void;
  /** Does nothing if there is no such timer. */
  readonly cancelTimer: (name: string) => void;
  /**
   * Has the handler of `effect` run at least once, in one of the processes that call work(). The payload is copied at once, and
   * may take 64 KiB. Throws OVERLOADED while the effect's backlog is full.
   */
  emit<Name extends keyof Effects & string>(this: void, effect: Name, ...payload: ArgumentOf<Effects[Name]>): void;
}

/** Changes `state` in place, and returns the caller's result. It must be synchronous and deterministic. */
export type MachineCommand<State, Input, Context = MachineContext> = (state: State, input: Input, context: Context) => unknown;

/** What the compiler asks for in place of a command that returns a promise. */
export type SynchronousCommands<Commands> = {
  readonly [Name in keyof Commands]: 0 extends 1 & ResultOf<Commands[Name]>
    ? unknown
    : [Extract<ResultOf<Commands[Name]>, PromiseLike<unknown>>] extends [never]
      ? unknown
      : "a command must be synchronous";
};

export type MachineSchemas = { readonly [name: string]: DocumentSchema };

type OutputOf<Schema> = Schema extends DocumentSchema<unknown, infer Out> ? Out : never;

/** The inputs that a timer can pass. A command's own types cannot be inferred before those of its context. */
export type TimerInputs<Names extends PropertyKey, Schemas> = {
  readonly [Name in Names]: Name extends keyof Schemas ? OutputOf<Schemas[Name]> : unknown;
};

/** A command without a schema declares the type of its input. */
export type MachineCommands<State, Schemas, Context = MachineContext> = {
  readonly [name: string]: MachineCommand<State, never, Context>;
} & { readonly [Name in keyof Schemas]: MachineCommand<State, OutputOf<Schemas[Name]>, Context> };

/** Encodes snapshots. Equal states must have equal bytes, because processes compare hashes of them. */
export interface MachineCodec<State> {
  /** The bytes are copied at once, so they may be part of the state. */
  encode(state: State): Uint8Array;
  decode(bytes: Bytes): State;
}

/** One version of a machine's code. Pass it to defineMachine(). */
export interface MachineDefinition<
  State extends object = object,
  Commands = object,
  Schemas = object,
  Previous = never,
  Effects = object,
> {
  /** Up to 256 characters, without a slash. The machine's keys, and so its permissions, are `__d-engine/machines/NAME/`. */
  readonly name: string;
  /** A positive integer, 1 by default. Raise it by one with every change to what the commands do, and when you add a command. */
  readonly version?: number | undefined;
  /** The state of a machine that does not exist yet. It is copied, and never changed. */
  readonly initial: State;
  /** A command that throws rejects its call with that error, and its changes are rolled back. */
  readonly commands: Commands;
  /** Standard Schemas for the inputs of commands, by name. The caller validates the input, and the command gets the output. */
  readonly schemas?: Schemas | undefined;
  /** The names of the effects that commands emit. Each value is an example of the payload, which only gives it its type. */
  readonly effects?: Effects | undefined;
  /**
   * The version before this one. With it, a process can replay that version's commands, and serve beside processes that
   * have no other. Keep it until this version has taken effect, and for as long as you may restore an earlier backup.
   */
  readonly previous?: (MachineDefinition & { readonly initial: Previous }) | undefined;
  /** Converts the state of the version before. It must be deterministic, and may change and return its argument. */
  readonly migrate?: ((state: Previous) => NoInfer<State>) | undefined;
  /** Without one, a state may have primitives, big integers, plain objects, arrays, maps, sets, dates and bytes. */
  readonly codec?: MachineCodec<NoInfer<State>> | undefined;
  /**
   * Commands see the state through proxies, which record their changes. With false they get the state itself, as classes
   * with private fields require, and a command that throws keeps the changes that it has made. Defaults to true.
   *
   * `isDeepStrictEqual()` cannot compare proxied maps and sets. A loop over a large collection is several times slower
   * through the proxies.
   */
  readonly rollback?: boolean | undefined;
}

/** What defineMachine() returns. */
export interface DefinedMachine<
  State extends object,
  Commands,
  Schemas,
  Effects = Record<never, never>,
> extends MachineDefinition<State, Commands, Schemas, never, Effects> {
  /** Exists only for the compiler. */
  readonly "~types": {
    readonly state: ReadonlyState<State>;
    readonly effects: Effects;
    readonly calls: {
      readonly [Name in keyof Commands]: {
        readonly parameters: ExecuteParameters<
          Schemas extends { readonly [N in Name]: DocumentSchema<infer In, unknown> } ? In : InputOf<Commands[Name]>
        >;
        readonly result: ResultOf<Commands[Name]>;
      };
    };
    readonly applied: {
      [Name in keyof Commands]: {
        readonly name: Name;
        readonly input: InputOf<Commands[Name]>;
        readonly result: ResultOf<Commands[Name]>;
      };
    }[keyof Commands];
  };
}

/** Any result of defineMachine(). */
export interface AnyDefinedMachine {
  readonly name: string;
  readonly "~types": {
    readonly state: unknown;
    readonly effects: unknown;
    readonly calls: { readonly [name: string]: { readonly parameters: readonly unknown[]; readonly result: unknown } };
    readonly applied: { readonly name: PropertyKey; readonly input: unknown; readonly result: unknown };
  };
}

type ExecuteParameters<Input> = undefined extends Input
  ? [input?: Input, options?: ExecuteOptions]
  : [input: Input, options?: ExecuteOptions];

type InputOf<Command> = Command extends (...parameters: infer Parameters) => unknown
  ? Parameters["length"] extends 0 | 1
    ? undefined
    : [Parameters[1]] extends [never]
      ? undefined
      : Parameters[1]
  : never;

type ResultOf<Command> = Command extends (...parameters: never) => infer Result ? Result : never;

/** The state as a query sees it. */
export type ReadonlyState<T> = T extends Date | ArrayBuffer | ArrayBufferView | ((...parameters: never) => unknown)
  ? T
  : T extends ReadonlyMap<infer Key, infer Value>
    ? ReadonlyMap<Key, ReadonlyState<Value>>
    : T extends ReadonlySet<infer Member>
      ? ReadonlySet<ReadonlyState<Member>>
      : T extends string | number | bigint
        ? T
        : { readonly [Key in keyof T]: ReadonlyState<T[Key]> };

/** Without `timeoutMs`, opening waits for as long as the cluster is unavailable. `signal` applies only to opening. */
export interface MachineOptions extends CallOptions {
  /**
   * Receives what goes wrong in the background: a divergence, a failed snapshot or migration, and the reason why this
   * process stops serving. By default, errors go to the client's `log`, or without one become process warnings.
   */
  readonly onError?: ((error: unknown, context: ErrorContext) => unknown) | undefined;
  /**
   * What opening does if this code does not reproduce the recorded digests, and no other process can supply a snapshot.
   * "reject" is the default. "accept" keeps the state that this code computes, which can change acknowledged results.
   */
  readonly ifDiverged?: "reject" | "accept" | undefined;
  /**
   * When a new version takes effect, which cannot be undone. With "automatic", the default, it does once every process that has
   * the machine open supports it. While any of them has "manual", it also waits for upgrade().
   */
  readonly upgrade?: "automatic" | "manual" | undefined;
  /**
   * How effects are retried. Pass the same in every process. By default, an effect is retried until it succeeds, for up to
   * five minutes each time, with a backoff that doubles from a second to an hour.
   */
  readonly effectPolicy?: Omit<JobPolicy, "priority"> | undefined;
}

export interface ExecuteOptions extends CallOptions {
  /**
   * Makes the call safe to repeat, from any process. A repetition gets the first result or error, and is rejected with
   * INVALID_ARGUMENT if its command or input differs. Up to 256 characters. A machine remembers a key for 24 hours, but at
   * most the last 100,000 keys and 16 MiB of results.
   *
   * A repeated error is a plain `Error` with the same `name`, `message` and `code`. Any other thrown value is repeated as
   * it was, if it is plain data of up to 4 KiB.
   */
  readonly idempotencyKey?: string | undefined;
  /**
   * A lock, a leadership, or the context of a singleton, a schedule, a distributed item or `whileLeader`. The command applies
   * only if that is still held when it enters the log, and otherwise rejects with LOST. Their own execute() sets this option.
   */
  readonly fence?: LockContext | undefined;
}

/** Safe to destructure. */
export interface EffectContext extends Pick<QueueJobContext, "signal" | "disableRetries"> {
  /** A UUID that is the same in every attempt, and unique across machines. Pass it on as an idempotency key. */
  readonly effectId: string;
  /** Starts at 1. */
  readonly attempt: number;
}

export type EffectHandler<Payload = unknown> = (payload: Payload, context: EffectContext) => unknown;

export type EffectWorkOptions = Omit<WorkOptions, "onFailed">;

export interface QueryUpdate<T> {
  readonly value: T;
  /** The position of the state that the query saw. */
  readonly revision: Revision;
}

/** `minRevision` waits for a command of another process, which passes on its `machine.revision`. */
export type MachineQueryOptions = Omit<ReadOptions, "revision">;

export type MachineEvent<D extends AnyDefinedMachine = AnyDefinedMachine> =
  /** Has the command's `name`, `input` and `result`. */
  | ({ readonly kind: "command"; readonly revision: Revision; readonly sentAt: Date } & D["~types"]["applied"])
  /** The state has changed in a way that no event describes. Query what you need again. */
  | { readonly kind: "reset"; readonly revision: Revision; readonly reason: "reloaded" | "migrated" | "overflow" | "uncopyable" };

/** This process's copy of a replicated state machine. It keeps the process alive until it is closed. */
export interface Machine<D extends AnyDefinedMachine = AnyDefinedMachine> extends AsyncDisposable {
  /** Exists only for the compiler. */
  readonly "~calls": D["~types"]["calls"];
  readonly name: string;
  /** The version in effect. It is below the definition's while older processes have the machine open, or until upgrade(). */
  readonly version: number;
  /**
   * The position that this process has applied. It includes every command whose execute() has settled here. Inside a query, it
   * is the position of the state that the query sees. It only rises, but is not a revision of the store.
   */
  readonly revision: Revision;
  /**
   * Replicates a command, and resolves with a copy of its result once this process has applied it. The calls of one handle
   * are applied in the order in which they were made. The input is copied at once, and must fit in `limits.maxRequestBytes`.
   *
   * Rejects with what the command throws, with INVALID_VALUE if the input does not match its schema, with UNSUPPORTED if
   * the version in effect lacks the command, with INVALID_ARGUMENT if the command is found not to be deterministic, and with
   * the errors of any write. Beyond 100,000 waiting calls or 64 MiB of their inputs, it rejects with OVERLOADED.
   *
   * @example
   * const balance = await machine.execute("deposit", { account: "ann", amount: 100 });
   */
  execute<Name extends keyof D["~types"]["calls"]>(
    name: Name,
    ...rest: D["~types"]["calls"][Name]["parameters"]
  ): Promise<D["~types"]["calls"][Name]["result"]>;
  /**
   * Calls `read` once the local state is as recent as the consistency requires, and resolves with a copy of its result.
   * `read` must be synchronous, and must neither change nor keep the state. Rejects with what it throws, and with
   * INVALID_ARGUMENT if it is found to change the state.
   *
   * @example
   * const balance = await machine.query((state) => state.balances.get("ann"));
   * const accounts = await machine.query({ consistency: "eventual" }, (state) => state.balances.size);
   */
  query<T>(read: (state: D["~types"]["state"]) => T): Promise<T>;
  query<T>(options: MachineQueryOptions | undefined, read: (state: D["~types"]["state"]) => T): Promise<T>;
  /**
   * Yields the commands that this process applies from now on, whoever sent them, except those that throw. A consumer that
   * falls behind by 10,000 commands or 16 MiB gets a reset instead. Ends when the machine is closed.
   */
  watchCommands(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<MachineEvent<D>>;
  /**
   * Yields the result of `read` on the local state, and then each different one. A slow consumer gets only the latest. The rules
   * of query() apply, and the iteration throws what `read` throws. It ends when the machine is closed.
   *
   * @example
   * for await (const { value } of machine.watchQuery((state) => state.balances.get("ann"))) if (value !== 0) break;
   */
  watchQuery<T>(read: (state: D["~types"]["state"]) => T): AsyncIterable<QueryUpdate<T>>;
  watchQuery<T>(
    options: { readonly signal?: AbortSignal | undefined } | undefined,
    read: (state: D["~types"]["state"]) => T,
  ): AsyncIterable<QueryUpdate<T>>;
  /**
   * Returns the staleness bound: the local state includes every command acknowledged more than this many milliseconds ago. It
   * checks with a quorum once per second, so the result stays near or below 1,000, and grows during a partition.
   */
  stalenessMs(): number;
  /**
   * Runs `handler` for the effects of this name, in turn with the other processes that do so. An effect is done once the handler
   * has returned, and is retried if that throws or its process dies. Effects wait while no process handles them.
   */
  work<Name extends keyof D["~types"]["effects"] & string>(
    effect: Name,
    handler: EffectHandler<D["~types"]["effects"][Name]>,
  ): QueueWorker;
  work<Name extends keyof D["~types"]["effects"] & string>(
    effect: Name,
    options: EffectWorkOptions | undefined,
    handler: EffectHandler<D["~types"]["effects"][Name]>,
  ): QueueWorker;
  /**
   * Confirms a manual upgrade, and resolves with the version in effect once it is the processes' newest. Rejects with REJECTED
   * while some process has older code. `timeoutMs` defaults to a minute.
   */
  upgrade(options?: CallOptions): Promise<number>;
  /**
   * Closes its workers, rejects pending calls with CLOSED, and tries to store a snapshot, so that the next start replays nothing.
   * Never rejects.
   */
  close(): Promise<void>;
}

/** The type of the part of a state that a path leads to. */
export type StateAt<T, Path> = Path extends readonly [infer Key, ...infer Rest]
  ? T extends ReadonlyMap<unknown, infer Value> | ReadonlySet<infer Value> | readonly (infer Value)[]
    ? StateAt<Value, Rest> | undefined
    : Key extends keyof T
      ? StateAt<T[Key], Rest> | (string extends keyof T ? undefined : number extends keyof T ? undefined : never)
      : unknown extends T
        ? unknown
        : undefined
  : Path extends readonly []
    ? T
    : unknown;

/**
 * Calls a machine through a process that has it open, and holds no copy of the state. Its calls reject with UNAVAILABLE if no
 * process has, and with NOT_FOUND if there is no such machine. From the first call on, it keeps this process alive until
 * it is closed.
 */
export interface RemoteMachine<D extends AnyDefinedMachine = AnyDefinedMachine> extends AsyncDisposable {
  /** Exists only for the compiler. */
  readonly "~calls": D["~types"]["calls"];
  readonly name: string;
  /**
   * Like Machine.execute(), but calls that are in flight together may be applied in any order. A result may take 1 MiB. An error
   * that the command throws becomes a plain `Error` with the same `name`, `message` and `code`.
   */
  execute<Name extends keyof D["~types"]["calls"]>(
    name: Name,
    ...rest: D["~types"]["calls"][Name]["parameters"]
  ): Promise<D["~types"]["calls"][Name]["result"]>;
  /**
   * Resolves with a copy of the part of the state that the properties, map keys and indexes in `path` lead to, or with undefined
   * if there is none. It is linearizable, and has the shape of the version in effect. Rejects with INVALID_ARGUMENT above 1 MiB.
   */
  get<const Path extends readonly (string | number)[] = []>(
    path?: Path,
    options?: CallOptions,
  ): Promise<StateAt<D["~types"]["state"], Path>>;
  /** Rejects pending calls with CLOSED. Never rejects. */
  close(): Promise<void>;
}

export interface MachineInfo {
  readonly name: string;
  /** Relative to the client's own namespace. Usually empty. */
  readonly namespace: string;
  /** The version of the latest snapshot. One is taken as soon as a new version has taken effect. */
  readonly version: number;
  /** The position of the last entry in the machine's log. */
  readonly revision: Revision;
  /** The size of the encoded state in the latest snapshot, including its deltas. */
  readonly stateBytes: number;
  /** What the snapshot and the log take in the store, compressed. It includes the entries that are about to expire. */
  readonly storedBytes: number;
  /** The number of log entries that opening replays. Each holds up to 1,024 commands. */
  readonly tailEntries: number;
  /** The processes that have the machine open and may write to it, with the newest version that each supports. */
  readonly processes: readonly { readonly version: number; readonly isServing: boolean }[];
  /** Whether one of them has a newer version that waits for the confirmation of a manual upgrade. */
  readonly awaitsUpgrade: boolean;
}
