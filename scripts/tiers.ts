// Assigns each test file to exactly one tier, based on the suffix before ".test.ts".
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync, readdirSync } from "node:fs";
import path from "node:path";
import { filesUnder, root } from "./prepare.ts";

export type Tier = "quick" | "integration" | "interop" | "chaos" | "simulation" | "property";

interface TierSettings {
  readonly filesPerCore: number;
  readonly isRealTime: boolean;
  readonly maxFileMinutes: number;
  readonly peers?: readonly string[];
}

/** A test file, or a group of them that share a process. */
export interface TestFile {
  /** The path from the repository's root, or the words that select the group. */
  readonly source: string;
  readonly tier: Tier;
  /** Whether it asserts on real time or memory, and so must not compete with other files. */
  readonly isSerial?: boolean;
  readonly members?: readonly TestFile[];
}

/**
 * Each tier is a kind of test; CONTRIBUTING.md defines them. `filesPerCore` exceeds 1 where tests spend much of their time
 * waiting for timers and sockets. `isRealTime` is false for tests that only compute, and so give the same result however
 * slowly they run. `maxFileMinutes` only guards against hangs at the default depth, and allows for a machine that is several
 * times slower. `peers` are the arguments of scripts/install-peers.sh, which installs all peers if there are none.
 */
export const TIERS: Readonly<Record<Tier, TierSettings>> = {
  quick: { filesPerCore: 1.5, isRealTime: true, maxFileMinutes: 10 },
  integration: { filesPerCore: 2, isRealTime: true, maxFileMinutes: 15 },
  interop: { filesPerCore: 1.5, isRealTime: true, maxFileMinutes: 20, peers: [] },
  chaos: { filesPerCore: 1, isRealTime: true, maxFileMinutes: 45, peers: ["tools", "postgres"] },
  simulation: { filesPerCore: 1, isRealTime: false, maxFileMinutes: 30 },
  property: { filesPerCore: 1, isRealTime: false, maxFileMinutes: 45 },
};

/** Returns the start of the command that runs a tier. */
export const commandOf = (tier: Tier): string => (tier === "quick" ? "npm test --" : `npm test -- --tier ${tier}`);

function classify(source: string): TestFile {
  const [, serial, tier = "quick"] = /(?:(\.serial)?\.(integration|chaos|interop|simulation|property))?\.test\.ts$/.exec(source)!;
  return { source, tier: tier as Tier, isSerial: serial !== undefined };
}

/** Returns the test files whose source path contains one of the words, or all of them. */
export function testFiles(words: readonly string[]): readonly TestFile[] {
  const rankOf = (source: string): number => words.findIndex((word) => source.includes(word));
  // Tests of the whole system take longest. They come first, so that the short ones in src keep all cores busy to the end.
  return ["test", "src"]
    .flatMap((directory) => [...filesUnder(path.join(root, directory))].toSorted((a, b) => (a < b ? -1 : 1)))
    .map((file) => path.relative(root, file).replaceAll(path.sep, "/"))
    .filter((source) => source.endsWith(".test.ts") && (words.length === 0 || words.some((word) => source.includes(word))))
    .toSorted((a, b) => rankOf(a) - rankOf(b))
    .map(classify);
}

function readList(name: string): readonly string[] {
  const lines = readFileSync(path.join(root, ".ci", name), "utf8").split(/\r?\n/);
  return lines.filter((line) => line !== "" && !line.startsWith("#"));
}

/** Returns the test files that the merge check leaves out. */
export const nightlyOnlyFiles = (): readonly string[] => readList("nightly-only");

/** Returns the peers that the merge check uses. Some tests would do more with others, so it ignores those. */
export const mergeCheckPeers = (): readonly string[] => readList("peers");

/** The directories whose tests run whole engines, mostly in virtual time, and so load and optimize the same code. */
const ENGINE_DIRECTORIES = ["adapters", "client", "doctor", "engine", "node", "open", "recovery", "sharing", "testing"].map(
  (name) => `src/${name}/`,
);

/**
 * Combines the files of each directory, such as src/features or src/core/raft, to run in one process,
 * and likewise those of all ENGINE_DIRECTORIES. Loading and optimizing the engine takes longer than
 * most quick files do. The largest groups come first, so that none is left to run alone at the end.
 */
export function groupByDirectory(files: readonly TestFile[]): readonly TestFile[] {
  const groups = Map.groupBy(files, ({ source }) => {
    const [directory] = /^(?:src\/core|\w+)\/(?:[^/]+\/)?/.exec(source)!;
    // A group's name is also the words that select it.
    return ENGINE_DIRECTORIES.includes(directory) ? ENGINE_DIRECTORIES.join(" ") : directory;
  });
  return [...groups]
    .toSorted(([, a], [, b]) => b.length - a.length)
    .map(([source, members]) => (members.length === 1 ? members[0]! : { source, tier: members[0]!.tier, members }));
}

/** Returns whether it succeeded. A peer whose toolchain is missing is skipped, which is not a failure. */
export function installPeers(peers: readonly string[]): boolean {
  return spawnSync("bash", ["scripts/install-peers.sh", ...peers], { cwd: root, stdio: ["ignore", 2, 2] }).status === 0;
}

/**
 * Returns the environment variables that point the tests at the peers installed by
 * scripts/install-peers.sh, by default all of them.
 */
export function peerEnvironment(peers?: readonly string[]): NodeJS.ProcessEnv {
  const cache = path.join(root, ".peers");
  const files = (peers ?? (existsSync(cache) ? readdirSync(cache) : [])).map((peer) => path.join(cache, peer, "env"));
  const environment: NodeJS.ProcessEnv = { PATH: process.env["PATH"] };
  for (const file of files.filter((each) => existsSync(each))) {
    for (const [, name = "", value] of readFileSync(file, "utf8").matchAll(/^(\w+)=(.*)$/gm))
      environment[name] = name === "PATH" ? `${value}${path.delimiter}${environment["PATH"]}` : (process.env[name] ?? value);
  }
  return environment;
}
