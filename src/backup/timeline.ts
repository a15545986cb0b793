/**
 * The layout of a backup (docs/formats.md), and what can be restored from it. Everything here follows from
 * the names of the objects, so a single listing is enough to plan a restore or to prune.
 *
 * A timeline is the history of one cluster. It consists of uploads: bases, which hold the state at one log
 * index, and increments, which hold a range of log entries. An upload has one or more parts, which are
 * stored in order, and the name of the last one is marked. Increments may overlap. A base and the increments
 * that continue it without a gap form a chain. A merged increment replaces a run of smaller ones.
 */
import { crc32 } from "../core/checksum.ts";
import type { ListedObject } from "./buckets/bucket.ts";

export interface UploadHeader {
  readonly kind: "base" | "log" | "merged";
  /** The log indexes that it covers. For a base, `first` is 0. */
  readonly first: number;
  readonly last: number;
  /** Identifies the entry at `last` (fingerprintOf). */
  readonly fingerprint: string;
  /** The revision after that entry, and the sequence of the unversioned records. */
  readonly revision: number;
  readonly sequence: number;
  /** For an increment, the timestamp of the last write to either. For a base, the time at which it was taken. */
  readonly timeMs: number;
  readonly keyId: string;
  /** Random, so that the parts of different attempts are never mixed. */
  readonly id: string;
}

export interface Upload extends UploadHeader {
  /** The numbers of the parts that are stored. */
  parts: readonly number[];
  /** Known once the last part is stored, and 0 until then. */
  partCount: number;
  bytes: number;
}

type DataVersion = Pick<UploadHeader, "revision" | "sequence">;

/** A base, followed by its increments. */
export type Chain = [Upload, ...Upload[]];

const NAME = new RegExp(
  [
    /^([0-9a-f]{16})\/([1-9]\d{0,8})\//, // cluster ID and branch
    /(base|log|merged)_(\d{16})-(\d{16})_([0-9a-f]{8})/, // kind, range of indexes and fingerprint
    /_r([1-9]\d{0,15})(?:_s([1-9]\d{0,15}))?_t(0|[1-9]\d{0,14})/, // revision, sequence number and time
    /_(plain|[0-9a-f]{8})_([0-9a-f]{12})/, // key ID and upload ID
    /_(0|[1-9]\d{0,5})(_end)?$/, // part number, and whether it is the last part
  ]
    .map(({ source }) => source)
    .join(""),
);

/** Returns whether a backup wrote this object. Nothing else may be deleted, because a foreign name can lead out of the bucket. */
export function isPartName(name: string): boolean {
  return NAME.test(name);
}

/**
 * Distinguishes entries that have the same index in different histories, such as before and after a disk
 * was rolled back. Their lease clock readings differ.
 */
export function fingerprintOf(clockMs: number): string {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setFloat64(0, clockMs, true);
  return crc32(bytes).toString(16).padStart(8, "0");
}

/** Returns whether no key and no unversioned record was written between two points of one history. */
export function hasSameData(a: DataVersion, b: DataVersion): boolean {
  return a.revision === b.revision && a.sequence === b.sequence;
}

export function isComplete({ parts, partCount }: Upload): boolean {
  return partCount > 0 && parts.length === partCount && parts.every((part) => part < partCount);
}

/** Returns whether a merged increment has all entries of another increment, and more. */
export function replaces(merged: Upload, other: Upload): boolean {
  if (merged.kind !== "merged" || other.kind === "base" || merged.keyId !== other.keyId || !isComplete(merged)) return false;
  return merged.first <= other.first && other.last <= merged.last && other.last - other.first < merged.last - merged.first;
}

export class Timeline {
  readonly clusterId: string;
  /** 1, unless the cluster's log stopped matching its backup because its disks were rolled back or copied. */
  readonly branch: number;
  /** The lowest `last` among the increments that were dropped to save memory, or Infinity if none was. */
  forgottenFrom: number = Number.POSITIVE_INFINITY;
  readonly #incrementsKept: number;
  readonly #bases = new Map<string, Upload>();
  readonly #increments = new Map<string, Upload>();

