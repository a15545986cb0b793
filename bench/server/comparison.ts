/** The results table of `npm run bench:etcd`, and the interleaving of its measurements. */
import { readFileSync } from "node:fs";
import type { Side } from "./etcd-peer.ts";

/** Per-round results for each side that was measured. */
export type Rounds = Partial<Record<Side["name"], number[]>>;

/** The name of a table row and its performance goal. */
export interface Heading {
  readonly name: string;
  /**
   * The baseline by which this build's result is divided. If absent, the goal applies to the
   * absolute result.
   */
  readonly against?: "etcd" | "before";
  readonly most?: number;
  readonly least?: number;
}

/** Context passed to every part of the benchmark. */
export interface Comparison {
  readonly sides: readonly Side[];
  readonly directory: string;
  readonly quick: boolean;
  /** Returns whether the row with this short name was requested. */
  wants(row: string): boolean;
  report(heading: Heading, rounds: Rounds): void;
}

/** Measures every side in each round, rotating which side goes first. */
export async function inTurns<Each extends { readonly side: Side }>(
  all: readonly Each[],
  count: number,
  measure: (each: Each) => Promise<number>,
): Promise<Rounds> {
  const rounds: Rounds = {};
  for (let round = 0; round < count; round += 1) {
    for (let turn = 0; turn < all.length; turn += 1) {
      const each = all[(round + turn) % all.length]!;
      const figure = await measure(each);
      (rounds[each.side.name] ??= []).push(figure);
    }
  }
  return rounds;
}

export const median = (values: readonly number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1] ?? Number.NaN;

export function figure(value: number): string {
  if (Number.isNaN(value)) return "";
  return value >= 100 ? Math.round(value).toLocaleString("en-US") : value.toPrecision(3);
}

/**
 * Returns a function that reports the fraction of CPU time stolen by the hypervisor since its last
 * call. Above a few percent, a thread wakeup takes milliseconds.
 */
export function stolenShare(): () => number {
  const read = (): readonly number[] => readFileSync("/proc/stat", "latin1").split(/\s+/, 9).slice(1).map(Number);
  let before = read();
  return () => {
    const now = read();
    const passed = now.map((ticks, at) => ticks - before[at]!);
    before = now;
    return passed[7]! / passed.reduce((sum, ticks) => sum + ticks, 1);
  };
}

export const TABLE_HEAD =
  "| | etcd | before | this | score: before | score: this (range) | goal | CPU steal |\n| --- | --- | --- | --- | --- | --- | --- | --- |";

/** Formats a Markdown table row. A ratio is the median of the per-round ratios. */
export function rowOf({ name, against, most, least }: Heading, rounds: Rounds, stolen: number): string {
  const judged = (side: Side["name"]): readonly number[] =>
    (rounds[side] ?? []).map((value, round) =>
      against === undefined ? value : value / (rounds[against]?.[round] ?? Number.NaN),
    );
  const ours = median(judged("this"));
  const isReached = ours <= (most ?? Number.POSITIVE_INFINITY) && ours >= (least ?? 0);
  const bound = most ?? least;
  const goal = `${most === undefined ? "at least" : "at most"} ${bound}${against === undefined ? "" : ` of ${against}`}`;
  const verdict = Number.isNaN(ours) ? "needs --against" : isReached ? "reached" : "missed";
  const cells = [
    name,
    ...(["etcd", "before", "this"] as const).map((side) => figure(median(rounds[side] ?? []))),
    figure(median(judged("before"))),
    Number.isNaN(ours)
      ? ""
      : `${figure(ours)} (${figure(Math.min(...judged("this")))} to ${figure(Math.max(...judged("this")))})`,
    bound === undefined ? "" : `${goal}, ${verdict}`,
    `${Math.round(stolen * 100)} %`,
  ];
  return `| ${cells.join(" | ")} |`;
}
