import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { test } from "node:test";
import { readText, repoPath } from "../support/paths.ts";
import type { FileResult } from "../../scripts/test-file.ts";
import { TEST_FILES } from "./batches.ts";
import { describeStatus, renderPage } from "./page.ts";
import { findSources, identifyCode } from "./part-sources.ts";
import { PARTS } from "./parts.ts";
import { addRow, addRun, compareRuns, pendingSpans, type Results, type Row, type Run } from "./results.ts";
import { renderSoakCharts } from "./soak-charts.ts";
import { isReusable, summarizeTier } from "./tier-batch.ts";
import { TRACK_RECORD } from "./track-record.ts";

const PART = { size: 10, units: "seeds", batchSize: 4, retries: false };
const row = (from: number, count: number, fields: Partial<Row> = {}): Row => ({
  from,
  count,
  commit: "a",
  date: "",
  environment: "",
  seconds: 1,
  counts: { passed: count },
  faults: {},
  failures: [],
  skipped: [],
  ...fields,
});

const run = (rows: readonly Row[], fields: Partial<Run> = {}): Run => ({
  profile: "full",
  version: "1",
  code: "now",
  isOlder: false,
  size: PART.size,
  units: PART.units,
  firstSeed: 100,
  rows,
  ...fields,
});
const pageOf = (parts: Results["parts"]): string => renderPage({ version: "2", commit: "head", parts });

const TREE = new Map([
  ["package-lock.json", ""],
  ["src/raft.ts", 'import { log } from "./log.ts";\nimport type { Command } from "./cli.ts";'],
  ["src/log.ts", ""],
  ["src/log.test.ts", ""],
  ["src/cli.ts", ""],
  ["test/simulated.test.ts", 'import { raft } from "../src/raft.ts";\nreadText(`test/models/${name}`);'],
  ["test/models/pair.pml", ""],
  ["test/real.test.ts", 'start(new URL("replica.ts", import.meta.url));'],
  ["test/replica.ts", 'import { Engine } from "d-engine";'],
  ["bench/main.ts", ""],
]);

test("every regression test in the track record exists", () => {
  assert.deepEqual(
    TRACK_RECORD.filter((bug) => !readText(bug.file).includes(bug.test)),
    [],
  );
});

test("the version of each third-party suite can be determined", () => {
  for (const version of PARTS.full.flatMap((part) => part.versions?.() ?? [])) assert.match(version, / \d+\.\d+/);
});

test("the soak's page and charts show its samples", () => {
  const p99Ms = { job: 1, lock: 2, limit: 3, broadcast: 4 };
  const samples = [100, 100, 200, 300].map((mib, at) => ({ minute: at + 1, memory: [mib], disk: [5], p99Ms, kills: at % 2 }));
  const page = pageOf({
    soak: [
      run([row(0, 1, { samples: samples.slice(2) })], { profile: "short" }),
      run([row(0, 1, { samples })], { isOlder: true }),
    ],
  });
  assert.match(page, /older\*\* run of 4 minutes[^]*charts\/soak-memory\.svg[^]*median memory of replica 1 \| 1\.50 /);
  const { memory, latency } = renderSoakCharts(samples);
  assert.match(memory, /^<svg [^]*aria-label="line"[^]*<path d="M[\d.,]+(L[\d.,]+){3}"/);
  assert.equal(latency.match(/<circle/g)?.length, 8);
});

test("a resumed campaign runs exactly the missing units", () => {
  assert.deepEqual(pendingSpans([row(2, 3)], PART), [
    { from: 0, count: 2 },
    { from: 5, count: 4 },
    { from: 9, count: 1 },
  ]);
  assert.equal(describeStatus(run([row(2, 3)])), "**Incomplete**: 3 of 10 seeds");
  assert.equal(describeStatus(run([])), "**Not run**");
});

test("batches merge in any order, but not across commits or machines", () => {
  const others = [row(6, 2, { commit: "b" }), row(8, 2, { commit: "b", environment: "other" })];
  assert.deepEqual([row(4, 2), ...others, row(0, 2), row(2, 2)].reduce(addRow, []), [row(0, 6, { seconds: 3 }), ...others]);
});

test("a skipped batch does not count, and runs again", () => {
  const rows = [row(0, 9), row(9, 1, { skipped: ["no peer"] })].reduce(addRow, []);
  assert.equal(describeStatus(run(rows)), "**Incomplete**: 9 of 10 seeds; **tests skipped: 1**");
  assert.deepEqual(pendingSpans(rows, PART), [{ from: 9, count: 1 }]);
  assert.equal(describeStatus(run(addRow(rows, row(9, 1)))), "Complete: 10 of 10 seeds");
});

test("a failure is retried only on request, and stays on the page afterwards", () => {
  const failed = [row(0, 6), row(6, 4, { failures: ["a write was lost"] })].reduce(addRow, []);
  assert.match(describeStatus(run(failed)), /failures: 1/);
  assert.deepEqual(pendingSpans(failed, PART), []);
  assert.deepEqual(pendingSpans(failed, { ...PART, retries: true }), [{ from: 6, count: 4 }]);
  const rows = addRow(failed, row(6, 4));
  assert.deepEqual(pendingSpans(rows, { ...PART, retries: true }), []);
  const page = pageOf({ simulator: [run(rows)] });
  assert.match(page, /failures before a retry: 1\*\* \| passed: 10 \|[^]*a write was lost.*\n.*--from 106 --seeds 4/);
});

