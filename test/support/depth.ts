/** How much work a randomized test does, as chosen by the `--depth` and `--seeds` options of `npm test`. */
import { test } from "node:test";

// oxlint-disable-next-line no-restricted-globals, node/no-process-env -- only tests import this file
const { D_ENGINE_TEST_DEPTH = "2", D_ENGINE_TEST_SEEDS } = process.env;

/** The multiplier that `--depth` sets. */
export const DEPTH: number = Number(D_ENGINE_TEST_DEPTH);

/** Depth 1 is the short form, which the merge check runs. */
export const IS_SHORT: boolean = DEPTH === 1;

/** Returns the cases that the short form leaves out, such as slow mutants, which check the tests and not the product. */
export const unlessShort = <T>(cases: readonly T[]): readonly T[] => (IS_SHORT ? [] : cases);

/** Declares a test that the short form leaves out. Another test in the merge check must cover its feature. */
export const slowTest = (IS_SHORT ? () => Promise.resolve() : test) as typeof test;

/** Returns all cases, or only the first in the short form. */
export const firstIfShort = <T>(cases: readonly T[]): readonly T[] => (IS_SHORT ? cases.slice(0, 1) : cases);

/** Returns all cases, or every fourth in the short form, for a suite that the merge check runs whole in another setup. */
export const sampleIfShort = <T>(cases: readonly T[]): readonly T[] => cases.filter((_, at) => !IS_SHORT || at % 4 === 0);

const [FIRST_SEED, LAST_SEED = FIRST_SEED] = D_ENGINE_TEST_SEEDS?.split("-").map(Number) ?? [];

const range = (first: number, count: number): number[] => Array.from({ length: count }, (_, at) => first + at);

/** Scales a number of runs, steps or seconds by the depth. */
export const scaled = (amount: number): number => amount * DEPTH;

/** Returns the seed of a test that has only one, or that derives the others from it. */
export const firstSeed = (fallback = 1): number => FIRST_SEED ?? fallback;

/** Returns the options of fast-check for a property that runs `atDepthOne` times at depth 1. */
export function propertyRuns(atDepthOne: number): { readonly numRuns: number; readonly seed?: number } {
  return { numRuns: scaled(atDepthOne), ...(FIRST_SEED === undefined ? {} : { seed: FIRST_SEED }) };
}

/**
 * Returns the seeds to run: those of `--seeds`, or else `DEPTH` times as many as at depth 1.
 * `atDepthOne` is either their number, or seeds that were chosen for the faults that they produce.
 */
export function seeds(atDepthOne: number | readonly number[]): readonly number[] {
  if (FIRST_SEED !== undefined) return range(FIRST_SEED, LAST_SEED! - FIRST_SEED + 1);
  if (typeof atDepthOne === "number") return range(1, scaled(atDepthOne));
  const count = scaled(atDepthOne.length);
  return [...new Set([...atDepthOne, ...range(1, count)])].slice(0, count);
}
