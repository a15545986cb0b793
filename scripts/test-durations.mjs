// The recorded duration of the longest test in each slow file, by which a run with a deadline tells a hung file from a slow one.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { root } from "./prepare.mjs";

const FILE = path.join(root, ".ci/durations.json");
/** The tiers that .ci/run gives a deadline. */
const RECORDED_TIERS = ["simulation", "interop"];
/** Allows for a machine that is twice as slow, and for a run that takes half as long again on it. */
const HANG_FACTOR = 3;
/** Added to each measurement, because starting processes dominates a short test and varies most. */
const STARTUP_SECONDS = 5;

const readDurations = () => (existsSync(FILE) ? JSON.parse(readFileSync(FILE, "utf8")) : {});

/** Returns the seconds of silence after which a file counts as hung, or undefined if it has no recorded duration. */
export function hangSecondsOf({ source }) {
  const seconds = readDurations()[source];
  return seconds === undefined ? undefined : seconds * HANG_FACTOR;
}

/** Records the longest silence of a file that has passed, and forgets the files that no longer exist. */
export function recordDuration({ file, passed, failures, longestSilenceMs }) {
  if (!RECORDED_TIERS.includes(file.tier) || passed === 0 || failures.length > 0) return;
  const durations = Object.entries({ ...readDurations(), [file.source]: Math.ceil(longestSilenceMs / 1000) + STARTUP_SECONDS })
    .filter(([source]) => existsSync(path.join(root, source)))
    .toSorted(([a], [b]) => (a < b ? -1 : 1));
  writeFileSync(FILE, `${JSON.stringify(Object.fromEntries(durations), undefined, 2)}\n`);
}