test("a tier counts each skipped test by its reason, and reuses only a file whose tests all ran and passed", () => {
  const clean: FileResult = {
    file: TEST_FILES[0]!,
    passed: 2,
    skipped: [],
    failures: [],
    isOutOfTime: false,
    hasCrashed: false,
    seconds: 1,
  };
  const skipping = { ...clean, skipped: ["no IPv6", "no IPv6"] };
  const failing = { ...clean, failures: [{ what: "a.test.ts: a put", error: "lost\n  at put", rerun: "" }] };
  const interrupted = { ...clean, isOutOfTime: true };
  assert.deepEqual([clean, skipping, failing, interrupted].filter(isReusable), [clean]);
  assert.deepEqual(summarizeTier("chaos", [clean, skipping, failing]), {
    counts: { "chaos, passed": 6, "chaos, skipped (no IPv6)": 2 },
    faults: {},
    failures: ["a.test.ts: a put: lost"],
    skipped: [],
  });
  assert.equal(summarizeTier("chaos", [clean, interrupted]), undefined);
  assert.deepEqual(summarizeTier("chaos", [failing, interrupted])?.skipped, ["the rest of the batch"]);
});

test("a part depends on what its tests import, start and read, and on all shipped code if they use the package", () => {
  const simulated = ["package-lock.json", "src/log.ts", "src/raft.ts", "test/models/pair.pml", "test/simulated.test.ts"];
  assert.deepEqual(findSources(["test/simulated.test.ts"], TREE), simulated);
  const real = ["package-lock.json", "src/cli.ts", "src/log.ts", "src/raft.ts", "test/real.test.ts", "test/replica.ts"];
  assert.deepEqual(findSources(["test/real.test.ts"], TREE), real);
});

test("only a change of a part's sources or of its command makes its results older", () => {
  const roots = ["test/simulated.test.ts"];
  const runs = [run([row(0, 10)], { code: identifyCode(roots, "command", TREE) })];
  const isOlderAfter = (file: string, command = "command"): boolean => {
    const code = identifyCode(roots, command, new Map(TREE).set(file, `${TREE.get(file)} `));
    return compareRuns(runs, { short: "other", full: code })[0]!.isOlder;
  };
  for (const file of ["src/log.ts", "package-lock.json", "test/models/new.pml"]) assert.ok(isOlderAfter(file), file);
  for (const file of ["src/cli.ts", "src/log.test.ts", "test/real.test.ts", "bench/main.ts"])
    assert.ok(!isOlderAfter(file), file);
  assert.ok(isOlderAfter("bench/main.ts", "a longer command"));
});

test("an older run stays until a run of at least its profile is complete", () => {
  const short = run([row(0, 10)], { profile: "short", code: "yesterday", isOlder: true });
  const full = run([row(0, 10)], { code: "last release", isOlder: true });
  const begun = addRun([short, full], run([row(0, 4)], { profile: "short" }));
  assert.deepEqual(begun.slice(1), [short, full]);
  const complete = run([row(0, 10)], { profile: "short" });
  assert.deepEqual(addRun(begun, complete), [complete, full]);
  assert.deepEqual(addRun([complete, full], run([row(0, 10)])), [run([row(0, 10)]), complete]);
});

test("the page gives the commit and the size of each result, and counts no older one", () => {
  const older = run([row(0, 3_000, { commit: "old" })], { size: 3_000, isOlder: true });
  const page = pageOf({ simulator: [run([row(0, 10)], { profile: "short", version: "2" }), older], mutants: [older] });
  assert.match(page, /seeds\) \| `a`\. Complete: 10 of 10 seeds \| passed: 10 \| 1, `old`\. Complete: 3,000 of 3,000 seeds \|/);
  assert.match(page, /mutants\) \| \*\*Not run\*\* \| {2}\| 1, `old`/);
  assert.match(page, /\*\*Older:\*\* 1, commit `old`.*passed: 3,000/);
});

test("the totals do not count a short run beside the full one that repeats it", () => {
  const page = pageOf({ simulator: [run([row(0, 2)], { profile: "short", size: 2 }), run([row(0, 10)])] });
  assert.match(page, /Complete: 2 of 2 seeds<br>.*Complete: 10 of 10 seeds \| passed: 10 \|/);
});

test("every part names files that exist, and each word of its command selects one test file", () => {
  for (const { name, roots, size, command } of PARTS.full) {
    if (size > 0) assert.ok(roots.length > 0 && roots.every((root) => existsSync(repoPath(root))), name);
    const words = /--tier \w+ ([^|]*)/.exec(command({ from: 0, count: size, seed: 0 }))?.[1]!.match(/\S+\.\S+/g) ?? [];
    for (const word of words) assert.equal(TEST_FILES.filter(({ source }) => source.includes(word)).length, 1, word);
  }
});

test("by its estimates, the short profile leaves a fifth of two hours on two cores", () => {
  const seconds = PARTS.short.reduce((sum, { shortSeconds, runsAlone }) => sum + shortSeconds / (runsAlone === true ? 1 : 2), 0);
  assert.ok(seconds <= 0.8 * 7_200, `${seconds} s`);
});
