/** The table of `npm run bench:etcd`, and the turns in which its figures are measured. */
import { readFileSync } from "node:fs";
import type { Side } from "./etcd-peer.ts";

/** The figure of each round for each side that was measured. */
export type Rounds = Partial<Record<Side["name"], number[]>>;

/** A heading names a row of the table, and says what its figure must reach. */
export interface Heading {
  readonly name: string;
  /** The side by whose figure that of this build is divided. Without it, the figure is judged. */
  readonly against?: "etcd" | "before";
  readonly most?: number;
  readonly least?: number;
}

/** Every part of the benchmark gets this object. */
export interface Comparison {
  readonly sides: readonly Side[];
  readonly directory: string;
  readonly quick: boolean;
  /** Tells whether the row with this short name was asked for. */
  wants(row: string): boolean;
  report(heading: Heading, rounds: Rounds): void;
}

/** Measures each side in each round. Another side begins in each round. */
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
 * Returns a function that tells which share of the processors' time the host of a virtual machine
 * has given to others since its last call. Above a few percent, a waking of a thread takes milliseconds.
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
  "| | etcd | before | this | judged: before | judged: this (range) | goal | stolen |\n| --- | --- | --- | --- | --- | --- | --- | --- |";

/** Returns a row of a table in Markdown. A ratio is the median of the ratios of the rounds. */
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
