/**
 * How a feature declares its commands. They share one opcode, and change the unversioned records under a prefix, which is the
 * command's key. Its value is `u8 code`, followed by the fields of that command's layout.
 */
import { assert } from "../../assert.ts";
import { ByteReader } from "../../byte-reader.ts";
import { ByteWriter } from "../../bytes.ts";
import { FEATURE_LEVEL } from "../../feature-levels.ts";
import { codecOf, type Codec, type Layout } from "./layout.ts";
import { NARROW_RESULT_BYTES } from "../../limits.ts";

export interface RecordCommand {
  readonly kind: string;
}

/** What every command declares, whether it is the kernel's or a feature's. */
export interface CommandTraits {
  /** The level that introduced it (feature-levels.ts). */
  readonly featureLevel: number;
  /** A routine command is recorded only if it is denied. `fields` names the fields to record, and their labels. */
  readonly audit: { readonly operation: string; readonly isRoutine?: true; readonly fields?: Readonly<Record<string, string>> };
}

/** The result of a command that was applied. */
export interface ResultBody {
  readonly succeeded: boolean;
  /** The body has been omitted, because it exceeded the size limit. */
  readonly truncated: boolean;
  body(): Uint8Array;
  decodeBody<T>(decode: (view: DataView, at: number, length: number) => T): T;
}

export interface RecordDeclaration<Command, Result> extends CommandTraits {
  /** Unique in its command set, and never reused. */
  readonly code: number;
  readonly layout: Layout<Command>;
  /** Decodes the result. It returns undefined if that is missing. */
  readonly result: (result: ResultBody) => Result | undefined;
  /** On the whole prefix, so that a user's limits cover its records. A command whose result reveals data also reads. */
  readonly permissions: "write" | "readWrite" | "admin";
  /** A full store rejects commands that add a "record". It admits the others, whose growth the state machine must bound. */
  readonly growth: "none" | "record";
  /** Whether it counts toward the operation limits of users and prefixes. Nothing that frees space does. */
  readonly countsTowardRate: boolean;
  /** Checks what involves several fields. */
  isValid?(command: Command): boolean;
  /** Set if the result can be longer than the command. Returns its maximum size. */
  resultBytes?(command: Command): number;
  /** Set if a transaction may contain it. Its result there is nothing, or at most `idBytes`, such as the ID of a record. */
  readonly inTxn?: {
    accepts(command: Command): boolean;
    idBytes(command: Command): number;
    /** Whether only the size of the request and TXN_OPS_CEILING limit how many of them a transaction has. */
    isExemptFromMaxOps?(command: Command): boolean;
  };
  /** Returns another prefix whose records it changes, if any. It then requires permission to read and write both. */
  linkedPrefix?(command: Command): Uint8Array | undefined;
  /** The build generates its codec (scripts/codecs.ts). */
  readonly isHot?: true;
  /** A server relays it without decoding it, because a malformed one costs the state machine less than a valid one. */
  readonly isRelayedUnchecked?: true;
}

/** Why the state machine rejects a command. It becomes OVERLOADED with this `limit`, or else REJECTED with this `reason`. */
export type RejectionDeclaration = ({ readonly limit: string; readonly isTransient?: true } | { readonly reason: string }) & {
  /** Its encoding, which is unique among all rejections (rejections.ts). */
  readonly number: number;
  /** `subject` is a phrase such as "queue emails", and `max` is the limit that was exceeded. */
  describe(subject: string, max: number): string;
};

type CommandOf<Command, Kind> = Command extends { readonly kind: infer Kinds }
  ? Kind extends Kinds
    ? Command & { readonly kind: Kind }
    : never
  : never;

/** The type of each command's result. */
export type ResultsOf<Command extends RecordCommand> = Readonly<Record<Command["kind"], unknown>>;

export type CommandDeclarations<Command extends RecordCommand, Results extends ResultsOf<Command>> = {
  readonly [Kind in Command["kind"]]: RecordDeclaration<CommandOf<Command, Kind>, Results[Kind]>;
};

export interface LeasedTarget {
  readonly name: Uint8Array;
  /** Whether it stands for all names that start with `name`. */
  readonly isPrefix: boolean;
  /** The epoch of a holder that drops its copy when it gets the command's result, so that nothing need wait for it, or 0. */
  readonly holder: number;
}

export interface CommandSetDeclaration<
  Command extends RecordCommand,
  Results extends ResultsOf<Command>,
  Code extends string = never,
