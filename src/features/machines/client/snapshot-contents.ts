/** Turns an initial state into a snapshot's stream, and a stream into a replica's contents. */
import { ChangeLog } from "./change-log.ts";
import { EffectOutbox, type EffectLine } from "./effect-outbox.ts";
import { FORMAT_1_CODEC } from "./format-1-codec.ts";
import { GraphDecoder } from "./graph-decoder.ts";
import { GraphEncoder } from "./graph-encoder.ts";
import { IdempotencyTable, type IdempotencyLine } from "./idempotency-table.ts";
import { unpackValue, type MachineFormat, type SnapshotManifest } from "../format.ts";
import type { LoadedSnapshot } from "./machine-replica.ts";
import type { MachineCode, MachineRules } from "./machine-rules.ts";
import type { SnapshotContents } from "./machine-snapshots.ts";
import { machineCodecOf, decodeWith, encodeWith, isTrackedBy, EncodableState, type Steps } from "./encodable-state.ts";
import { bytesOf, copyValue } from "./machine-values.ts";
import { TimerTable, type TimerLine } from "./timer-table.ts";

const NEWLINE = 0x0a;
const INITIAL_POSITION = { revision: 0, entries: 0, logBytes: 0, atMs: 0, clockMs: 0, writesHash: 0, tokens: 0 };

/** Throws what the encoding throws. */
export function* encodeInitialState({ newest, initial }: MachineCode, format: MachineFormat): Steps<SnapshotContents> {
  const codec = machineCodecOf(newest, format);
  const encoder = new GraphEncoder({ isPlainOnly: newest.rollback });
  const state = codec === undefined ? [] : [encodeWith(codec, codec === FORMAT_1_CODEC ? copyValue(initial) : initial)];
  for (const line of codec === undefined ? encoder.encodeValue(initial) : []) {
    state.push(Buffer.from(line));
    yield;
  }
  return {
    position: { ...INITIAL_POSITION, format, version: newest.version },
    calls: [],
    nextId: isTrackedBy(newest, format) ? encoder.nextId : 0,
    isDelta: false,
    hasCodec: codec !== undefined,
    state,
    tables: [],
  };
}

/** The stream has the bytes of a codec, if there is one, and then lines of JSON. It empties `chunks`. */
export function* decodeSnapshot(
  rules: MachineRules,
  manifest: SnapshotManifest,
  chunks: Uint8Array[],
  clockOffsetMs: number,
): Steps<LoadedSnapshot> {
  const { format, hasCodec, stateBytes, nextId } = manifest;
  const idempotencyKeys = new IdempotencyTable();
  const timers = new TimerTable(clockOffsetMs);
  const effects = new EffectOutbox();
  const decoder = new GraphDecoder(nextId > 0);
  const encoded = new Uint8Array(hasCodec ? stateBytes : 0);
  let encodedBytes = 0;
  const parts: Uint8Array[] = [];
  const takeLine = (): unknown => JSON.parse(Buffer.concat(parts.splice(0)).toString());
  for (let packed; (packed = chunks.shift()) !== undefined;) {
    const chunk = bytesOf(unpackValue(packed)!);
    let start = Math.min(chunk.length, encoded.length - encodedBytes);
    encodedBytes += chunk.copy(encoded, encodedBytes, 0, start);
    for (let end; (end = chunk.indexOf(NEWLINE, start)) >= 0; start = end + 1) {
      parts.push(chunk.subarray(start, end));
      const line = takeLine() as unknown[] | TimerLine | EffectLine | IdempotencyLine;
      if (Array.isArray(line)) decoder.apply(line);
      else if ("timers" in line) timers.load(line);
      else if ("effect" in line) effects.load(line);
      else idempotencyKeys.load(line);
      yield;
    }
    if (start < chunk.length) parts.push(chunk.subarray(start));
    yield;
  }
  // Only format 1 has bytes left, which list all keys.
  if (parts.length > 0) idempotencyKeys.load({ rows: takeLine() } as IdempotencyLine);
  const codec = hasCodec ? machineCodecOf(rules, format) : undefined;
  if (hasCodec && codec === undefined) throw new TypeError("it was stored with a codec");
  const root = codec === undefined ? (decoder.root as object) : decodeWith(codec, encoded);
  const state = new EncodableState(root, codec, nextId > 0 ? new ChangeLog(nextId) : undefined);
  return { manifest, state, idempotencyKeys, timers, effects };
}
