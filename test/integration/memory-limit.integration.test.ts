/**
 * Fills a node in a process limited to 300 MB. It must reject writes with typed errors, without
 * crashing a thread or the process, and accept writes again after a deletion without being
 * reopened.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { computeMemoryLimits } from "../../src/options/memory-budget.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const LIMIT_MB = 300;

interface FillReport {
  readonly first: number;
  readonly stateWhenFull: string;
  readonly deleted: number;
  readonly second: number;
  readonly refused: number;
  readonly used: number;
  readonly max: number;
  readonly failures: Readonly<Record<string, number>>;
}

/** @guarantee bounded-memory */
test(
  "a full node in a 300 MB process rejects writes, stays within its memory, and accepts writes after a deletion",
  { timeout: 180_000 },
  async (t) => {
    const directory = temporaryDirectory();
    // The heap limit, of which 48 MB is the young generation, determines the default quota. The
    // test also measures the whole process's memory externally.
    const child = spawn(
      process.execPath,
      [
        `--max-old-space-size=${LIMIT_MB - 48}`,
        fileURLToPath(new URL("filling-process.ts", import.meta.url)),
        path.join(directory, "data"),
      ],
      { stdio: ["ignore", "pipe", "inherit"] },
    );
    let stdout = "";
    child.stdout.on("data", (bytes: Buffer) => (stdout += String(bytes)));
    let residentMb = 0;
    const sampler = setInterval(() => (residentMb = Math.max(residentMb, peakMb(child.pid!))), 50);
    const code = await new Promise<number | null>((resolve) => child.once("close", resolve));
    clearInterval(sampler);
    assert.equal(code, 0, stdout);
    const report = JSON.parse(stdout) as FillReport;
    t.diagnostic(`${JSON.stringify(report)}; at most ${residentMb.toFixed(0)} MB resident`);
    assert.deepEqual(report.failures, {}, "writes fail only for lack of space");
    assert.ok(report.refused >= 6_000);
    assert.equal(report.stateWhenFull, "full");
    assert.ok(report.max <= computeMemoryLimits((LIMIT_MB + 8 - 96) * 2 ** 20).maxDataBytes, `the quota is ${report.max}`);
    assert.ok(report.used <= report.max);
    assert.equal(report.deleted, report.first);
    assert.ok(report.second > 0.9 * report.first, `${report.second} of ${report.first} fit again`);
    if (process.platform === "linux") assert.ok(residentMb > 0 && residentMb < LIMIT_MB, `${residentMb} MB`);
  },
);

/** Returns the process's peak memory use, or 0 if the system does not report it. */
function peakMb(pid: number): number {
  try {
    return Number(/VmHWM:\s+(\d+) kB/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1] ?? 0) / 1024;
  } catch {
    return 0; // The process has exited, or the system has no such file.
  }
}