> {
  readonly opcode: number;
  /** What a prefix is called in the slow-request log, and in error messages. */
  readonly name: string;
  readonly noun: string;
  /** About what a command adds to the store beyond its own length. The budgets are enforced when it is applied. */
  readonly overheadBytes: number;
  /**
   * Set if its records may be read under a read lease. Its responses then wait for the holders (node/consensus/read-leases.ts).
   */
  readonly isLeased?: true;
  /** Returns the leased records that a command concerns, if any. Those that it merely evicts are not among them. */
  leasedTarget?(command: Command): LeasedTarget | undefined;
  /** Set if only its layouts limit the size of the application's own commands. A server still applies `maxRequestBytes`. */
  readonly hasOwnSizeLimit?: true;
  /**
   * Set if its records are evictable, and therefore stay out of backups. There, this command takes the place of every other. It
   * changes nothing, and its result is all zeros. All commands must have its permissions and the size of its result.
   */
  readonly placeholder?: Command;
  /** Set if its records have no share of the space (space-budget.ts), and a store that is full for keys rejects them too. */
  readonly usesSpaceOfKeys?: true;
  /** Set if nothing waits for its records to change, so that other members need not apply its commands promptly. */
  readonly isUnobserved?: true;
  readonly commands: CommandDeclarations<Command, Results>;
  readonly rejections: Readonly<Record<Code, RejectionDeclaration>>;
}

/** The generated codec of the commands `Kind`, which have the fields of the command `Like`. */
export type CodecOf<Command, Kind, Like> = Codec<Omit<CommandOf<Command, Like>, "kind"> & { readonly kind: Kind }>;

type AnyDeclaration = RecordDeclaration<RecordCommand, unknown>;

interface CommandEntry {
  readonly declaration: AnyDeclaration;
  readonly codec: Codec<RecordCommand>;
}

export class CommandSet<
  Command extends RecordCommand = RecordCommand,
  Results extends ResultsOf<Command> = ResultsOf<Command>,
  Code extends string = never,
> {
  readonly opcode: number;
  readonly declaration: Omit<CommandSetDeclaration<Command, Results, Code>, "commands">;
  readonly declarations: readonly AnyDeclaration[];
  readonly #byCode: (CommandEntry | undefined)[] = [];
  readonly #byKind = new Map<string, CommandEntry>();
  readonly #writer = new ByteWriter(1_024, true);
  readonly #reader = new ByteReader();

  /** `generated` has the codecs of the hot commands. The others' layouts are interpreted. */
  constructor(
    commandSet: CommandSetDeclaration<Command, Results, Code>,
    generated: { readonly [Kind in Command["kind"]]?: Codec<CommandOf<Command, Kind>> },
  ) {
    this.opcode = commandSet.opcode;
    this.declaration = commandSet;
    this.declarations = Object.values(commandSet.commands) as AnyDeclaration[];
    for (const [kind, declaration] of Object.entries(commandSet.commands) as [string, AnyDeclaration][]) {
      assert(this.#byCode[declaration.code] === undefined, "no two commands of a set have the same code");
      const codec =
        (generated as unknown as Record<string, CommandEntry["codec"]>)[kind] ?? codecOf(declaration.layout, { kind });
      this.#byKind.set(kind, (this.#byCode[declaration.code] = { declaration, codec }));
    }
  }

  has(kind: string): boolean {
    return this.#byKind.has(kind);
  }

  declarationOf<Kind extends Command["kind"]>(kind: Kind): RecordDeclaration<RecordCommand, Results[Kind]> {
    return this.#byKind.get(kind)!.declaration as RecordDeclaration<RecordCommand, Results[Kind]>;
  }

  /** `code` is the first byte of an encoded command. */
  declarationAt(code: number | undefined): AnyDeclaration | undefined {
    return code === undefined ? undefined : this.#byCode[code]?.declaration;
  }

  /** Returns whether its result can be so long that the command must end its batch (commands/wide-commands.ts). */
  isWide(command: Command): boolean {
    return (this.declarationOf(command.kind).resultBytes?.(command) ?? 0) > NARROW_RESULT_BYTES;
  }

  /** Encodes a command without validating it. The returned view is valid until the next call. */
  pack(command: Command): Uint8Array {
    const { declaration, codec } = this.#byKind.get(command.kind)!;
    const writer = this.#writer;
    writer.length = 0;
    writer.u8(declaration.code);
    codec.write(writer, command);
    return writer.written();
  }

  /** Like readAt(), for all of `bytes`. */
  read(bytes: Uint8Array, featureLevel: number = FEATURE_LEVEL): Command | undefined {
    return this.readAt(new DataView(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length, featureLevel);
  }

  /**
   * Decodes and validates a command, which aliases the view. Returns undefined if it is invalid, or newer than `featureLevel`,
   * as a member that does not know it would. Never throws.
   */
  readAt(view: DataView, at: number, length: number, featureLevel: number): Command | undefined {
    const reader = this.#reader.openAt(view, at, length);
    const entry = this.#byCode[reader.u8()];
    const command = entry !== undefined && entry.declaration.featureLevel <= featureLevel ? entry.codec.read(reader) : undefined;
    if (!reader.close() || command === undefined || entry!.declaration.isValid?.(command) === false) return undefined;
    return command as Command;
  }
}
