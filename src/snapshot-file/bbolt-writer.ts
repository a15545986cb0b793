/**
 * Streams a bbolt database. The first page must state the page count, so the leaves are first planned
 * from the entries' sizes alone. Children are then written before their parents, and the root bucket last.
 */
import { assert } from "../core/assert.ts";
import { ByteWriter } from "../core/bytes.ts";
import * as format from "./format.ts";
import { SNAPSHOT_PLAN_STEP_ENTRIES } from "./limits.ts";

/** The page size of the files that are written, which is that of etcd on Linux. */
const BBOLT_PAGE_BYTES = 4_096;

/** A computation that yields after each slice of work. */
export type SlicedWork<T = void> = Generator<void, T>;

/** A bucket's entries, in ascending key order. */
export interface BucketSource {
  readonly name: string;
  readonly count: number;
  keyBytes(index: number): number;
  valueBytes(index: number): number;
  /** Writes the key, directly followed by the value. Called once per entry, in order. */
  write(index: number, bytes: Uint8Array, view: DataView, offset: number): void;
  /** Receives the keys and values of each leaf once they are written. */
  onWritten?(data: Uint8Array): void;
}

export type BucketEntry = readonly [key: Uint8Array, value: Uint8Array];

export function listBucket(name: string, entries: readonly BucketEntry[]): BucketSource {
  return {
    name,
    count: entries.length,
    keyBytes: (index) => entries[index]![0].length,
    valueBytes: (index) => entries[index]![1].length,
    write: (index, bytes, _view, offset) => {
      const [key, value] = entries[index]!;
      bytes.set(key, offset);
      bytes.set(value, offset + key.length);
    },
  };
}

interface BucketPlan {
  readonly source: BucketSource;
  /** For each leaf, the index after its last entry, and its length in pages. */
  readonly leafEnds: readonly number[];
  readonly leafPages: readonly number[];
  /** Maximum number of children of a branch. */
  readonly fanout: number;
  readonly pages: number;
}

const pagesFor = (bytes: number): number => Math.ceil(bytes / BBOLT_PAGE_BYTES);

function* planBucket(source: BucketSource): SlicedWork<BucketPlan> {
  const leafEnds: number[] = [];
  const leafPages: number[] = [];
  let used = format.PAGE_HEADER_BYTES;
  let maxKeyBytes = 0;
  for (let index = 0; index < source.count; index++) {
    const keyBytes = source.keyBytes(index);
    const bytes = format.PAGE_ELEMENT_BYTES + keyBytes + source.valueBytes(index);
    const capacity = pagesFor(used) * BBOLT_PAGE_BYTES;
    // A leaf overflows rather than leave more than an eighth unused, because the file counts against etcd's quota.
    if (used + bytes > capacity && capacity - used <= capacity / 8) {
      leafEnds.push(index);
      leafPages.push(pagesFor(used));
      used = format.PAGE_HEADER_BYTES;
    }
    used += bytes;
    maxKeyBytes = Math.max(maxKeyBytes, keyBytes);
    if ((index + 1) % SNAPSHOT_PLAN_STEP_ENTRIES === 0) yield;
  }
  leafEnds.push(source.count);
  leafPages.push(pagesFor(used));
  const fanout = Math.floor((BBOLT_PAGE_BYTES - format.PAGE_HEADER_BYTES) / (format.PAGE_ELEMENT_BYTES + maxKeyBytes));
  assert(fanout >= 3, "keys must be short enough for every branch to have two children");
  let pages = leafPages.reduce((sum, count) => sum + count, 0);
  for (let nodes = leafEnds.length; nodes > 1; pages += nodes) nodes = Math.ceil(nodes / fanout);
  return { source, leafEnds, leafPages, fanout, pages };
}

/** The nodes of one level of a tree, with the position of each one's first key in the bucket's key buffer. */
interface Level {
  readonly pages: number[];
  readonly keyStarts: number[];
  readonly keyEnds: number[];
}

export class BboltWriter {
  /** Receives whole pages. The caller empties it between steps. */
  readonly output: ByteWriter = new ByteWriter();
  /** A step ends once `output` has this many bytes. */
  targetBytes = 0;
  #nextPage = 0;

