/**
 * The wall-clock timestamps of revisions.
 *
 * A time mark in the log sets the offset between the lease clock and the wall clock. A revision's
 * timestamp is its entry's lease clock reading plus that offset, or the previous timestamp if that is
 * later. Consecutive revisions with the same timestamp form a run, so the cost is at most one run per
 * millisecond, however many writes there are.
 */
import { isCount } from "../../count.ts";
import { WALL_MS_MAX } from "../../limits.ts";
import { isListOf, parsedFields } from "../../ascii-json.ts";

/** Number of distinct timestamps in a page, the unit in which they are encoded and discarded. Replicated. */
export const TIME_PAGE_RUNS = 1_024;
/**
 * Maximum number of timestamp pages, of 4 to 10 KiB each. They cover an engine's default history of
 * 1,000,000 revisions. Beyond that, the oldest revisions may lose their timestamps. Replicated.
 */
export const TIME_PAGES_MAX = 1_024;
/**
 * Timestamps that are further than this ahead of the cluster's clock are dropped after a compaction, instead
 * of being waited out. It exceeds any time zone error. Replicated.
 */
export const TIMESTAMP_AHEAD_MS_MAX = 86_400_000;

/** The timestamp of `revision` and of those after it, up to the next run. */
interface Run {
  readonly revision: number;
  readonly timeMs: number;
}

/** Consecutive runs, identified by the first. */
interface Page extends Run {
  /** The snapshot record of a full page, which is also its most compact form. Undefined for the last page. */
  text: string | undefined;
}

export class RevisionTimes {
  /** Wall clock minus lease clock. Undefined until the first time mark. */
  offsetMs: number | undefined = undefined;
  /** The revision that was current when timestamps began. Its run records that moment, not when it was written. */
  #untimedRevision = 0;
  #pages: Page[] = [];
  /** The last page: for each run, its revision and its time, each relative to the previous run in the page. */
  #deltas: number[] = [];
  #lastRevision = 0;
  #lastTimeMs = 0;
  /** The full page that was read last. Lookups tend to be sequential. */
  #decoded: { readonly page: Page; readonly deltas: readonly number[] } | undefined = undefined;

