/**
 * Packs the most frequent messages between a caller and the node. JSON between processes, or a structured clone between
 * threads, takes a tenth of a call's time.
 *
 *   u8 kind | u8 flags | f64 each number | bytes
 *
 * NaN stands for an absent number. The return types require every field, so that adding one fails to compile until it is packed.
 */
import type { Call } from "./call-table.ts";
import type { FromNode, ToNode } from "./messages.ts";

const [WRITE, WRITTEN, LOOKUP, LISTING, READ, READ_RESULTS, WATCH_EVENTS, WATCH, WATCH_CREATED] = [1, 2, 3, 4, 5, 6, 7, 8, 9];
const [IN_SESSIONS, IS_URGENT, IS_AUTH_CHANGE, IS_WIDE, IS_RELAYED] = [1, 2, 4, 8, 16];
const [IS_INITIAL, WITH_PREVIOUS, RESETS, ONLY_PUTS, ONLY_DELETES, HAS_END] = [1, 2, 4, 8, 16, 32];
const CONSISTENCIES = ["linearizable", "lease", "eventual"] as const;
const VIEW_WASTE_BYTES_MAX = 2_048;

type Response<Kind> = Extract<FromNode, { readonly kind: Kind }>;
type UnpackedMessage =
  | Required<Call<"write" | "lookup" | "read" | "watch"> | Response<"written" | "listing" | "watchUpdate" | "watchCreated">>
  | Required<Omit<Response<"read">, "omitted">>;

/** A message that is ready to be written. */
export class PackedMessage {
  readonly bytes: number;
  readonly #kind: number;
  readonly #flags: number;
  readonly #numbers: readonly (number | undefined)[];
  readonly #parts: readonly Uint8Array[];

  constructor(kind: number, flags: number, numbers: readonly (number | undefined)[], parts: readonly Uint8Array[]) {
    this.#kind = kind;
    this.#flags = flags;
    this.#numbers = numbers;
    this.#parts = parts;
    this.bytes = endOfNumbers(numbers.length);
    for (const part of parts) this.bytes += part.length;
  }

  writeTo(target: Buffer, offset: number): void {
    target[offset] = this.#kind;
    target[offset + 1] = this.#flags;
    const numbers = this.#numbers;
    let at = offset + endOfNumbers(0);
    for (let i = 0; i < numbers.length; i++) at = target.writeDoubleLE(numbers[i] ?? Number.NaN, at);
    for (const part of this.#parts) {
      target.set(part, at);
      at += part.length;
    }
  }
}

/** Returns undefined if the message has no packed form. */
export function packMessage(message: ToNode | FromNode): PackedMessage | undefined {
  switch (message.kind) {
    case "write":
      return message.record instanceof Uint8Array ? packWrite(message) : undefined;
    case "written":
      return new PackedMessage(WRITTEN, 0, [message.call], [message.results]);
    case "read":
      if ("reads" in message) return message.modRevisions === undefined ? packRead(message) : undefined;
      return message.omitted === undefined ? new PackedMessage(READ_RESULTS, 0, [message.call], [message.results]) : undefined;
    case "lookup":
      return message.caller === undefined ? packLookup(message) : undefined;
    case "listing":
      return "result" in message ? new PackedMessage(LISTING, 0, [message.call], [message.result]) : undefined;
    case "watch":
      return packWatch(message);
    case "watchCreated":
      return new PackedMessage(WATCH_CREATED, 0, [message.call, message.revision], []);
    case "watchUpdate": {
      const { type, call, revision, count, more, bytes } = message;
      return type === "events" ? new PackedMessage(WATCH_EVENTS, Number(more), [call, revision, count], [bytes]) : undefined;
    }
    default:
      return undefined;
  }
}

function packWrite(write: Call<"write">): PackedMessage {
  const flags =
    (write.inSessions ? IN_SESSIONS : 0) |
    (write.isUrgent ? IS_URGENT : 0) |
    (write.isAuthChange ? IS_AUTH_CHANGE : 0) |
    (write.isWide ? IS_WIDE : 0) |
    (write.isRelayed ? IS_RELAYED : 0);
  return new PackedMessage(WRITE, flags, [write.call, write.timeoutMs, write.issuedAt, write.commands], [write.record]);
}

function packRead(read: Call<"read">): PackedMessage {
  const { call, timeoutMs, issuedAt, minRevision, maxStalenessMs, count, revision } = read;
  const numbers = [call, timeoutMs, issuedAt, minRevision, maxStalenessMs, count, revision];
  return new PackedMessage(READ, CONSISTENCIES.indexOf(read.consistency), numbers, [read.reads]);
}

function packLookup(lookup: Call<"lookup">): PackedMessage {
  const { call, timeoutMs, issuedAt, minRevision, maxStalenessMs, waitMs, key, query } = lookup;
  const numbers = [call, timeoutMs, issuedAt, minRevision, maxStalenessMs, waitMs, key.length];
  return new PackedMessage(LOOKUP, CONSISTENCIES.indexOf(lookup.consistency), numbers, [key, query]);
}

