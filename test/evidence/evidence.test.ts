import assert from "node:assert/strict";
import { test } from "node:test";
import { readText } from "../support/paths.ts";
import { describeStatus, renderPage } from "./page.ts";
import { PARTS } from "./parts.ts";
import { addRow, pendingSpans, type Results, type Row } from "./results.ts";
import { renderSoakCharts } from "./soak-charts.ts";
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

test("the page shows exactly the recorded results", () => {
  const expected = renderPage(JSON.parse(readText("docs/evidence.json")) as Results);
  assert.ok(readText("docs/evidence.md") === expected, "docs/evidence.md is out of date: run npm run evidence -- --minutes 0");
});

test("every regression test in the track record exists", () => {
  assert.deepEqual(
    TRACK_RECORD.filter((bug) => !readText(bug.file).includes(bug.test)),
    [],
  );
});

test("the version of each third-party suite can be determined", () => {
  for (const version of PARTS.flatMap((part) => part.versions?.() ?? [])) assert.match(version, / \d+\.\d+/);
});

test("the soak's page and charts show its samples", () => {
  const p99Ms = { job: 1, lock: 2, limit: 3, broadcast: 4 };
  const samples = [100, 100, 200, 300].map((mib, at) => ({ minute: at + 1, memory: [mib], disk: [5], p99Ms, kills: at % 2 }));
  const page = renderPage({ version: "1", source: "a", parts: { soak: { firstSeed: 1, rows: [row(0, 1, { samples })] } } });
  assert.match(page, /charts\/soak-memory\.svg[^]*median memory of replica 1 \| 1\.50 /);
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
  assert.equal(describeStatus(PART, [row(2, 3)]), "**Incomplete**: 3 of 10 seeds");
  assert.equal(describeStatus(PART, []), "**Not run**");
});

test("batches merge in any order, but not across commits or machines", () => {
  const others = [row(6, 2, { commit: "b" }), row(8, 2, { commit: "b", environment: "other" })];
  assert.deepEqual([row(4, 2), ...others, row(0, 2), row(2, 2)].reduce(addRow, []), [row(0, 6, { seconds: 3 }), ...others]);
});

test("a skipped batch does not count, and runs again", () => {
  const rows = [row(0, 9), row(9, 1, { skipped: ["no peer"] })].reduce(addRow, []);
  assert.equal(describeStatus(PART, rows), "**Incomplete**: 9 of 10 seeds; **tests skipped: 1**");
  assert.deepEqual(pendingSpans(rows, PART), [{ from: 9, count: 1 }]);
  assert.equal(describeStatus(PART, addRow(rows, row(9, 1))), "Complete: 10 of 10 seeds");
});

test("a failure is retried only on request, and stays on the page afterwards", () => {
  const failed = [row(0, 6), row(6, 4, { failures: ["a write was lost"] })].reduce(addRow, []);
  assert.match(describeStatus(PART, failed), /failures: 1/);
  assert.deepEqual(pendingSpans(failed, PART), []);
  assert.deepEqual(pendingSpans(failed, { ...PART, retries: true }), [{ from: 6, count: 4 }]);
  const rows = addRow(failed, row(6, 4));
  assert.deepEqual(pendingSpans(rows, { ...PART, retries: true }), []);
  const page = renderPage({ version: "1", source: "a", parts: { simulator: { firstSeed: 100, rows } } });
  assert.match(page, /failures before a retry: 1\*\* \| passed: 10 \|[^]*a write was lost.*\n.*--from 106 --seeds 4/);
});
