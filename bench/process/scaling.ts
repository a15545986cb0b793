/** Measures what the features cost an application as they grow: memory, and stalls of its event loop. */
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";
import type { BenchContext } from "../context.ts";
import { createCheckoutHome } from "../harness/compare-builds.ts";
import { HOME } from "../harness/engine.ts";
import { median, round, summarize, table } from "../report.ts";

type Figures = Readonly<Record<string, number>>;

interface Subject {
  /** Its name in scaling-member.ts. */
  readonly name: string;
  readonly title: string;
  readonly maxima: Figures;
}

const STALLS = { "longest stall of the start, ms": 100, "longest stall of the close, ms": 100 };
const OPENING = { "longest stall of opening, ms": 50 };
/** A cost counts as flat if a hundred times the size multiplies it by no more than this. */
const FLAT = 1.5;

const SECTIONS: Readonly<Record<string, readonly Subject[]>> = {
  held: [
    { name: "schedule", title: "10,000 schedules", maxima: { ...STALLS, "resident memory, MiB": 200 } },
    { name: "whileLeader", title: "10,000 of whileLeader()", maxima: { ...STALLS, "heap of each, bytes": 12_000 } },
    { name: "singleton", title: "10,000 singletons", maxima: { ...STALLS, "heap of each, bytes": 10_000 } },
    { name: "registration", title: "10,000 registrations", maxima: { ...STALLS, "heap of each, bytes": 5_500 } },
    { name: "item", title: "10,000 distributed items", maxima: { ...STALLS, "heap of each, bytes": 4_500 } },
  ],
  largeviews: [
    {
      name: "view",
      title: "a view of 100,000 keys",
      maxima: { ...OPENING, "a change and a range, relative to 1,000 keys": FLAT },
    },
    { name: "typedView", title: "a view of 100,000 documents", maxima: OPENING },
  ],
  distribution: [
    { name: "distribution", title: "a distribution of 9,900 items", maxima: { "adding an item, relative to 100 items": FLAT } },
  ],
};

/** Returns the benchmarks, keyed by name. With other checkouts, the builds are interleaved. */
export function scalingCosts(context: BenchContext, checkouts: readonly string[]): Readonly<Record<string, () => Promise<void>>> {
  const measureAll = async (subjects: readonly Subject[]): Promise<void> => {
    for (const subject of subjects) measure(context, checkouts, subject);
  };
  return Object.fromEntries(Object.entries(SECTIONS).map(([name, subjects]) => [name, () => measureAll(subjects)]));
}

function measure(context: BenchContext, checkouts: readonly string[], { name, title, maxima }: Subject): void {
  const { directoryPrefix, quick, print, goals } = context;
  const homes = [HOME, ...checkouts.map((checkout) => createCheckoutHome(checkout, directoryPrefix))];
  const rounds = Array.from({ length: quick ? 1 : 3 }, () => homes.map((home) => runMember(home, name, directoryPrefix)));
  const valuesOf = (figure: string, build: number): number[] => rounds.map((results) => results[build]![figure]!);
  const rows = Object.keys(rounds[0]![0]!).map((figure) => [
    figure,
    ...homes.map((_, build) => round(median(valuesOf(figure, build)))),
  ]);
  print(`\n${table([`${title} (median of ${rounds.length})`, "this build", ...checkouts], rows)}`);
  for (const [figure, required] of Object.entries(maxima))
    goals.push(summarize(`${title}: ${figure}`, valuesOf(figure, 0), { unit: "", required, comparison: "atMost" }));
}

function runMember(home: string, name: string, directoryPrefix: string): Figures {
  const program = fileURLToPath(new URL("process/scaling-member.ts", home));
  const directory = mkdtempSync(directoryPrefix);
  try {
    return JSON.parse(execFileSync(process.execPath, ["--expose-gc", program, name, directory], { encoding: "utf8" })) as Figures;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
