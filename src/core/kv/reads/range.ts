/**
 * Reads one range in slices at a pinned revision, regardless of concurrent writes. In key order,
 * each key-value pair is encoded as it is visited. For any other order, the records are collected,
 * sorted and then encoded.
 *
 * A range with `bytesMax` is a page: it stops after that many bytes and reports that there is more.
 * A page counts the keys in the interval only if that is free or `isCounted` is set, so paginating
 * through a large interval visits each key once. An unpaginated range is rejected if it exceeds
 * ANSWER_BYTES_MAX.
 */
import { assert } from "../../assert.ts";
import { ByteWriter } from "../../bytes.ts";
import { isOmitted, writeKv, writeResultKv } from "../table/packed-kv.ts";
import type { Pin } from "../table/pins.ts";
import { ANSWER_BYTES_MAX } from "../limits.ts";
import type { RangeAnswer, ReadRefused } from "./point-reads.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { SortedRecords } from "./sorted-records.ts";
import type { RecordRef, Table, TableCursor } from "../table/table.ts";

/** Copying this many bytes (2 ** 12) costs about as much as handling one record. */
const COPIED_BYTES_A_RECORD_LOG2 = 12;

/** Options that affect how a range is read and returned, but not which key-value pairs match. */
export interface RangeReadingOptions {
  /** Makes the range a page that stops after this many bytes, but holds at least one key-value pair. */
  readonly bytesMax?: number | undefined;
  /** For a page, counts the keys in the whole interval even if that requires a full scan. */
  readonly isCounted?: boolean | undefined;
  /** For a page that is not in key order, the number of leading key-value pairs to skip. */
  readonly skip?: number | undefined;
  /** For an unpaginated range, the result size limit. Defaults to, and is capped at, ANSWER_BYTES_MAX. */
  readonly answerBytesMax?: number | undefined;
  /** For the result of a write: long values that would end behind this many bytes are omitted. */
  readonly inlineBytesMax?: number | undefined;
  /** Whether nothing will be written until the read finishes, which lets it skip tombstones faster. */
  readonly isAlone?: boolean | undefined;
  /** Whether the caller has pinned the revision, which keeps it readable even after compaction. */
  readonly pinned?: boolean | undefined;
}

/** The revision that a range reads. */
export interface RangeBasis {
  readonly table: Table;
  readonly revision: number;
  /** Whether the table currently holds nothing newer than `revision`. */
  readonly newest: boolean;
  /** Pins the revision. Released on completion. */
  readonly pin: Pin;
}

type RangePhase = "walk" | "sort" | "pack" | "done";

/** Created by KvMachine.range(). Call step() until it returns true and then result(), or cancel(). */
export class RangeReading {
  omitsValues = false;
  readonly #inlineBytesMax: number | undefined;
  readonly #request: RangeRequest;
  readonly #table: Table;
  readonly #revision: number;
  readonly #pin: Pin | undefined;
  readonly #bytesMax: number;
  readonly #page: boolean;
  readonly #cursor: TableCursor;
  /** Whether keys are counted during the scan, because the table has no count for this revision. */
  readonly #counting: boolean;
  readonly #counted: boolean;
  readonly #filtered: boolean;
  readonly #writer: ByteWriter = new ByteWriter();
  #phase: RangePhase = "walk";
  #count = 0;
  #returned = 0;
  #more = false;
  #refused: ReadRefused | undefined = undefined;
  /** Set if the result is not in key order. */
  #sorted: SortedRecords | undefined = undefined;
  #packed = 0;

  constructor(basis: RangeBasis | ReadRefused, table: Table, request: RangeRequest, options: RangeReadingOptions) {
    this.#request = request;
    this.#bytesMax = Math.min(options.bytesMax ?? options.answerBytesMax ?? ANSWER_BYTES_MAX, ANSWER_BYTES_MAX);
    this.#inlineBytesMax = request.keysOnly ? undefined : options.inlineBytesMax;
    this.#page = options.bytesMax !== undefined;
    this.#table = table;
    this.#revision = basis.revision;
    const which = options.isAlone === true && "newest" in basis && basis.newest ? "live" : "all";
    this.#cursor = table.cursor(request.interval, request.sortBy === "key" ? request.order : "ascending", which);
    this.#filtered = isFiltered(request);
    if ("refused" in basis) {
      this.#refused = basis;
      this.#pin = undefined;
      this.#phase = "done";
      this.#counting = false;
      this.#counted = false;
      return;
    }
    // Keep one extra record to detect whether there are more.
    const most = request.limit === 0 ? Number.POSITIVE_INFINITY : request.limit + 1;
    if (request.sortBy !== "key" && !request.countOnly) this.#sorted = new SortedRecords(table, request, most);
    this.#pin = basis.pin;
    this.#counting = !basis.newest && (!this.#page || options.isCounted === true);
    this.#packed = options.skip ?? 0;
    this.#counted = basis.newest || this.#counting;
    if (basis.newest) this.#count = table.count(request.interval);
    if (basis.newest && request.countOnly) this.#finish();
  }

