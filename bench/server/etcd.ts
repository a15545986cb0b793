/**
 * Benchmarks this build against a real etcd and, optionally, an earlier build:
 *
 *   npm run bench -- etcd [--quick] [--against DIRECTORY] [--only ROW[,ROW]] [--json FILE]
 *
 * All servers start with the same flags and sync to disk before acknowledging a write. Their
 * measurements are interleaved. The result is a Markdown table, printed row by row.
 */
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import { measureFsyncMs } from "../../src/cli/serve/fsync-latency.ts";
import {
  median,
  formatResultRow,
  createStealTimeMeter,
  TABLE_HEADER,
  type Comparison,
  type RowHeading,
  type Rounds,
} from "./comparison.ts";
import { canRun, findEtcd, createBuildSide, getSideVersion, type Side } from "./bench-cluster.ts";
import { measureFootprint, warmCache } from "./footprint.ts";
import { measureLoads } from "./loads.ts";
import { measureMigration, measureSnapshotCpu, SNAPSHOT_TOOLS } from "./migration.ts";
import { measureCliGet, measureWatchOpening } from "./small-calls.ts";
import { ROOT, repoPath } from "../../test/support/paths.ts";

/** Row names for --only. `more` covers additional workloads, which --quick skips. */
const ROWS =
  "put1 put3 embedded paced start restart new memory kubernetes puts gets watchers open cli snapshotcpu snapshot more".split(" ");

const { values: flags } = parseArgs({
  options: {
    quick: { type: "boolean", default: false },
    json: { type: "string" },
    only: { type: "string" },
    against: { type: "string" },
  },
});
const { quick, against } = flags;
const selectedRows = flags.only?.split(",") ?? ROWS.filter((row) => !quick || row !== "more");
const print = (line: string): void => void process.stdout.write(`${line}\n`);

/** The embedded rows consume the package as an application would, so they have a program of their own. */
function measureEmbedded({ directory, report }: Comparison): void {
  const args = [repoPath("bench/server/sequential-writes.ts"), JSON.stringify({ directory, quick, against })];
  const output = execFileSync(process.execPath, args, { encoding: "utf8", stdio: ["ignore", "pipe", "inherit"] });
  for (const { heading, rounds } of JSON.parse(output) as readonly { heading: RowHeading; rounds: Rounds }[])
    report(heading, rounds);
}

async function compare(directory: string, etcd: Side): Promise<void> {
  const builds = [...(against === undefined ? [] : [createBuildSide("before", against)]), createBuildSide("this", ROOT)];
  const results: unknown[] = [];
  const series: Record<string, Rounds> = {};
  const readStealShare = createStealTimeMeter();
  let stolen = { share: 0, atMs: 0 };
  const comparison: Comparison = {
    sides: [etcd, ...builds],
    directory,
    quick,
    isSelected: (row) => selectedRows.includes(row),
    report: (heading, rounds) => {
      // Rows that are reported together were measured together.
      if (performance.now() > stolen.atMs + 100) stolen = { share: readStealShare(), atMs: performance.now() };
      results.push({ ...heading, rounds, stolen: stolen.share });
      series[heading.name] = rounds;
      print(formatResultRow(heading, rounds, stolen.share));
      if (flags.json !== undefined) writeFileSync(flags.json, JSON.stringify({ results, series }, undefined, 2));
    },
  };
  const syncMs = median(Array.from({ length: 21 }, () => measureFsyncMs(directory) ?? Number.NaN));
  const cores = `${os.availableParallelism()} cores (${os.cpus()[0]?.model.trim() ?? "?"})`;
  print(comparison.sides.map((side) => `${side.name} ${getSideVersion(side)}`).join(", "));
  print(`Node.js ${process.version}, ${cores}, fsync latency ${syncMs.toFixed(2)} ms${quick ? ", short rounds" : ""}`);
  if (!getSideVersion(etcd).startsWith("3.7."))
    print("The goals are relative to etcd 3.7, but this run uses a different version.");
  print(`\n${TABLE_HEADER}`);
  await warmCache(comparison);
  await measureLoads(comparison, 1);
  await measureLoads(comparison, 3);
  if (comparison.isSelected("embedded")) measureEmbedded(comparison);
  await measureFootprint(comparison);
  if (comparison.isSelected("open")) await measureWatchOpening(comparison);
  if (comparison.isSelected("cli")) await measureCliGet(comparison);
  for (const [row, measure] of Object.entries({ snapshotcpu: measureSnapshotCpu, snapshot: measureMigration })) {
    if (!comparison.isSelected(row)) continue;
    if (SNAPSHOT_TOOLS.every((tool) => canRun(tool, "version"))) await measure(comparison);
    else print(`\nskipped ${row}: requires etcdctl and etcdutl on the PATH, or in NEWEST_ETCDCTL and NEWEST_ETCDUTL`);
  }
}

const unknownRow = selectedRows.find((row) => !ROWS.includes(row));
if (unknownRow !== undefined) throw new Error(`--only: unknown row ${unknownRow}; valid rows are ${ROWS.join(", ")}`);
const directory = mkdtempSync(path.join(os.tmpdir(), "d-engine-etcd-"));
try {
  const etcd = process.platform === "linux" && canRun("h2load") ? findEtcd(directory) : undefined;
  if (etcd === undefined) print("skipped: requires Linux, h2load (Debian's nghttp2-client), and Go or etcd (etcd-server)");
  else await compare(directory, etcd);
} finally {
  rmSync(directory, { recursive: true, force: true });
}
