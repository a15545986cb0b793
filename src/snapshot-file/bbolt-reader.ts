/**
 * Reads an untrusted bbolt database by walking its trees. Each page is visited at most once and
 * entries may not overlap, so the work is linear in the size of the file.
 */
import { corruptFileError } from "../storage/storage-errors.ts";
import { EngineError } from "../errors.ts";
import { compareBytes, mapKey } from "../core/bytes.ts";
import * as format from "./format.ts";
import { BBOLT_PAGE_BYTES_MAX } from "./limits.ts";

/** The range of page sizes that are read. bbolt uses the memory page size of the machine that created the file. */
const BBOLT_PAGE_BYTES_MIN = 1_024;
/** Maximum size of a page with its overflow. bbolt does not split a leaf of four entries, each of which may have 16 MiB. */
const BBOLT_NODE_BYTES_MAX = 128 << 20;
/** Maximum depth of a tree. Every branch has at least two children, so no file within the size limit is deeper. */
const BBOLT_DEPTH_MAX = 32;
/** Maximum size of a file, which is the address space of the table that it is loaded into. */
const BBOLT_FILE_BYTES_MAX = 2 ** 35;

export interface RandomAccessFile {
  readonly size: number;
  /** Set if it is an open file, which another thread can read too. */
  readonly descriptor?: number;
  /** Returns exactly these bytes, which are valid until the next call. */
  read(offset: number, length: number): Uint8Array;
}

export interface BboltMeta {
  readonly pageBytes: number;
  readonly pageCount: number;
  readonly rootPage: number;
}

const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
/** Inexact above 2^53, where every caller rejects the value. */
const uint64LE = (view: DataView, at: number): number => view.getUint32(at + 4, true) * 2 ** 32 + view.getUint32(at, true);

/** Returns the newer of the valid meta pages. `start` holds the first two pages, or the whole file if it is shorter. */
export function readBboltMeta(start: Uint8Array): BboltMeta {
  if (start.length < format.META_BYTES) throw corruptSnapshotError(start.length, "a meta page", "end of file");
  const view = viewOf(start);
  if (view.getUint32(16, true) !== format.BBOLT_MAGIC)
    throw corruptSnapshotError(16, "the magic number of a snapshot", "other bytes");
  const pageBytes = view.getUint32(24, true);
  if (pageBytes < BBOLT_PAGE_BYTES_MIN || pageBytes > BBOLT_PAGE_BYTES_MAX || (pageBytes & (pageBytes - 1)) !== 0)
    throw corruptSnapshotError(24, "a valid page size", String(pageBytes));
  if (start.length < 2 * pageBytes) throw corruptSnapshotError(start.length, "two meta pages", "end of file");
  const [at] = [0, pageBytes]
    .filter(
      (page) =>
        view.getUint32(page + 16, true) === format.BBOLT_MAGIC && view.getUint32(page + 20, true) === format.BBOLT_VERSION,
    )
    .filter((page) => view.getBigUint64(page + 72, true) === format.metaChecksum(start, page))
    .toSorted((a, b) => uint64LE(view, b + 64) - uint64LE(view, a + 64));
  if (at === undefined) throw corruptSnapshotError(16, "a meta page with a valid version and checksum", "none");
  const pageCount = uint64LE(view, at + 56);
  if (pageCount < 3 || pageCount * pageBytes > BBOLT_FILE_BYTES_MAX)
    throw corruptSnapshotError(at + 56, `3 to ${BBOLT_FILE_BYTES_MAX / pageBytes} pages`, String(pageCount));
  return { pageBytes, pageCount, rootPage: uint64LE(view, at + 32) };
}

/** A validated leaf. Its bytes are valid until the file is read again. */
export class BboltLeaf {
  /** The leaf's position in the file. */
  readonly offset: number;
  readonly bytes: Uint8Array;
  readonly view: DataView;
  readonly count: number;

