/**
 * Reads a set of a store's records in the order of its files, a group at a time. A store that was written from a snapshot is
 * far from key order, so a cursor would need a system call for each record. One checksum per group is cheaper, too.
 */
import { roundUpToSector } from "../log/log-format.ts";
import type { SegmentOptions } from "../log/segment-creation.ts";
import { ReadWindow, type SegmentReader } from "../log/segment.ts";
import { OFFSET_SPAN, type FrozenPositions } from "./record-index.ts";
import { openStoreReader, type StoreSegment } from "./segment-store-file.ts";
import { PART_HEADER_BYTES, readRecords } from "./store-format.ts";

/** Added to a new page, so that its buffer also fits the next group. */
const PAGE_HEADROOM_BYTES = 64 * 1024;

export class StoreScan {
  readonly #options: SegmentOptions;
  readonly #slots: readonly (StoreSegment | undefined)[];
  readonly #frozen: FrozenPositions;
  readonly #window = new ReadWindow();
  /** The index of the first position that has not been read. */
  #next = 0;
  /** The open segment, and the offset of its next group. */
  #current: { readonly slot: number; readonly reader: SegmentReader; offset: number } | undefined;
  #isClosed = false;

  constructor(options: SegmentOptions, slots: readonly (StoreSegment | undefined)[], frozen: FrozenPositions) {
    this.#options = options;
    this.#slots = slots;
    this.#frozen = frozen;
  }

  /** Like StoreCursor.read(). A page holds the wanted records of one group, whatever its size. */
  read(_maxBytes: number, into?: Uint8Array): Uint8Array | undefined {
    const { positions } = this.#frozen;
    if (this.#next === positions.length) this.close();
    if (this.#isClosed) return undefined;
    const { bytes, position } = this.#readGroupAt(positions[this.#next]!);
    const isReusable = into !== undefined && into.buffer.byteLength >= bytes.length;
    const page = isReusable ? new Uint8Array(into.buffer) : new Uint8Array(bytes.length + PAGE_HEADROOM_BYTES);
    page.set(bytes);
    let used = PART_HEADER_BYTES;
    readRecords(bytes, {
      put: (_keyOffset, _keyBytes, start, end) => {
        if (positions[this.#next] !== position + start) return;
        this.#next++;
        if (used < start) page.copyWithin(used, start, end);
        used += end - start;
      },
    });
    return page.subarray(0, used);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#current?.reader.close();
    this.#frozen.release();
  }

  /** Returns the next group that extends beyond a record's position, and its own position. Throws CORRUPT. */
  #readGroupAt(wanted: number): { readonly bytes: Uint8Array; readonly position: number } {
    const slot = Math.floor(wanted / OFFSET_SPAN);
    if (this.#current?.slot !== slot) {
      const segment = this.#slots[slot]!;
      this.#current?.reader.close();
      this.#current = undefined;
      const reader = openStoreReader(this.#options, segment.number, this.#window);
      reader.nonce = segment.nonce;
      this.#current = { slot, reader, offset: segment.headBytes };
    }
    const current = this.#current;
    for (;;) {
      const { offset, reader } = current;
      const group = reader.readGroup(offset);
      if (group === undefined) throw reader.corruptError(offset, "a valid group");
      current.offset += roundUpToSector(group.bytes.length);
      if (current.offset > wanted % OFFSET_SPAN) return { bytes: group.bytes, position: slot * OFFSET_SPAN + offset };
    }
  }
}
