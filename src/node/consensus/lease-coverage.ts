/** Computes with the sets of entries that no read lease can miss (read-leases.ts). */
import type { Coverage } from "../context/replicated-state.ts";
import { COVERAGE_EXCEPTIONS_MAX } from "../frames/read-lease-frames.ts";

export const NO_COVERAGE: Coverage = { index: 0, except: [] };

export function coversAll({ index, except }: Coverage, through: number): boolean {
  return index >= through && except.every((exception) => exception > through);
}

/** Returns what all cover, up to `through`. Its exceptions are sorted, and fit a frame. */
export function intersectCoverage(through: number, all: readonly Coverage[]): Coverage {
  let index = through;
  for (const coverage of all) index = Math.min(index, coverage.index);
  if (all.every(({ except }) => except.length === 0)) return { index, except: NO_COVERAGE.except };
  const sorted = [...new Set(all.flatMap(({ except }) => except))].filter((each) => each <= index).sort((a, b) => a - b);
  if (sorted.length <= COVERAGE_EXCEPTIONS_MAX) return { index, except: sorted };
  return { index: sorted[COVERAGE_EXCEPTIONS_MAX]! - 1, except: sorted.slice(0, COVERAGE_EXCEPTIONS_MAX) };
}

/** Returns whether `next` is worth sending, or keeping, after `known`. */
export function exceedsCoverage(next: Coverage, known: Coverage): boolean {
  return next.index > known.index || (next.index === known.index && next.except.length < known.except.length);
}
