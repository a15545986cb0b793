/**
 * Reads one range in slices at a pinned revision, regardless of concurrent writes. In key order,
 * each key-value pair is encoded as it is visited. For any other order, the records are collected,
 * sorted and then encoded.
 *
 * A range with `maxBytes` is a page: it stops after that many bytes and reports that there is more.
 * A page counts the keys in the interval only if that is free or `isCounted` is set, so paginating
 * through a large interval visits each key once. An unpaginated range is rejected if it exceeds
 * RESULT_BYTES_MAX.
 */
import { assert } from "../../assert.ts";
import { ByteWriter } from "../../bytes.ts";
import { isOmitted, writeKv, writeResultKv } from "../table/packed-kv.ts";
import type { Pin } from "../table/pins.ts";
import { RESULT_BYTES_MAX } from "../../limits.ts";
import type { PackedRangeResult, ReadRejection } from "./point-reads.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { SortedRecords } from "./sorted-records.ts";
import { liveAsOf, type RecordRef, type Table, type TableCursor } from "../table/table.ts";

/** In a range read, copying this many bytes (2 ** 12) costs about as much as handling one record. */
const RANGE_COPY_BYTES_PER_RECORD_LOG2 = 12;

/** Options that affect how a range is read and returned, but not which key-value pairs match. */
export interface RangeReaderOptions {
  /** Makes the range a page that stops after this many bytes, but holds at least one key-value pair. */
  readonly maxBytes?: number | undefined;
  /** For a page, counts the keys in the whole interval even if that requires a full scan. */
  readonly isCounted?: boolean | undefined;
  /** For a page that is not in key order, the number of leading key-value pairs to skip. */
  readonly skip?: number | undefined;
  /** For an unpaginated range, the result size limit. Defaults to, and is capped at, RESULT_BYTES_MAX. */
  readonly maxResponseBytes?: number | undefined;
  /** For the result of a write: long values that would extend past this many bytes are omitted. */
  readonly maxInlineBytes?: number | undefined;
  /** Whether the caller has pinned the revision, which keeps it readable even after compaction. */
  readonly pinned?: boolean | undefined;
}

/** The revision that a range reads. */
export interface ReadView {
  readonly table: Table;
  readonly revision: number;
  /** Whether the table currently holds nothing newer than `revision`. */
  readonly newest: boolean;
  /** Pins the revision. Released on completion. */
  readonly pin: Pin;
}

type RangePhase = "scan" | "sort" | "pack" | "done";

/** Created by KvMachine.range(). Call step() until it returns true and then result(), or cancel(). */
export class RangeReader {
  omitsValues = false;
  readonly #maxInlineBytes: number | undefined;
  readonly #request: RangeRequest;
  readonly #table: Table;
  readonly #revision: number;
  readonly #pin: Pin | undefined;
  readonly #maxBytes: number;
  readonly #isPage: boolean;
  readonly #cursor: TableCursor;
  /** Whether keys are counted during the scan, because the table has no count for this revision. */
  readonly #countsDuringScan: boolean = false;
  readonly #hasFilters: boolean;
  readonly #writer: ByteWriter = new ByteWriter();
  #phase: RangePhase = "scan";
  /** Stays -1 for a page that does not count the keys. */
  #count = -1;
  #returned = 0;
  #more = false;
  #rejection: ReadRejection | undefined = undefined;
  /** Set if the result is not in key order. */
  #sorted: SortedRecords | undefined = undefined;
  #packIndex = 0;

