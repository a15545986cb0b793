/**
 * Packs the most frequent messages between processes, for which JSON took a tenth of a call's time.
 *
 *   u8 kind | u8 flags | f64 each number | bytes
 *
 * NaN stands for an absent number. The return types require every field, so that adding one fails to compile until it is packed.
 */
import type { Call } from "../call-table.ts";
import type { FromNode, ToNode } from "../messages.ts";

const [WRITE, WRITTEN, LOOKUP, LISTING] = [1, 2, 3, 4];
const [IN_SESSIONS, IS_URGENT, IS_AUTH_CHANGE, IS_WIDE, IS_RELAYED] = [1, 2, 4, 8, 16];
const CONSISTENCIES = ["linearizable", "lease", "eventual"] as const;
const VIEW_WASTE_BYTES_MAX = 2_048;

type Response = Extract<FromNode, { readonly kind: "written" | "listing" }>;

/** Leaves `offset` bytes free at the start. Returns undefined if the message has no packed form. */
export function packMessage(message: ToNode | FromNode, offset: number): Buffer | undefined {
  if (message.kind === "written") return pack(offset, WRITTEN, 0, [message.call], [message.results]);
  if (message.kind === "listing" && "result" in message) return pack(offset, LISTING, 0, [message.call], [message.result]);
  if (message.kind === "write" && message.record instanceof Uint8Array) {
    const flags =
      (message.inSessions ? IN_SESSIONS : 0) |
      (message.isUrgent ? IS_URGENT : 0) |
      (message.isAuthChange ? IS_AUTH_CHANGE : 0) |
      (message.isWide ? IS_WIDE : 0) |
      (message.isRelayed ? IS_RELAYED : 0);
    return pack(offset, WRITE, flags, [message.call, message.timeoutMs, message.issuedAt, message.commands], [message.record]);
  }
  if (message.kind !== "lookup" || message.caller !== undefined) return undefined;
  const { call, timeoutMs, issuedAt, minRevision, maxStalenessMs, waitMs, key, query } = message;
  const numbers = [call, timeoutMs, issuedAt, minRevision, maxStalenessMs, waitMs, key.length];
  return pack(offset, LOOKUP, CONSISTENCIES.indexOf(message.consistency), numbers, [key, query]);
}

function pack(
  offset: number,
  kind: number,
  flags: number,
  numbers: readonly (number | undefined)[],
  parts: readonly Uint8Array[],
): Buffer {
  let bytes = offset + endOfNumbers(numbers.length);
  for (const part of parts) bytes += part.length;
  const packed = Buffer.allocUnsafe(bytes);
  packed[offset] = kind;
  packed[offset + 1] = flags;
  let at = offset + endOfNumbers(0);
  for (const number of numbers) at = packed.writeDoubleLE(number ?? Number.NaN, at);
  for (const part of parts) {
    packed.set(part, at);
    at += part.length;
  }
  return packed;
}

/** Throws if the bytes are malformed. */
export function unpackMessage(packed: Buffer): Required<Call<"write">> | Required<Call<"lookup">> | Required<Response> {
  const kind = packed[0];
  const flags = packed[1]!;
  const call = numberAt(packed, 0)!;
  if (kind === WRITTEN) return { kind: "written", call, results: viewOf(packed, endOfNumbers(1)) };
  if (kind === LISTING) return { kind: "listing", call, result: viewOf(packed, endOfNumbers(1)) };
  const timeoutMs = numberAt(packed, 1)!;
  const issuedAt = numberAt(packed, 2);
  if (kind === WRITE)
    return {
      kind: "write",
      call,
      timeoutMs,
      issuedAt,
      commands: numberAt(packed, 3)!,
      record: copyOf(packed, endOfNumbers(4)),
      inSessions: (flags & IN_SESSIONS) !== 0,
      isUrgent: (flags & IS_URGENT) !== 0,
      isAuthChange: (flags & IS_AUTH_CHANGE) !== 0,
      isWide: (flags & IS_WIDE) !== 0,
      isRelayed: (flags & IS_RELAYED) !== 0,
    };
  if (kind !== LOOKUP) throw new TypeError("frame contains no message");
  const queryAt = endOfNumbers(7) + numberAt(packed, 6)!;
  return {
    kind: "lookup",
    call,
    timeoutMs,
    issuedAt,
    consistency: CONSISTENCIES[flags]!,
    minRevision: numberAt(packed, 3)!,
    maxStalenessMs: numberAt(packed, 4),
    waitMs: numberAt(packed, 5)!,
    key: copyOf(packed, endOfNumbers(7), queryAt),
    query: viewOf(packed, queryAt),
    caller: undefined,
  };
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
  if (buffer.byteLength > length + VIEW_WASTE_BYTES_MAX) return copyOf(packed, start);
  return new Uint8Array(buffer, byteOffset + start, length - start);
}

function copyOf(packed: Buffer, start: number, end?: number): Uint8Array {
  return new Uint8Array(packed.subarray(start, end));
}
