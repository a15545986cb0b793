/**
 * Runs every file of a tier. That takes up to an hour, so the files that pass are cached, and an interruption, a retry or
 * the fix of one test repeats only the others.
 */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { FileResult } from "../../scripts/test-file.ts";
import { runFiles } from "../../scripts/test.ts";
import { installPeers, TIERS, type Tier } from "../../scripts/tiers.ts";
import { repoPath } from "../support/paths.ts";
import { summarize, TEST_FILES, type BatchOptions } from "./batches.ts";
import { identifyCode, readSourceTree } from "./part-sources.ts";
import { sumCounts, type Outcome } from "./results.ts";

/** Has one result per file, named after a hash of all that the file runs. */
const CACHE = repoPath("node_modules/.cache/d-engine-passed-files");

export const forgetPassedFiles = (): void => rmSync(CACHE, { recursive: true, force: true });

/** A skipped test may have lacked a peer that has since been installed, so its file runs again. */
export const isReusable = ({ failures, skipped, isOutOfTime }: FileResult): boolean =>
  failures.length + skipped.length === 0 && !isOutOfTime;

/** A skipped test needs something that the machine lacks. It is counted with its reason, and the tier is still complete. */
export function summarizeTier(tier: string, results: readonly FileResult[]): Outcome | undefined {
  const failures = results.flatMap((result) => result.failures).map(({ what, error }) => summarize(`${what}: ${error}`));
  const isOutOfTime = results.some((result) => result.isOutOfTime);
  if (isOutOfTime && failures.length === 0) return undefined;
  const counts = results.flatMap(({ passed, skipped }) => [
    { [`${tier}, passed`]: passed },
    ...skipped.map((reason) => ({ [`${tier}, skipped (${summarize(reason)})`]: 1 })),
  ]);
  return { counts: sumCounts(counts), faults: {}, failures, skipped: isOutOfTime ? ["the rest of the batch"] : [] };
}

export async function runTier(tier: Tier, { deadlineMs }: BatchOptions): Promise<Outcome | undefined> {
  const { peers } = TIERS[tier];
  // A peer that cannot be installed shows up as skipped tests.
  if (peers !== undefined) installPeers(peers);
  const tree = readSourceTree();
  const files = TEST_FILES.filter((file) => file.tier === tier);
  // The quick tier runs its files in groups, and is too short to need a cache.
  const cached = new Map(
    (tier === "quick" ? [] : files).map((file) => {
      const code = identifyCode([file.source, "scripts/install-peers.sh"], `${process.version} ${file.source}`, tree);
      return [file, path.join(CACHE, `${code}.json`)];
    }),
  );
  const reused = [...cached].filter(([, entry]) => existsSync(entry));
  const pending = files.filter((file) => !reused.some(([each]) => each === file));
  const earlier = reused.map(([, entry]) => JSON.parse(readFileSync(entry, "utf8")) as FileResult);

  mkdirSync(CACHE, { recursive: true });
  const onResult = (result: FileResult): void => {
    const entry = cached.get(result.file);
    if (entry !== undefined && isReusable(result)) writeFileSync(entry, JSON.stringify(result));
  };
  return summarizeTier(tier, [...earlier, ...(await runFiles(pending, { deadlineMs, onResult }))]);
}
