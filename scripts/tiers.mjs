// Assigns each test file to exactly one tier, based on the suffix before ".test.ts".
import { existsSync, readFileSync, readdirSync } from "node:fs";
import path from "node:path";
import { filesUnder, root } from "./prepare.mjs";

/**
 * `filesPerCore` exceeds 1 where tests spend much of their time waiting for timers and sockets.
 * `maxFileMinutes` only guards against hangs, and allows for a machine that is several times
 * slower.
 */
export const TIERS = {
  quick: { command: "npm test", filesPerCore: 1.5, maxFileMinutes: 10 },
  integration: { command: "npm test -- --tier integration", filesPerCore: 2, maxFileMinutes: 15 },
  simulation: { command: "npm test -- --tier simulation", filesPerCore: 1, maxFileMinutes: 60 },
  interop: { command: "npm test -- --tier interop", filesPerCore: 1.5, maxFileMinutes: 20 },
};

/** Returns a test file's tier, and whether it must run with no other file in parallel. */
export function classify(file) {
  const [, serial, tier = "quick"] = /(?:(\.serial)?\.(integration|simulation|interop))?\.test\.[jt]s$/.exec(file);
  return { tier, isSerial: serial !== undefined };
}

/** Returns the test files whose source path contains one of the words, or all of them. */
export function testFiles(words) {
  const rankOf = (source) => words.findIndex((word) => source.includes(word));
  return ["src", "test"]
    .flatMap((directory) => [...filesUnder(path.join(root, directory))])
    .map((file) => path.relative(root, file).replaceAll(path.sep, "/"))
    .filter((source) => source.endsWith(".test.ts") && (words.length === 0 || words.some((word) => source.includes(word))))
    .toSorted((a, b) => rankOf(a) - rankOf(b) || (a < b ? -1 : 1))
    .map((source) => ({ source, compiled: path.join(root, "build", source.replace(/ts$/, "js")), ...classify(source) }));
}

/** The directories whose tests run whole engines, mostly in virtual time, and so load and optimize the same code. */
const ENGINE_DIRECTORIES = ["adapters", "client", "doctor", "engine", "node", "sharing", "testing"].map((name) => `src/${name}/`);

/**
 * Combines the files of each directory, such as src/features or src/core/raft, to run in one process,
 * and likewise those of all ENGINE_DIRECTORIES. Loading and optimizing the engine takes longer than
 * most quick files do. The largest groups come first, so that none is left to run alone at the end.
 */
export function groupByDirectory(files) {
  const groups = new Map();
  for (const file of files) {
    const directory = /^(?:src\/core|\w+)\/(?:[^/]+\/)?/.exec(file.source)[0];
    // A group's name is also the words that select it.
    const name = ENGINE_DIRECTORIES.includes(directory) ? ENGINE_DIRECTORIES.join(" ") : directory;
    groups.set(name, [...(groups.get(name) ?? []), file]);
  }
  return [...groups]
    .toSorted(([, a], [, b]) => b.length - a.length)
    .map(([source, members]) => (members.length === 1 ? members[0] : { source, tier: members[0].tier, members }));
}

/**
 * Returns the environment variables that point the interop tests at the peers installed by
 * scripts/install-peers.sh.
 */
export function peerEnvironment() {
  const cache = path.join(root, ".peers");
  const files = existsSync(cache) ? readdirSync(cache).map((peer) => path.join(cache, peer, "env")) : [];
  const environment = { PATH: process.env.PATH };
  for (const file of files.filter((each) => existsSync(each))) {
    for (const [, name, value] of readFileSync(file, "utf8").matchAll(/^(\w+)=(.*)$/gm))
      environment[name] = name === "PATH" ? `${value}${path.delimiter}${environment.PATH}` : (process.env[name] ?? value);
  }
  return environment;
}
