/**
 * A machine's state, together with its encoding. There are three:
 *
 * - *Tracked*, the default: the graph encoding, with a change log, so that snapshots are deltas and commands go on during them.
 * - The graph encoding of the whole state, for `rollback: false`, where no journal sees the changes.
 * - A codec: the application's, or the default of format 1.
 */
import { types } from "node:util";
import { describeValue } from "../../../client/validation.ts";
import { invalidArgument } from "../../../errors.ts";
import { zlibCrc32 } from "../../../host/node-builtins.ts";
import type { MachineCodec } from "../api.ts";
import { ChangeLog } from "./change-log.ts";
import { FORMAT_1_CODEC } from "./format-1-codec.ts";
import { GraphDecoder } from "./graph-decoder.ts";
import { GraphEncoder } from "./graph-encoder.ts";
import type { MachineFormat } from "../format.ts";
import type { MachineRules } from "./machine-rules.ts";
import { copyValue, isObjectValue } from "./machine-values.ts";
import { StateJournal } from "./state-journal.ts";
import { checkDisjoint } from "./storable-values.ts";

/** Work that yields wherever it may be suspended. */
export type Steps<T> = Generator<void, T, void>;

export function machineCodecOf({ codec }: MachineRules, format: MachineFormat): MachineCodec<object> | undefined {
  return codec ?? (format === 1 ? FORMAT_1_CODEC : undefined);
}

export function isTrackedBy(rules: MachineRules, format: MachineFormat): boolean {
  return rules.rollback && machineCodecOf(rules, format) === undefined;
}

export function encodeWith(codec: MachineCodec<object>, root: object): Uint8Array {
  const bytes: unknown = codec.encode(root);
  if (!types.isUint8Array(bytes))
    throw invalidArgument("codec", `encode() must return a Uint8Array, got ${describeValue(bytes)}`);
  return new Uint8Array(bytes);
}

/** The state may keep `bytes`, which must have a buffer of their own. */
export function decodeWith(codec: MachineCodec<object>, bytes: Uint8Array): object {
  const root: unknown = codec.decode(bytes as Uint8Array<ArrayBuffer>);
  if (!isObjectValue(root)) throw invalidArgument("codec", `decode() must return an object, got ${describeValue(root)}`);
  return root;
}

/** Hashes the plain data in a value, up to the first part that has no encoding. */
export function* hashInSteps(value: unknown): Steps<number> {
  let hash = 0;
  try {
    for (const line of new GraphEncoder({ flattens: true }).encodeValue(value)) {
      hash = zlibCrc32(Buffer.from(line), hash);
      yield;
    }
  } catch {
    // Every process stops at the same part.
  }
  return hash;
}

export function runSteps<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

export class EncodableState {
  readonly root: object;
  readonly codec: MachineCodec<object> | undefined;
  /** Set if the state is tracked. */
  readonly changes: ChangeLog | undefined;

  constructor(root: object, codec?: MachineCodec<object>, changes?: ChangeLog) {
    this.root = root;
    this.codec = codec;
    this.changes = changes;
  }

  /** Returns a tracked copy of what `create` returns. Its IDs depend only on its contents. Throws TypeError. */
  static *track(create: () => object, isPlainOnly = false): Steps<EncodableState> {
    const { lines, nextId } = yield* encodeOffHeap(create, isPlainOnly);
    const decoder = new GraphDecoder(true);
    for (const line of lines) {
      decoder.apply(JSON.parse(line.toString()) as unknown[]);
      yield;
    }
    return new EncodableState(decoder.root as object, undefined, new ChangeLog(nextId));
  }

  get #isPlainData(): boolean {
    return this.codec === undefined || this.codec === FORMAT_1_CODEC;
  }

  openJournal(): StateJournal {
    return new StateJournal(this.#isPlainData, this.changes);
  }

  /** Returns a copy that is not tracked. */
  copy(): EncodableState {
    const { root, codec } = this;
    return new EncodableState(this.#isPlainData ? copyValue(root) : decodeWith(codec!, encodeWith(codec!, root)), codec);
  }

  /** Yields the encoding of the whole state, which is the same for equal states. No command may run until it has ended. */
  *encode(): Generator<Uint8Array, void> {
    if (this.codec !== undefined) return yield encodeWith(this.codec, this.root);
    const encoder = new GraphEncoder();
    for (const line of encoder.encodeValue(this.root)) yield Buffer.from(line);
    checkDisjoint(encoder.byteArrays);
  }
}

/** The value can be collected before its lines are decoded, so the heap never holds both. */
function* encodeOffHeap(
  create: () => object,
  isPlainOnly: boolean,
): Steps<{ readonly lines: readonly Buffer[]; readonly nextId: number }> {
  const encoder = new GraphEncoder({ isPlainOnly });
  const lines: Buffer[] = [];
  for (const line of encoder.encodeValue(create())) {
    lines.push(Buffer.from(line));
    yield;
  }
  return { lines, nextId: encoder.nextId };
}