  constructor(bytes: Uint8Array, offset: number) {
    this.offset = offset;
    this.bytes = bytes;
    this.view = viewOf(bytes);
    if (bytes.length < format.PAGE_HEADER_BYTES || this.view.getUint16(8, true) !== format.PAGE_LEAF)
      throw corruptSnapshotError(offset, "a leaf or branch page", "another kind");
    this.count = this.view.getUint16(10, true);
    let end = format.PAGE_HEADER_BYTES + this.count * format.PAGE_ELEMENT_BYTES;
    if (end > bytes.length) throw corruptSnapshotError(offset + 10, "elements that fit their page", String(this.count));
    for (let index = 0; index < this.count; index++) {
      const start = this.keyStart(index);
      if (start !== end || this.valueStart(index) === start || this.valueEnd(index) > bytes.length)
        throw corruptSnapshotError(
          offset + (index + 1) * format.PAGE_ELEMENT_BYTES,
          "consecutive entries within their page",
          "another position",
        );
      end = this.valueEnd(index);
    }
  }

  keyStart(index: number): number {
    const element = (index + 1) * format.PAGE_ELEMENT_BYTES;
    return element + this.view.getUint32(element + 4, true);
  }

  valueStart(index: number): number {
    return this.keyStart(index) + this.view.getUint32((index + 1) * format.PAGE_ELEMENT_BYTES + 8, true);
  }

  valueEnd(index: number): number {
    return this.valueStart(index) + this.view.getUint32((index + 1) * format.PAGE_ELEMENT_BYTES + 12, true);
  }

  key(index: number): Uint8Array {
    return this.bytes.subarray(this.keyStart(index), this.valueStart(index));
  }

  value(index: number): Uint8Array {
    return this.bytes.subarray(this.valueStart(index), this.valueEnd(index));
  }

  /** Returns the index of the first key that is not above its predecessor, or -1. It creates no views, which are slow. */
  findUnorderedKey(): number {
    const { bytes } = this;
    for (let index = 1; index < this.count; index++) {
      let left = this.keyStart(index - 1);
      let right = this.keyStart(index);
      const leftEnd = this.valueStart(index - 1);
      const rightEnd = this.valueStart(index);
      for (; left < leftEnd && right < rightEnd && bytes[left] === bytes[right]; left++) right++;
      if (right === rightEnd || (left < leftEnd && bytes[left]! > bytes[right]!)) return index;
    }
    return -1;
  }

  /** Returns an entry's position in the file. */
  offsetOf(index: number): number {
    return this.offset + this.keyStart(index);
  }
}

/** Where a leaf is stored. */
export interface LeafExtent {
  readonly offset: number;
  readonly length: number;
}

export class BboltReader {
  readonly #file: RandomAccessFile;
  readonly #meta: BboltMeta;
  readonly #isVisited: Uint8Array;
  /** A bucket is either its root page, with the offset of that reference, or an inline leaf. */
  readonly #buckets = new Map<string, LeafExtent | { readonly page: number; readonly offset: number }>();

  /** The file must have all the pages that `meta` declares. */
  constructor(file: RandomAccessFile, meta: BboltMeta) {
    this.#file = file;
    this.#meta = meta;
    this.#isVisited = new Uint8Array(meta.pageCount);
  }

