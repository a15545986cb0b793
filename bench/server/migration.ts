/** Benchmarks saving and restoring a snapshot: the CPU time for a small one, and the duration for a large one. */
import { execFile, execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { createWriteStream, rmSync, statSync } from "node:fs";
import path from "node:path";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import { Engine } from "d-engine";
import { CLI } from "../../test/support/paths.ts";
import { BenchCluster, type Side } from "./bench-cluster.ts";
import { childrenCpuMs, measureInterleaved, type Comparison, type Rounds } from "./comparison.ts";
import { getRequest, parseKeyVersion, PUT, putRequest, RANGE } from "./etcd-messages.ts";

// oxlint-disable-next-line node/no-process-env -- scripts/install-peers.sh provides these
const { NEWEST_ETCDCTL = "etcdctl", NEWEST_ETCDUTL = "etcdutl" } = process.env;

/** The programs that these rows need in addition to etcd. */
export const SNAPSHOT_TOOLS: readonly string[] = [NEWEST_ETCDCTL, NEWEST_ETCDUTL];

const SMALL_SNAPSHOT_KEYS = 100_000;

const run = promisify(execFile);
const keyAt = (number: number): string => `key/${String(number).padStart(8, "0")}`;

/** Writes each key in its own revision, and not in key order, so that a save has to sort them. */
async function createSnapshot(file: string, keys: number): Promise<void> {
  const engine = await Engine.open({ dataDir: "memory:" });
  const value = randomBytes(256);
  let next = 0;
  const writer = async (): Promise<void> => {
    while (next < keys) await engine.put(keyAt((next++ * 7_919) % keys), value);
  };
  await Promise.all(Array.from({ length: 1_000 }, writer));
  await pipeline(engine.maintenance.snapshot(), createWriteStream(file));
  await engine.close();
}

function restore({ name, program }: Side, file: string, dataDir: string, flags: readonly string[] = []): void {
  const args = ["snapshot", "restore", file, "--data-dir", dataDir, ...flags];
  if (name === "etcd") execFileSync(NEWEST_ETCDUTL, args, { stdio: "pipe" });
  else execFileSync(process.execPath, [program, ...args], { stdio: "pipe" });
}

/** Returns the duration in milliseconds. */
async function save({ address }: BenchCluster, file: string): Promise<number> {
  const startedAt = performance.now();
  await run(NEWEST_ETCDCTL, ["--endpoints", address, "snapshot", "save", file]);
  const durationMs = performance.now() - startedAt;
  rmSync(file);
  return durationMs;
}

/** Each side saves the keys that it was sent, and restores its own file with its default flags. */
export async function measureSnapshotCpu({ sides, directory, quick, report }: Comparison): Promise<void> {
  const file = path.join(directory, "small.db");
  const dataDir = path.join(directory, "restored");
  const value = randomBytes(100);
  const restoreMs: Rounds = {};
  const targets = sides.map((side) => ({ side }));
  const saveMs = await measureInterleaved(targets, quick ? 1 : 3, async ({ side }) => {
    const serverMs = await BenchCluster.with(side, { members: 1, directory }, async (cluster) => {
      let next = 0;
      await cluster.withClient(async (client) => {
        const writer = async (): Promise<void> => {
          while (next < SMALL_SNAPSHOT_KEYS) await client.unary(PUT, putRequest(keyAt(next++), value));
        };
        // A first save, of few keys, loads the server's code.
        await client.unary(PUT, putRequest(keyAt(next++), value));
        await save(cluster, file);
        await Promise.all(Array.from({ length: 500 }, writer));
      });
      const before = cluster.cpuMs();
      await run(NEWEST_ETCDCTL, ["--endpoints", cluster.address, "snapshot", "save", file]);
      return cluster.cpuMs() - before;
    });
    const before = childrenCpuMs();
    restore(side, file, dataDir);
    (restoreMs[side.name] ??= []).push(childrenCpuMs() - before);
    rmSync(dataDir, { recursive: true });
    return serverMs;
  });
  report({ name: "ms of the server's CPU time to save 100,000 keys of 100 bytes", against: "etcd", max: 1.5 }, saveMs);
  report({ name: "ms of CPU time for the command that restores those keys", against: "etcd", max: 5 }, restoreMs);
}

/** Both sides restore the same file, which d-engine wrote. */
export async function measureMigration({ sides, directory, quick, report }: Comparison): Promise<void> {
  const keys = quick ? 200_000 : 1_000_000;
  const file = path.join(directory, "original.db");
  const saved = path.join(directory, "saved.db");
  await createSnapshot(file, keys);
  // An earlier build may not read this format.
  const targets = sides.filter(({ name }) => name !== "before").map((side) => ({ side }));
  const firstSaveMs: Rounds = {};
  const extraMb: Rounds = {};
  const compareMs: Rounds = {};
  const commandMs: Rounds = {};
  const count = quick ? 1 : 3;
  const lastRound: { readonly side: Side; readonly cluster: BenchCluster }[] = [];
  const started: BenchCluster[] = [];
  try {
    const restoreMs = await measureInterleaved(targets, count, async ({ side }) => {
      const startedAt = performance.now();
      const prepare = (dataDir: string, list: string): void => {
        const calledAt = performance.now();
        const member = ["--name", "n1", "--initial-cluster", list, "--initial-advertise-peer-urls", list.slice("n1=".length)];
        restore(side, file, dataDir, [...member, "--bump-revision", "0"]);
        (commandMs[side.name] ??= []).push(performance.now() - calledAt);
      };
      const cluster = await BenchCluster.start(side, { members: 1, directory, prepare });
      started.push(cluster);
      const response = await cluster.withClient((client) => client.unary(RANGE, getRequest(keyAt(keys - 1), false)));
      if (parseKeyVersion(response) !== 1) throw new Error(`${side.name} did not restore the last key`);
      const readAt = performance.now();
      const residentMb = cluster.resetPeakResidentMb();
      const rounds = (firstSaveMs[side.name] ??= []).push(await save(cluster, saved));
      (extraMb[side.name] ??= []).push(cluster.residentMb("VmHWM") - residentMb);
      if (rounds === count) lastRound.push({ side, cluster });
      else await cluster.stop();
      return readAt - startedAt;
    });
    // The first save competes with the work that follows a restore.
    const saveMs = await measureInterleaved(lastRound, quick ? 3 : 5, ({ cluster }) => save(cluster, saved));
    const size = `${keys.toLocaleString("en")} keys of 256 bytes (${Math.round(statSync(file).size / 1e6)} MB)`;
    report({ name: `ms for etcdctl snapshot save, ${size}`, against: "etcd", max: 1 }, saveMs);
    report({ name: "ms for that save directly after a restore and start", against: "etcd" }, firstSaveMs);
    report({ name: "peak additional resident MB during the save", max: 100 }, extraMb);
    report({ name: "ms for the command that restores that file", against: "etcd", max: 5 }, commandMs);
    report({ name: "ms to restore that file, start, and serve the first read", against: "etcd", max: 1.3 }, restoreMs);
    const startedAt = performance.now();
    // Fails unless etcd and d-engine hold the same data.
    await run(process.execPath, [CLI, "compare", lastRound[0]!.cluster.address, "--endpoints", lastRound[1]!.cluster.address]);
    compareMs.this = [performance.now() - startedAt];
    report({ name: "ms for d-engine compare to verify both servers" }, compareMs);
  } finally {
    await Promise.all(started.map((cluster) => cluster.stop()));
  }
}