  /** Applies a time mark. `revision` is the current one. */
  mark(wallMs: number, clockMs: number, revision: number): void {
    this.offsetMs = wallMs - Math.floor(clockMs);
    if (this.#pages.length === 0) this.#restart(revision, wallMs);
  }

  /** Returns the timestamp that an entry with this lease clock reading gives to its revisions. `markMs` is its time mark. */
  timeAt(clockMs: number, markMs?: number): number | undefined {
    const wallMs = markMs ?? (this.offsetMs === undefined ? undefined : Math.floor(clockMs) + this.offsetMs);
    return wallMs === undefined ? undefined : Math.max(this.#lastTimeMs, wallMs);
  }

  /** Timestamps this revision and those after it. Revisions must ascend. */
  record(revision: number, clockMs: number): void {
    const timeMs = this.timeAt(clockMs);
    if (timeMs !== undefined && timeMs > this.#lastTimeMs) this.#append(revision, timeMs);
  }

  /** Discards the timestamps of compacted revisions. Called after every entry. */
  compact(readableFrom: number, revision: number, clockMs: number): void {
    if (this.offsetMs === undefined) return;
    const pages = this.#pages;
    while (pages.length > 1 && pages[1]!.revision <= readableFrom) pages.shift();
    if (this.#lastRevision > readableFrom) return;
    // All readable revisions share one timestamp. If it came from a clock that has since been corrected by a
    // lot, dropping it loses nothing, whereas keeping it would freeze timestamps until that time arrives.
    const wallMs = Math.floor(clockMs) + this.offsetMs;
    if (this.#lastTimeMs - wallMs > TIMESTAMP_AHEAD_MS_MAX) this.#restart(revision, wallMs);
  }

  /** Returns the timestamp of an existing revision, or undefined if it has none. */
  timeOf(revision: number): number | undefined {
    return revision > this.#untimedRevision ? this.#search("revision", revision)?.timeMs : undefined;
  }

  /** Returns the last revision at or before this time, or undefined if timestamps begin later. */
  revisionAt(timeMs: number, currentRevision: number): number | undefined {
    const found = this.#search("timeMs", timeMs);
    return found === undefined ? undefined : (found.nextRevision ?? currentRevision + 1) - 1;
  }

  /** The earliest time that revisionAt() can resolve. */
  get firstTimeMs(): number | undefined {
    return this.#pages[0]?.timeMs;
  }

  /** Returns the snapshot records, as JSON. There are none before the first time mark. */
  copy(): readonly string[] {
    if (this.offsetMs === undefined) return [];
    const head = JSON.stringify({ timeOffset: this.offsetMs, untimed: this.#untimedRevision });
    return [head, ...this.#pages.map(({ text }) => text ?? encodePage(this.#deltas))];
  }

  /** Restores one parsed record from copy(). Returns false if it is invalid. */
  restore(parsed: unknown): boolean {
    const { timeOffset, untimed, times } = parsedFields(parsed);
    if (this.offsetMs === undefined) {
      if (!Number.isSafeInteger(timeOffset) || !isCount(untimed)) return false;
      this.offsetMs = timeOffset as number;
      this.#untimedRevision = untimed;
      return true;
    }
    if (!isListOf(times, 2 * TIME_PAGE_RUNS, isCount) || times.length % 2 !== 0) return false;
    let revision = 0;
    let timeMs = 0;
    for (let at = 0; at < times.length; at += 2) {
      revision += times[at]!;
      timeMs += times[at + 1]!;
      if (revision <= this.#lastRevision || (timeMs <= this.#lastTimeMs && this.#pages.length > 0)) return false;
      this.#append(revision, timeMs);
    }
    return true;
  }

  /** Returns whether the restored records fit a state at this revision and lease clock reading. */
  isConsistent(revision: number, clockMs: number): boolean {
    if (this.offsetMs === undefined) return true;
    const isInRange = clockMs + this.offsetMs >= 0 && this.timeAt(clockMs)! <= 2 * WALL_MS_MAX;
    return isInRange && this.#pages.length > 0 && this.#lastRevision <= revision;
  }

  #restart(revision: number, timeMs: number): void {
    this.#pages = [];
    this.#untimedRevision = revision;
    this.#append(revision, timeMs);
  }

  #append(revision: number, timeMs: number): void {
    const pages = this.#pages;
    if (pages.length > 0 && this.#deltas.length < 2 * TIME_PAGE_RUNS) {
      this.#deltas.push(revision - this.#lastRevision, timeMs - this.#lastTimeMs);
    } else {
      if (pages.length > 0) pages.at(-1)!.text = encodePage(this.#deltas);
      if (pages.push({ revision, timeMs, text: undefined }) > TIME_PAGES_MAX) pages.shift();
      this.#deltas = [revision, timeMs];
    }
    this.#lastRevision = revision;
    this.#lastTimeMs = timeMs;
  }

  /** Finds the last run whose field is at most `value`, and the revision at which the next run starts. */
  #search(field: keyof Run, value: number): { readonly timeMs: number; readonly nextRevision: number | undefined } | undefined {
    const position = this.#pages.findLastIndex((page) => page[field] <= value);
    if (position < 0) return undefined;
    const deltas = this.#deltasOf(this.#pages[position]!);
    let revision = 0;
    let timeMs = 0;
    for (let at = 0; at < deltas.length; at += 2) {
      revision += deltas[at]!;
      const nextTimeMs = timeMs + deltas[at + 1]!;
      if ((field === "revision" ? revision : nextTimeMs) > value) return { timeMs, nextRevision: revision };
      timeMs = nextTimeMs;
    }
    return { timeMs, nextRevision: this.#pages[position + 1]?.revision };
  }

  #deltasOf(page: Page): readonly number[] {
    if (page.text === undefined) return this.#deltas;
    if (this.#decoded?.page !== page) this.#decoded = { page, deltas: (JSON.parse(page.text) as { times: number[] }).times };
    return this.#decoded.deltas;
  }
}

function encodePage(times: readonly number[]): string {
  return JSON.stringify({ times });
}