  /** Processes up to `recordsMax` records. Returns true when the result is ready. */
  step(recordsMax: number): boolean {
    const request = this.#request;
    let budget = Math.max(1, recordsMax);
    if (this.#phase === "walk") budget = this.#walk(budget);
    if (this.#phase === "sort" && this.#sorted!.step(budget)) {
      this.#phase = "pack";
      this.#more = request.limit > 0 && this.#sorted!.length > request.limit;
    }
    if (this.#phase === "pack") this.#pack(budget);
    return this.#phase === "done";
  }

  result(): RangeAnswer | ReadRefused {
    assert(this.#phase === "done", "step() must finish the range read before result() is called");
    if (this.#refused !== undefined) return this.#refused;
    const returned = this.#returned;
    const more = this.#more;
    const revision = this.#revision;
    return { kvs: this.#writer.take(), returned, count: this.#counted ? this.#count : -1, more, revision };
  }

  cancel(): void {
    this.#finish();
  }

  #walk(budgetBefore: number): number {
    const request = this.#request;
    const table = this.#table;
    const revision = this.#revision;
    let budget = budgetBefore;
    while (budget > 0) {
      budget--;
      const newest = this.#cursor.next();
      if (newest === 0) {
        this.#endWalk();
        return budget;
      }
      const ref = table.asOf(newest, revision);
      if (ref === 0 || table.version(ref) === 0) continue;
      if (this.#counting) this.#count++;
      if (request.countOnly || (this.#more && this.#counting)) continue;
      if (this.#filtered && !this.#passes(ref)) continue;
      if (this.#sorted !== undefined) {
        budget -= this.#sorted.add(ref);
        continue;
      }
      if (request.limit > 0 && this.#returned >= request.limit) {
        this.#more = true;
      } else {
        budget -= this.#add(ref);
      }
      if (this.#refused !== undefined || (this.#more && !this.#counting)) {
        this.#finish();
        return budget;
      }
    }
    return budget;
  }

  #endWalk(): void {
    if (this.#sorted === undefined) this.#finish();
    else this.#phase = "sort";
  }

  #pack(budgetBefore: number): void {
    const sorted = this.#sorted!;
    const end = this.#more ? this.#request.limit : sorted.length;
    for (let budget = Math.max(1, budgetBefore); this.#packed < end; budget--) {
      if (budget <= 0) return;
      const more = this.#more;
      this.#more = false;
      budget -= this.#add(sorted.at(this.#packed++));
      if (this.#refused !== undefined || this.#more) break;
      this.#more = more;
    }
    this.#finish();
  }

  /**
   * Appends a record to the result and returns the cost of the copy, in records. If the result is
   * full, sets `#more` (for a page) or `#refused` instead.
   */
  #add(ref: RecordRef): number {
    if (this.#writer.length >= this.#bytesMax && this.#returned > 0) {
      if (this.#page) this.#more = true;
      else this.#refused = { refused: "tooLarge", revision: this.#revision };
      return 0;
    }
    const before = this.#writer.length;
    if (this.#inlineBytesMax !== undefined && isOmitted(this.#writer, this.#table, ref, this.#inlineBytesMax)) {
      writeResultKv(this.#writer, this.#table, ref, true);
      this.omitsValues = true;
    } else writeKv(this.#writer, this.#table, ref, this.#request.keysOnly);
    this.#returned++;
    return (this.#writer.length - before) >>> COPIED_BYTES_A_RECORD_LOG2;
  }

  #passes(ref: RecordRef): boolean {
    const request = this.#request;
    const table = this.#table;
    const modified = table.revision(ref);
    const created = table.createRevision(ref);
    return (
      modified >= (request.minModRevision ?? 0) &&
      modified <= (request.maxModRevision ?? Number.POSITIVE_INFINITY) &&
      created >= (request.minCreateRevision ?? 0) &&
      created <= (request.maxCreateRevision ?? Number.POSITIVE_INFINITY)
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