function packWatch(watch: Call<"watch">): PackedMessage {
  const { call, fromRevision, progressMs, creditBytes, only } = watch;
  const { start, end } = watch.interval;
  const flags =
    (watch.initial ? IS_INITIAL : 0) |
    (watch.prevKv ? WITH_PREVIOUS : 0) |
    (watch.ifCompacted === "reset" ? RESETS : 0) |
    (only === "puts" ? ONLY_PUTS : 0) |
    (only === "deletes" ? ONLY_DELETES : 0) |
    (end === undefined ? 0 : HAS_END);
  const numbers = [call, fromRevision, progressMs, creditBytes, start.length];
  return new PackedMessage(WATCH, flags, numbers, end === undefined ? [start] : [start, end]);
}

/** Throws if the bytes are malformed. The message refers to `packed` only if that is not shared memory. */
export function unpackMessage(packed: Buffer): UnpackedMessage {
  const flags = packed[1]!;
  const call = numberAt(packed, 0)!;
  switch (packed[0]) {
    case WRITE:
      return {
        kind: "write",
        call,
        timeoutMs: numberAt(packed, 1)!,
        issuedAt: numberAt(packed, 2),
        commands: numberAt(packed, 3)!,
        record: copyOf(packed, endOfNumbers(4)),
        inSessions: (flags & IN_SESSIONS) !== 0,
        isUrgent: (flags & IS_URGENT) !== 0,
        isAuthChange: (flags & IS_AUTH_CHANGE) !== 0,
        isWide: (flags & IS_WIDE) !== 0,
        isRelayed: (flags & IS_RELAYED) !== 0,
      };
    case WRITTEN:
      return { kind: "written", call, results: viewOf(packed, endOfNumbers(1)) };
    case READ:
      return {
        kind: "read",
        call,
        timeoutMs: numberAt(packed, 1)!,
        issuedAt: numberAt(packed, 2),
        consistency: CONSISTENCIES[flags]!,
        minRevision: numberAt(packed, 3)!,
        maxStalenessMs: numberAt(packed, 4),
        count: numberAt(packed, 5)!,
        revision: numberAt(packed, 6)!,
        reads: viewOf(packed, endOfNumbers(7)),
        modRevisions: undefined,
      };
    case READ_RESULTS:
      return { kind: "read", call, results: viewOf(packed, endOfNumbers(1)) };
    case LOOKUP: {
      const queryAt = endOfNumbers(7) + numberAt(packed, 6)!;
      return {
        kind: "lookup",
        call,
        timeoutMs: numberAt(packed, 1)!,
        issuedAt: numberAt(packed, 2),
        consistency: CONSISTENCIES[flags]!,
        minRevision: numberAt(packed, 3)!,
        maxStalenessMs: numberAt(packed, 4),
        waitMs: numberAt(packed, 5)!,
        key: copyOf(packed, endOfNumbers(7), queryAt),
        query: viewOf(packed, queryAt),
        caller: undefined,
      };
    }
    case LISTING:
      return { kind: "listing", call, result: viewOf(packed, endOfNumbers(1)) };
    case WATCH_EVENTS:
      return {
        kind: "watchUpdate",
        call,
        type: "events",
        revision: numberAt(packed, 1)!,
        count: numberAt(packed, 2)!,
        bytes: viewOf(packed, endOfNumbers(3)),
        reason: undefined,
        compactRevision: 0,
        more: flags !== 0,
      };
    case WATCH: {
      const endAt = endOfNumbers(5) + numberAt(packed, 4)!;
      return {
        kind: "watch",
        call,
        interval: {
          start: copyOf(packed, endOfNumbers(5), endAt),
          end: (flags & HAS_END) === 0 ? undefined : copyOf(packed, endAt),
        },
        fromRevision: numberAt(packed, 1),
        initial: (flags & IS_INITIAL) !== 0,
        prevKv: (flags & WITH_PREVIOUS) !== 0,
        only: (flags & ONLY_PUTS) === 0 ? ((flags & ONLY_DELETES) === 0 ? undefined : "deletes") : "puts",
        ifCompacted: (flags & RESETS) === 0 ? "throw" : "reset",
        progressMs: numberAt(packed, 2)!,
        creditBytes: numberAt(packed, 3)!,
      };
    }
    case WATCH_CREATED:
      return { kind: "watchCreated", call, revision: numberAt(packed, 1)! };
    default:
      throw new TypeError("frame contains no message");
  }
}

function endOfNumbers(count: number): number {
  return 2 + 8 * count;
}

function numberAt(packed: Buffer, position: number): number | undefined {
  const number = packed.readDoubleLE(endOfNumbers(position));
  return Number.isNaN(number) ? undefined : number;
}

/** For bytes that are only read. Allocating is slow, but a view must not keep a much larger buffer in memory. */
function viewOf(packed: Buffer, start: number): Uint8Array {
  const { buffer, byteOffset, length } = packed;
  if (buffer instanceof SharedArrayBuffer || buffer.byteLength > length + VIEW_WASTE_BYTES_MAX) return copyOf(packed, start);
  return new Uint8Array(buffer, byteOffset + start, length - start);
}

function copyOf(packed: Buffer, start: number, end?: number): Uint8Array {
  return new Uint8Array(packed.subarray(start, end));
}
