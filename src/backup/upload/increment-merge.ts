/**
 * Merges runs of small increments, so that the number of objects that a restore lists and downloads depends on the size of the
 * data, and not on the age of the base. The entries stay as they are, so every revision and time remains restorable.
 */
import { decodeEntry } from "../../core/raft/entry.ts";
import { FEATURE_LEVEL_MIN } from "../../core/feature-levels.ts";
import { EngineError } from "../../errors.ts";
import { VERSION } from "../../version.ts";
import type { Bucket } from "../buckets/bucket.ts";
import type { ObjectCodec, ObjectContents, ObjectMetadata } from "../object-codec.ts";
import { fingerprintOf, type Chain, type Timeline, type Upload, type UploadHeader } from "../timeline.ts";
import type { ChainObject } from "./chain-checker.ts";

/** A merge replaces at least this many increments, so it adds few requests to theirs. */
const MERGE_INCREMENTS_MIN = 16;
/** It reads them one at a time, so as not to delay the uploads. A backlog is therefore merged in pieces. */
const MERGE_INCREMENTS_MAX = 256;
/** Their total size as stored. Downloading an object of this size takes longer than the round trip that merging would save. */
const MERGE_BYTES_MAX = 4 << 20;
/** An increment is merged only with this many times its own entries, so each entry is rewritten about four times. */
const MERGE_GROWTH_FACTOR = 8;

/** Returns the run of increments that is due to be merged, which is the oldest and longest one, or undefined. */
export function chooseMerge(chain: Chain): readonly Upload[] | undefined {
  for (let start = 1; start + MERGE_INCREMENTS_MIN <= chain.length; start++) {
    const oldest = chain[start]!;
    let end = start;
    for (let bytes = 0; end < Math.min(chain.length, start + MERGE_INCREMENTS_MAX); end++) {
      bytes += chain[end]!.bytes;
      if (bytes > MERGE_BYTES_MAX) break;
    }
    if (end - start < MERGE_INCREMENTS_MIN) continue;
    const addedEntries = chain[end - 1]!.last - oldest.last;
    if (addedEntries >= MERGE_GROWTH_FACTOR * (oldest.last - oldest.first + 1)) return chain.slice(start, end);
  }
  return undefined;
}

/** A source of a merge is missing or corrupt, or belongs to another history. */
export class DamagedSource extends Error {
  readonly object: ChainObject;

  constructor(object: ChainObject) {
    super("an increment is damaged");
    this.object = object;
  }
}

/** Reads consecutive increments from the bucket, as one. */
export class IncrementMerge {
  readonly header: Omit<UploadHeader, "keyId" | "id">;
  /** Complete for the entries that have been read. */
  metadata: ObjectMetadata = { featureLevel: FEATURE_LEVEL_MIN, writtenBy: VERSION };
  readonly #sources: readonly Upload[];

  constructor(sources: readonly Upload[]) {
    const { last, fingerprint, revision, sequence, timeMs } = sources.at(-1)!;
    this.header = { kind: "merged", first: sources[0]!.first, last, fingerprint, revision, sequence, timeMs };
    this.#sources = sources;
  }

  /** Yields the records of the entries, each once. Throws DamagedSource, or the bucket's error. */
  async *read(bucket: Bucket, codec: ObjectCodec, timeline: Timeline): AsyncGenerator<Uint8Array, void> {
    let previous: Upload | undefined;
    for (const upload of this.#sources) {
      for (const [part, name] of timeline.objectNames(upload).entries()) {
        const contents = decode(codec, name, await bucket.get(name));
        const payload = contents && (previous === undefined ? contents.payload : entriesAfter(previous, upload, contents));
        if (contents === undefined || payload === undefined) throw new DamagedSource({ upload, part });
        const { follows = contents.metadata.follows } = this.metadata;
        const featureLevel = Math.max(this.metadata.featureLevel, contents.metadata.featureLevel);
        this.metadata = { ...this.metadata, featureLevel, follows };
        yield payload;
      }
      previous = upload;
    }
  }
}

function decode(codec: ObjectCodec, name: string, object: Uint8Array | undefined): ObjectContents | undefined {
  try {
    return object && codec.decode(name, object);
  } catch (error) {
    if (EngineError.is(error, "CORRUPT")) return undefined;
    throw error;
  }
}

/** Drops the entries that `previous` has too. Returns undefined if the two are from different histories. */
function entriesAfter(previous: Upload, upload: Upload, { metadata, payload }: ObjectContents): Uint8Array | undefined {
  if (upload.first > previous.last) return metadata.follows === previous.fingerprint ? payload : undefined;
  let offset = 0;
  while (offset < payload.byteLength) {
    const entry = decodeEntry(payload, offset);
    if (entry === undefined) return undefined;
    if (entry.index > previous.last) break;
    if (entry.index === previous.last && fingerprintOf(entry.clockMs) !== previous.fingerprint) return undefined;
    offset += entry.record.byteLength;
  }
  return payload.subarray(offset);
}
