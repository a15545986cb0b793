/** Builds delays.c, which gives processes the links and disks of a cloud. */
import { spawnSync } from "node:child_process";
import { mkdtempSync, writeFileSync } from "node:fs";
import path from "node:path";
import { repoPath } from "../../test/support/paths.ts";

type DelaysMs = Readonly<Record<"roundTripMs" | "syncMs", number>>;

/** Three zones of one cloud region. */
export const ZONE_DELAYS: DelaysMs = { roundTripMs: 1, syncMs: 2 };

export interface Delays {
  /** The variables of the processes that get the delays, which start at 0. */
  readonly env: Readonly<Record<string, string>>;
  set(delays: DelaysMs): void;
}

/** Returns undefined without Linux and a C compiler. */
export function buildDelays(directoryPrefix: string): Delays | undefined {
  const directory = mkdtempSync(directoryPrefix);
  const [library, file] = [path.join(directory, "delays.so"), path.join(directory, "delays")];
  const flags = ["-std=c23", "-O2", "-shared", "-fPIC", "-pthread", "-o", library, repoPath("bench/replicas/delays.c")];
  if (process.platform !== "linux" || spawnSync("cc", flags, { stdio: "inherit" }).status !== 0) return undefined;
  writeFileSync(file, new Uint32Array(2));
  return {
    env: { LD_PRELOAD: library, DELAYS_FILE: file },
    set: ({ roundTripMs, syncMs }) => writeFileSync(file, Uint32Array.of(1_000 * roundTripMs, 1_000 * syncMs), { flag: "r+" }),
  };
}