  /** Writes the buckets' pages in the given order. */
  *write(sources: readonly BucketSource[]): SlicedWork {
    const plans: BucketPlan[] = [];
    for (const source of sources) plans.push(yield* planBucket(source));
    const pageCount = plans.reduce((sum, { pages }) => sum + pages, 3);
    this.#writeMeta(pageCount, 2n);
    this.#writeMeta(pageCount, 1n);
    const roots: BucketEntry[] = [];
    for (const plan of plans) {
      const value = Buffer.alloc(format.BUCKET_HEADER_BYTES);
      value.writeUInt32LE(yield* this.#writeBucket(plan));
      roots.push([Buffer.from(plan.source.name), value]);
    }
    roots.sort(([a], [b]) => Buffer.compare(a, b));
    this.#writeLeaf(listBucket("", roots), 0, roots.length, 1, 1);
    assert(this.#nextPage === pageCount, "a database must have the planned number of pages");
  }

  /** Appends zeroed pages with a header, and returns their offset in `output`. */
  #addPage(kind: number, count: number, pages: number): number {
    const { output } = this;
    const start = output.length;
    output.reserve(pages * BBOLT_PAGE_BYTES);
    output.length += pages * BBOLT_PAGE_BYTES;
    output.written(start).fill(0);
    output.setU32(start, this.#nextPage);
    output.setU32(start + 8, kind | (count << 16));
    output.setU32(start + 12, pages - 1);
    this.#nextPage += pages;
    return start;
  }

  #writeMeta(pageCount: number, transaction: bigint): void {
    const start = this.#addPage(format.PAGE_META, 0, 1);
    const { view } = this.output;
    view.setUint32(start + 16, format.BBOLT_MAGIC, true);
    view.setUint32(start + 20, format.BBOLT_VERSION, true);
    view.setUint32(start + 24, BBOLT_PAGE_BYTES, true);
    view.setUint32(start + 32, pageCount - 1, true);
    view.setBigInt64(start + 48, -1n, true); // There is no freelist.
    view.setUint32(start + 56, pageCount, true);
    view.setBigUint64(start + 64, transaction, true);
    view.setBigUint64(start + 72, format.metaChecksum(this.output.written(), start), true);
  }

  *#writeBucket({ source, leafEnds, leafPages, fanout }: BucketPlan): SlicedWork<number> {
    const keys = new ByteWriter();
    let level: Level = { pages: [], keyStarts: [], keyEnds: [] };
    for (let leaf = 0; leaf < leafEnds.length; leaf++) {
      const first = leaf === 0 ? 0 : leafEnds[leaf - 1]!;
      level.pages.push(this.#nextPage);
      const data = this.#writeLeaf(source, first, leafEnds[leaf]!, leafPages[leaf]!, 0);
      source.onWritten?.(data);
      level.keyStarts.push(keys.length);
      if (source.count > 0) keys.raw(data.subarray(0, source.keyBytes(first)));
      level.keyEnds.push(keys.length);
      if (this.output.length >= this.targetBytes) yield;
    }
    while (level.pages.length > 1) {
      const parents: Level = { pages: [], keyStarts: [], keyEnds: [] };
      const children = level.pages.length;
      const branches = Math.ceil(children / fanout);
      // The children are spread evenly, because bbolt requires at least two in each branch.
      for (let branch = 0; branch < branches; branch++) {
        const first = Math.floor((branch * children) / branches);
        parents.pages.push(this.#nextPage);
        parents.keyStarts.push(level.keyStarts[first]!);
        parents.keyEnds.push(level.keyEnds[first]!);
        this.#writeBranch(level, keys.written(), first, Math.floor(((branch + 1) * children) / branches));
        if (this.output.length >= this.targetBytes) yield;
      }
      level = parents;
    }
    return level.pages[0]!;
  }

  /** Returns a view of the leaf's keys and values. */
  #writeLeaf(source: BucketSource, first: number, end: number, pages: number, flags: number): Uint8Array {
    let element = this.#addPage(format.PAGE_LEAF, end - first, pages) + format.PAGE_HEADER_BYTES;
    const { view } = this.output;
    const bytes = this.output.written();
    const dataStart = element + (end - first) * format.PAGE_ELEMENT_BYTES;
    let offset = dataStart;
    for (let index = first; index < end; index++, element += format.PAGE_ELEMENT_BYTES) {
      const keyBytes = source.keyBytes(index);
      const valueBytes = source.valueBytes(index);
      view.setUint32(element, flags, true);
      view.setUint32(element + 4, offset - element, true);
      view.setUint32(element + 8, keyBytes, true);
      view.setUint32(element + 12, valueBytes, true);
      source.write(index, bytes, view, offset);
      offset += keyBytes + valueBytes;
    }
    return bytes.subarray(dataStart, offset);
  }

  #writeBranch(level: Level, keys: Uint8Array, first: number, end: number): void {
    let element = this.#addPage(format.PAGE_BRANCH, end - first, 1) + format.PAGE_HEADER_BYTES;
    const { view } = this.output;
    const bytes = this.output.written();
    let offset = element + (end - first) * format.PAGE_ELEMENT_BYTES;
    for (let child = first; child < end; child++, element += format.PAGE_ELEMENT_BYTES) {
      const key = keys.subarray(level.keyStarts[child], level.keyEnds[child]);
      view.setUint32(element, offset - element, true);
      view.setUint32(element + 4, key.length, true);
      view.setUint32(element + 8, level.pages[child]!, true);
      bytes.set(key, offset);
      offset += key.length;
    }
  }
}