  constructor(view: ReadView | ReadRejection, table: Table, request: RangeRequest, options: RangeReaderOptions) {
    this.#request = request;
    this.#maxBytes = Math.min(options.maxBytes ?? options.maxResponseBytes ?? RESULT_BYTES_MAX, RESULT_BYTES_MAX);
    this.#maxInlineBytes = request.keysOnly ? undefined : options.maxInlineBytes;
    this.#isPage = options.maxBytes !== undefined;
    this.#table = table;
    this.#revision = view.revision;
    this.#cursor = table.cursor(request.interval, request.sortBy === "key" ? request.order : "ascending", view.revision);
    this.#hasFilters = isFiltered(request);
    if ("rejected" in view) {
      this.#rejection = view;
      this.#phase = "done";
      return;
    }
    // Keep one extra record to detect whether there are more.
    const maxRecords = request.limit === 0 ? Number.POSITIVE_INFINITY : request.limit + 1;
    if (request.sortBy !== "key" && !request.countOnly) this.#sorted = new SortedRecords(table, request, maxRecords);
    this.#pin = view.pin;
    this.#countsDuringScan = !view.newest && (!this.#isPage || options.isCounted === true);
    this.#packIndex = options.skip ?? 0;
    if (this.#countsDuringScan) this.#count = 0;
    if (view.newest) this.#count = table.count(request.interval);
    if (view.newest && request.countOnly) this.#finish();
  }

  /** Processes up to `maxRecords` records. Returns true when the result is ready. */
  step(maxRecords: number): boolean {
    const request = this.#request;
    let budget = Math.max(1, maxRecords);
    if (this.#phase === "scan") budget = this.#scan(budget);
    if (this.#phase === "sort" && this.#sorted!.step(budget)) {
      this.#phase = "pack";
      this.#more = request.limit > 0 && this.#sorted!.length > request.limit;
    }
    if (this.#phase === "pack") this.#pack(budget);
    return this.#phase === "done";
  }

  result(): PackedRangeResult | ReadRejection {
    assert(this.#phase === "done", "step() must finish the range read before result() is called");
    if (this.#rejection !== undefined) return this.#rejection;
    return { kvs: this.#writer.take(), returned: this.#returned, count: this.#count, more: this.#more, revision: this.#revision };
  }

  cancel(): void {
    this.#finish();
  }

  #scan(initialBudget: number): number {
    const request = this.#request;
    const table = this.#table;
    const revision = this.#revision;
    let budget = initialBudget;
    while (budget > 0) {
      budget--;
      const newest = this.#cursor.next();
      if (newest === 0) {
        if (this.#sorted === undefined) this.#finish();
        else this.#phase = "sort";
        return budget;
      }
      const ref = liveAsOf(table, newest, revision);
      if (ref === 0) continue;
      if (this.#countsDuringScan) this.#count++;
      if (request.countOnly || (this.#more && this.#countsDuringScan)) continue;
      if (this.#hasFilters && !this.#matchesFilters(ref)) continue;
      if (this.#sorted !== undefined) {
        budget -= this.#sorted.add(ref);
        continue;
      }
      if (request.limit > 0 && this.#returned >= request.limit) {
        this.#more = true;
      } else {
        budget -= this.#add(ref);
      }
      if (this.#rejection !== undefined || (this.#more && !this.#countsDuringScan)) {
        this.#finish();
        return budget;
      }
    }
    return budget;
  }

  #pack(initialBudget: number): void {
    const sorted = this.#sorted!;
    const end = this.#more ? this.#request.limit : sorted.length;
    for (let budget = Math.max(1, initialBudget); this.#packIndex < end; budget--) {
      if (budget <= 0) return;
      const more = this.#more;
      this.#more = false;
      budget -= this.#add(sorted.at(this.#packIndex++));
      if (this.#rejection !== undefined || this.#more) break;
      this.#more = more;
    }
    this.#finish();
  }

  /**
   * Appends a record to the result and returns the cost of the copy, in records. If the result is
   * full, sets `#more` (for a page) or `#rejection` instead.
   */
  #add(ref: RecordRef): number {
    if (this.#writer.length >= this.#maxBytes && this.#returned > 0) {
      if (this.#isPage) this.#more = true;
      else this.#rejection = { rejected: "tooLarge", revision: this.#revision };
      return 0;
    }
    const start = this.#writer.length;
    if (this.#maxInlineBytes !== undefined && isOmitted(this.#writer, this.#table, ref, this.#maxInlineBytes)) {
      writeResultKv(this.#writer, this.#table, ref, true);
      this.omitsValues = true;
    } else writeKv(this.#writer, this.#table, ref, this.#request.keysOnly);
    this.#returned++;
    return (this.#writer.length - start) >>> RANGE_COPY_BYTES_PER_RECORD_LOG2;
  }

  #matchesFilters(ref: RecordRef): boolean {
    const request = this.#request;
    const table = this.#table;
    const modRevision = table.revision(ref);
    const createRevision = table.createRevision(ref);
    return (
      modRevision >= (request.minModRevision ?? 0) &&
      modRevision <= (request.maxModRevision ?? Number.POSITIVE_INFINITY) &&
      createRevision >= (request.minCreateRevision ?? 0) &&
      createRevision <= (request.maxCreateRevision ?? Number.POSITIVE_INFINITY)
    );
  }

  #finish(): void {
    this.#phase = "done";
    this.#sorted = undefined;
    this.#pin?.release();
  }
}

/** Returns whether the request filters keys by revision. */
export function isFiltered(request: RangeRequest): boolean {
  return (
    request.minModRevision !== undefined ||
    request.maxModRevision !== undefined ||
    request.minCreateRevision !== undefined ||
    request.maxCreateRevision !== undefined
  );
}