  /** Locates the named buckets, yielding each leaf of the root bucket. Must precede leaves(). */
  *findBuckets(names: readonly string[]): Generator<BboltLeaf, void> {
    for (const leaf of ordered(this.#walk(this.#meta.rootPage, 32, 0))) {
      for (let index = 0; index < leaf.count; index++) {
        const offset = leaf.offset + leaf.valueStart(index);
        const { length } = leaf.value(index);
        if (leaf.view.getUint32((index + 1) * format.PAGE_ELEMENT_BYTES, true) !== 1 || length < format.BUCKET_HEADER_BYTES)
          throw corruptSnapshotError(offset, "a bucket", "a plain value");
        const name = mapKey(leaf.key(index).subarray(0, 64));
        const page = uint64LE(leaf.view, leaf.valueStart(index));
        const inline = { offset: offset + format.BUCKET_HEADER_BYTES, length: length - format.BUCKET_HEADER_BYTES };
        if (names.includes(name)) this.#buckets.set(name, page === 0 ? inline : { page, offset });
      }
      yield leaf;
    }
  }

  has(bucket: string): boolean {
    return this.#buckets.has(bucket);
  }

  /** Yields a bucket's leaves in key order, or none if it does not exist. A bucket can be walked only once. */
  *leaves(bucket: string): Generator<BboltLeaf, void> {
    const root = this.#buckets.get(bucket);
    if (root !== undefined) yield* ordered("page" in root ? this.#walk(root.page, root.offset, 0) : [this.leafAt(root)]);
  }

  leafAt({ offset, length }: LeafExtent): BboltLeaf {
    return new BboltLeaf(this.#file.read(offset, length), offset);
  }

  /** `reference` is the offset at which the page number was found. */
  *#walk(page: number, reference: number, depth: number): Generator<BboltLeaf, void> {
    const { pageBytes, pageCount } = this.#meta;
    if (page < 2 || page >= pageCount) throw corruptSnapshotError(reference, `a page from 2 to ${pageCount - 1}`, String(page));
    if (depth > BBOLT_DEPTH_MAX) throw corruptSnapshotError(reference, `at most ${BBOLT_DEPTH_MAX} levels of branches`, "more");
    const offset = page * pageBytes;
    let bytes = this.#file.read(offset, pageBytes);
    let view = viewOf(bytes);
    if (uint64LE(view, 0) !== page) throw corruptSnapshotError(offset, `page ${page}`, `page ${uint64LE(view, 0)}`);
    const pages = view.getUint32(12, true) + 1;
    if (page + pages > pageCount || pages * pageBytes > BBOLT_NODE_BYTES_MAX)
      throw corruptSnapshotError(offset + 12, "overflow pages within the file and the size limit", String(pages - 1));
    for (let at = page; at < page + pages; at++) {
      if (this.#isVisited[at] === 1) throw corruptSnapshotError(reference, "one reference to each page", `another to page ${at}`);
      this.#isVisited[at] = 1;
    }
    if (pages > 1) {
      bytes = this.#file.read(offset, pages * pageBytes);
      view = viewOf(bytes);
    }
    if (view.getUint16(8, true) !== format.PAGE_BRANCH) {
      yield new BboltLeaf(bytes, offset);
      return;
    }
    const count = view.getUint16(10, true);
    if (count === 0 || (count + 1) * format.PAGE_ELEMENT_BYTES > bytes.length)
      throw corruptSnapshotError(offset + 10, "children that fit their branch", String(count));
    const children = Array.from({ length: count }, (_, index) => uint64LE(view, (index + 1) * format.PAGE_ELEMENT_BYTES + 8));
    for (const [index, child] of children.entries())
      yield* this.#walk(child, offset + (index + 1) * format.PAGE_ELEMENT_BYTES + 8, depth + 1);
  }
}

/** Passes the leaves on, and throws unless their keys ascend strictly. */
function* ordered(leaves: Iterable<BboltLeaf>): Generator<BboltLeaf, void> {
  let previous: Uint8Array = new Uint8Array(0);
  for (const leaf of leaves) {
    if (leaf.count > 0) {
      const unordered = compareBytes(leaf.key(0), previous) <= 0 ? 0 : leaf.findUnorderedKey();
      if (unordered >= 0) throw corruptSnapshotError(leaf.offsetOf(unordered), "keys in ascending order", "a lower key");
      previous = new Uint8Array(leaf.key(leaf.count - 1));
    }
    yield leaf;
  }
}

export function corruptSnapshotError(offset: number, expected: string, found: string): EngineError<"CORRUPT"> {
  return corruptFileError("snapshot", offset, expected, found);
}
