/** Replicated state machines. See docs/state-machines.md. */
import type { ErrorContext } from "../../client/background-work.ts";
import type { Bytes, CallOptions, ReadOptions, Revision } from "../../client/kv.ts";
import type { DocumentSchema } from "../../client/schema.ts";

/** What a command may use in place of the clock and `Math.random()`. Every process sees the same values. */
export interface MachineContext {
  /** The cluster's time when the command was sent. It goes backwards only to correct a clock that was over ten seconds ahead. */
  readonly sentAt: Date;
  /** The command's position in the machine's log. Commands that were sent together share it. */
  readonly revision: Revision;
  /** Returns a number from 0 up to, but not including, 1. Whoever may read the machine's keys can compute it. */
  readonly random: () => number;
  /** Returns a version 4 UUID, from the same source as random(). */
  readonly randomUUID: () => string;
}

/** Changes `state` in place, and returns the caller's result. It must be synchronous and deterministic. */
export type MachineCommand<State, Input> = (state: State, input: Input, context: MachineContext) => unknown;

/** What the compiler asks for in place of a command that returns a promise. */
export type SynchronousCommands<Commands> = {
  readonly [Name in keyof Commands]: 0 extends 1 & ResultOf<Commands[Name]>
    ? unknown
    : [Extract<ResultOf<Commands[Name]>, PromiseLike<unknown>>] extends [never]
      ? unknown
      : "a command must be synchronous";
};

export type MachineSchemas = { readonly [name: string]: DocumentSchema };

/** A command without a schema declares the type of its input. */
export type MachineCommands<State, Schemas> = { readonly [name: string]: MachineCommand<State, never> } & {
  readonly [Name in keyof Schemas]: MachineCommand<State, Schemas[Name] extends DocumentSchema<unknown, infer Out> ? Out : never>;
};

/** Encodes snapshots. Equal states must have equal bytes, because processes compare hashes of them. */
export interface MachineCodec<State> {
  /** The bytes are copied at once, so they may be part of the state. */
  encode(state: State): Uint8Array;
  decode(bytes: Bytes): State;
}

/** One version of a machine's code. Pass it to defineMachine(). */
export interface MachineDefinition<State extends object = object, Commands = object, Schemas = object, Previous = never> {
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
  /**
   * The version before this one. With it, a process can replay that version's commands, and serve beside processes that
   * have no other. Remove it once this version has taken effect.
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
export interface DefinedMachine<State extends object, Commands, Schemas> extends MachineDefinition<State, Commands, Schemas> {
  /** Exists only for the compiler. */
  readonly "~types": {
    readonly state: ReadonlyState<State>;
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
}

/** `minRevision` waits for a command of another process, which passes on its `machine.revision`. */
export type MachineQueryOptions = Omit<ReadOptions, "revision">;

export type MachineEvent<D extends AnyDefinedMachine = AnyDefinedMachine> =
  /** Has the command's `name`, `input` and `result`. */
  | ({ readonly kind: "command"; readonly revision: Revision; readonly sentAt: Date } & D["~types"]["applied"])
  /** The state has changed in a way that no event describes. Query what you need again. */
  | { readonly kind: "reset"; readonly revision: Revision; readonly reason: "reloaded" | "migrated" | "overflow" | "uncopyable" };

/**
 * This process's copy of a replicated state machine. It keeps the process alive until it is closed.
 *
 * @experimental
 */
export interface Machine<D extends AnyDefinedMachine = AnyDefinedMachine> extends AsyncDisposable {
  readonly name: string;
  /** The version in effect. It is below the definition's while processes with older code have the machine open. */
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
  /** Rejects pending calls with CLOSED, and tries to store a snapshot, so that the next start replays nothing. Never rejects. */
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
}