  /** To limit its memory, it may forget all increments but the `incrementsKept` oldest and as many of the newest. */
  constructor(clusterId: string, branch: number, incrementsKept: number = Number.POSITIVE_INFINITY) {
    this.#incrementsKept = incrementsKept;
    this.clusterId = clusterId;
    this.branch = branch;
  }

  get id(): string {
    return this.branch === 1 ? this.clusterId : `${this.clusterId}-${this.branch}`;
  }

  get prefix(): string {
    return `${this.clusterId}/${this.branch}/`;
  }

  get uploads(): readonly Upload[] {
    return [...this.#bases.values(), ...this.#increments.values()];
  }

  objectName(header: UploadHeader, part: number, isLast: boolean): string {
    const { kind, first, last, fingerprint, revision, sequence, timeMs, keyId, id } = header;
    const range = [first, last].map((index) => String(index).padStart(16, "0")).join("-");
    const state = sequence === 0 ? `r${revision}` : `r${revision}_s${sequence}`;
    return `${this.prefix}${kind}_${range}_${fingerprint}_${state}_t${timeMs}_${keyId}_${id}_${part}${isLast ? "_end" : ""}`;
  }

  /** Returns the names of an upload's stored parts, in order. */
  objectNames(upload: Upload): readonly string[] {
    return upload.parts.toSorted((a, b) => a - b).map((part) => this.objectName(upload, part, part === upload.partCount - 1));
  }

  /** Records a stored part, and returns its upload. */
  add(header: UploadHeader, part: number, isLast: boolean, bytes: number): Upload {
    const uploads = header.kind === "base" ? this.#bases : this.#increments;
    const { kind, first, last, fingerprint, revision, sequence, timeMs, keyId, id } = header;
    const upload = uploads.get(id) ?? {
      kind,
      first,
      last,
      fingerprint,
      revision,
      sequence,
      timeMs,
      keyId,
      id,
      parts: [],
      partCount: 0,
      bytes: 0,
    };
    uploads.set(id, upload);
    if (upload.parts.includes(part)) return upload;
    upload.parts = upload.parts.concat(part);
    upload.bytes += bytes;
    if (isLast) upload.partCount = part + 1;
    // Trim only well above the limit of twice #incrementsKept, because trimming sorts all increments.
    if (this.#increments.size > 2.25 * this.#incrementsKept) this.#forgetMiddle();
    return upload;
  }

  #forgetMiddle(): void {
    const sorted = [...this.#increments.values()].sort((a, b) => a.last - b.last);
    for (const { id, last } of sorted.slice(this.#incrementsKept, -this.#incrementsKept)) {
      this.#increments.delete(id);
      this.forgottenFrom = Math.min(this.forgottenFrom, last);
    }
  }

  remove({ kind, id }: UploadHeader): void {
    (kind === "base" ? this.#bases : this.#increments).delete(id);
  }

  /** Returns the complete bases that this key can read, oldest first. */
  bases(keyId: string): readonly Upload[] {
    return [...this.#bases.values()]
      .filter((base) => base.keyId === keyId && isComplete(base))
      .sort((a, b) => a.last - b.last || a.timeMs - b.timeMs);
  }

  /** Returns the longest chain from a base. It reaches at least as far as the chain from any older base that overlaps it. */
  chainFrom(base: Upload): Chain {
    const chain: Chain = [base];
    const later = [...this.#increments.values()].filter(
      (upload) => upload.last > base.last && upload.keyId === base.keyId && isComplete(upload),
    );
    for (const increment of later.sort(byCoverage)) {
      const { last } = chain.at(-1)!;
      if (increment.first > last + 1) break;
      if (increment.last > last) chain.push(increment);
    }
    return chain;
  }

  /** Returns the chains that cover everything restorable with this key, oldest first. There are gaps between them. */
  chains(keyId: string): readonly Chain[] {
    const chains: Chain[] = [];
    for (const base of this.bases(keyId)) if (base.last > (chains.at(-1)?.at(-1)?.last ?? -1)) chains.push(this.chainFrom(base));
    return chains;
  }

  /** Returns the increments that each merged one has replaced. No increment is both a key and among the values. */
  replacedIncrements(): ReadonlyMap<Upload, readonly Upload[]> {
    const replaced = new Map<Upload, Upload[]>();
    let merged: Upload | undefined;
    for (const increment of [...this.#increments.values()].sort(byCoverage)) {
      if (merged !== undefined && replaces(merged, increment)) {
        replaced.getOrInsert(merged, []).push(increment);
      } else if (increment.kind === "merged" && isComplete(increment)) merged = increment;
    }
    return replaced;
  }

  /** Returns the oldest base that must be kept so that every time from `horizonMs` on stays restorable. */
  oldestNeededBase(keyId: string, horizonMs: number): Upload | undefined {
    return this.bases(keyId).findLast(({ timeMs }) => timeMs <= horizonMs);
  }

  /**
   * Returns the redundant bases of an idle period, which a base with the same data had replaced by `horizonMs`. The first base of
   * the period is kept, because it may be the first restorable point after a gap.
   */
  renewedBases(keyId: string, horizonMs: number): readonly Upload[] {
    return this.bases(keyId).filter((base, at, bases) => {
      const previous = bases[at - 1];
      const next = bases[at + 1];
      return previous && next && hasSameData(previous, base) && hasSameData(next, base) && next.timeMs <= horizonMs;
    });
  }

  /**
   * Returns the uploads that a base makes unnecessary, bases first. Another base at the same index is kept,
   * because two members that prune at once might otherwise each delete the one that the other keeps.
   */
  supersededBy(base: Upload): readonly Upload[] {
    return this.uploads.filter(({ kind, last }) => (kind === "base" ? last < base.last : last <= base.last));
  }
}

/** Sorts each increment before those whose entries it includes. */
function byCoverage(a: Upload, b: Upload): number {
  return a.first - b.first || b.last - a.last;
}

/** Groups a listing by timeline. Ignores objects that are not part of a backup. */
export function readTimelines(objects: readonly ListedObject[]): readonly Timeline[] {
  const timelines = new Map<string, Timeline>();
  for (const object of objects) {
    addObject(object, (clusterId, branch) => {
      const timeline = timelines.get(`${clusterId}/${branch}/`) ?? new Timeline(clusterId, branch);
      timelines.set(timeline.prefix, timeline);
      return timeline;
    });
  }
  return [...timelines.values()].sort((a, b) => a.clusterId.localeCompare(b.clusterId) || a.branch - b.branch);
}

/** Adds a listed object to the timeline that `select` returns for it, if it is part of a backup. */
export function addObject(
  { name, bytes }: ListedObject,
  select: (clusterId: string, branch: number, header: UploadHeader) => Timeline | undefined,
): void {
  const [, clusterId, branch, kind, first, last, fingerprint, revision, sequence = "0", timeMs, keyId, id, part, end] =
    NAME.exec(name) ?? [];
  if (clusterId === undefined || ![revision, sequence, last].every((text) => Number.isSafeInteger(Number(text)))) return;
  const header: UploadHeader = {
    kind: kind as UploadHeader["kind"],
    first: Number(first),
    last: Number(last),
    fingerprint: fingerprint!,
    revision: Number(revision),
    sequence: Number(sequence),
    timeMs: Number(timeMs),
    keyId: keyId!,
    id: id!,
  };
  select(clusterId, Number(branch), header)?.add(header, Number(part), end !== undefined, bytes);
}

export function highestBy(uploads: readonly Upload[], field: "last" | "revision" | "sequence" | "timeMs"): Upload | undefined {
  return uploads.reduce<Upload | undefined>(
    (best, upload) => (best === undefined || upload[field] > best[field] ? upload : best),
    undefined,
  );
}
