/**
 * Tests whether acknowledged writes survive power loss on all members, and whether a paused and
 * replaced leader serves stale reads: `npm run bench -- trials`. Runs against our server first, then against
 * d-engine (Rust), which Cargo takes a few minutes to compile the first time. Requires root on
 * Linux, because it mounts file systems.
 *
 *     --only ours|rust   test only one of them
 *     --writes N         writes before the power loss. Default: 2000
 *     --wait SECONDS     delay from the last acknowledgment to the power loss. Default: 0
 *     --pauses N         number of leaders to pause in succession. Default: 20
 */
import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { ControlDisk, LoopbackDisk } from "./loopback-disk.ts";
import { retryUntilResult, TrialCluster, type TrialProduct } from "./trial-cluster.ts";
import { compileRust, ours } from "./trial-products.ts";

const { values: flags } = parseArgs({
  options: {
    only: { type: "string", default: "ours,rust" },
    writes: { type: "string", default: "2000" },
    pauses: { type: "string", default: "20" },
    wait: { type: "string", default: "0" },
  },
});
const WRITES = Number(flags.writes);
const PAUSES = Number(flags.pauses);
/** Delay between the last acknowledgment and the power loss. */
const WAIT_MS = Number(flags.wait) * 1_000;
const WRITERS = 20;
const NAMES = ["n1", "n2", "n3"];
/** The number of reads pending when the paused leader resumes, and how long reading continues afterward. */
const PENDING_READS = 20;
const READ_DURATION_MS = 1_000;

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const formatCount = (value: number): string => value.toLocaleString("en-US");

/** Runs one trial in its own directory, then stops its processes and removes its data. */
async function withCluster(
  product: TrialProduct,
  run: (cluster: TrialCluster, disks: readonly LoopbackDisk[], parent: string) => Promise<void>,
): Promise<void> {
  const parent = mkdtempSync(path.join(os.tmpdir(), "d-engine-trial-"));
  const cleanups: (() => unknown)[] = [];
  const disks: LoopbackDisk[] = [];
  try {
    for (const name of NAMES) disks.push(new LoopbackDisk(parent, name));
    const context = { after: (cleanup: () => unknown) => cleanups.push(cleanup) };
    const directories = disks.map(({ directory }) => directory);
    await run(await TrialCluster.start(context, product, directories), disks, parent);
  } finally {
    await Promise.all(cleanups.map((cleanup) => cleanup()));
    for (const disk of disks) disk.unmount();
    rmSync(parent, { recursive: true, force: true });
  }
}

/** Calls `work` concurrently for each number below `count`. */
async function forEachConcurrently(count: number, work: (i: number) => Promise<void>): Promise<void> {
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) await work(next++);
  };
  await Promise.all(Array.from({ length: WRITERS }, worker));
}

/** Kills all members simultaneously after the last acknowledgment, and counts the surviving writes. */
async function crashAllMembers(product: TrialProduct, fault: "power cut" | "kill -9"): Promise<void> {
  await withCluster(product, async (cluster, disks, parent) => {
    await cluster.put("first", "value");
    const control = new ControlDisk(parent);
    try {
      await forEachConcurrently(WRITES, (i) => cluster.put(`key/${i}`, `value/${i}`));
      await sleep(WAIT_MS);
      if (fault === "power cut") {
        for (const member of cluster.members) member.pause();
        for (const disk of [...disks, control]) disk.saveImage();
      }
      await cluster.killAll();
      if (fault === "power cut") {
        for (const disk of [...disks, control]) disk.restoreImage();
        control.check();
      }
    } finally {
      control.unmount();
    }
    cluster.startAll();
    await cluster.put("last", "value");
    const leader = await cluster.leader();
    let survived = 0;
    await forEachConcurrently(WRITES, async (i) => {
      const value = await retryUntilResult("failed to read a key", () => leader.get(`key/${i}`));
      if (value === `value/${i}`) survived += 1;
    });
    print(`  ${fault} of all members: ${formatCount(survived)} of ${formatCount(WRITES)} acknowledged writes survived`);
  });
}

/**
 * Pauses the leader, writes a new value through its successor, and resumes it. All reads start
 * after the new value is acknowledged, so none may return the old one.
 */
async function pauseLeaders(product: TrialProduct): Promise<void> {
  await withCluster(product, async (cluster) => {
    const reads = { old: 0, all: 0 };
    let staleTrials = 0;
    for (let trial = 0; trial < PAUSES; trial += 1) {
      const [old, fresh, staleBefore] = [`${trial}, old`, `${trial}, new`, reads.old];
      await cluster.put("key", old);
      const paused = await cluster.leader();
      // Establish the connection before the pause.
      await paused.get("key");
      paused.pause();
      await cluster.put("key", fresh, paused);
      const read = async (): Promise<void> => {
        const value = await paused.get("key");
        if (value === undefined) return;
        if (value !== old && value !== fresh) throw new Error(`a read returned "${value}"`);
        reads.all += 1;
        if (value === old) reads.old += 1;
      };
      const pendingReads = Array.from({ length: PENDING_READS }, read);
      await sleep(100);
      paused.resume();
      for (const deadline = performance.now() + READ_DURATION_MS; performance.now() < deadline; await sleep(2)) await read();
      await Promise.all(pendingReads);
      if (reads.old > staleBefore) staleTrials += 1;
    }
    print(
      `  paused and replaced leader: stale reads in ${staleTrials} of ${PAUSES} trials ` +
        `(${formatCount(reads.old)} of ${formatCount(reads.all)} linearizable reads)`,
    );
  });
}

async function runTrials(title: string, product: TrialProduct): Promise<void> {
  print(title);
  await crashAllMembers(product, "kill -9");
  await crashAllMembers(product, "power cut");
  await pauseLeaders(product);
}

if (process.platform !== "linux" || process.getuid?.() !== 0) {
  print("skipped: mounting the file systems requires root on Linux");
} else {
  const only = flags.only.split(",");
  if (only.includes("ours")) await runTrials("d-engine, with its default settings", ours);
  if (only.includes("rust")) {
    const rust = compileRust();
    if (rust === undefined) print("skipped d-engine (Rust): Cargo cannot compile it here");
    else await runTrials("d-engine (Rust) 0.2.4, with its default settings", rust);
  }
}
