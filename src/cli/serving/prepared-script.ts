/**
 * Runs one of the scripts that the build prepares for `serve`: that of the program, or that of a
 * thread. Each is one function with all modules in it (scripts/bundle.mjs). V8's code for it is
 * cached, which Node.js 20 cannot do for a module.
 */
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { cachedDataVersionTag } from "node:v8";
import { Script } from "node:vm";
import { getEnvironmentData, isMainThread, setEnvironmentData } from "node:worker_threads";
import { crc32 } from "node:zlib";
import { CodeCache } from "./code-cache.ts";
import { optimiseLate, postponeBound } from "./v8-tuning.ts";

/**
 * The cache is written this long after the start. V8 compiles a function at its first call, so by
 * then the cache has the functions that a start and the first calls need.
 */
const WRITE_AFTER_MS = 2_000;
/** A write that V8's settings prevent is tried again this often, for about a minute. */
const FURTHER_ATTEMPTS = 30;
/** Under this name the threads inherit the places, because they get no environment variables. */
const PLACES = "d-engine: code cache";

interface Places {
  readonly directories: readonly string[];
  /** Names the build of Node.js and its flags. V8 refuses code that was made with other flags. */
  readonly runtime: string;
}

type ScriptFunction = (require: NodeJS.Require, moduleUrl: string, importModule: (name: string) => Promise<unknown>) => void;

/** Runs the script with this name. `dist` is the directory of the package's compiled files. */
export function runPreparedScript(dist: string, name: string): void {
  if (isMainThread) setEnvironmentData(PLACES, findPlaces(dist));
  const { directories, runtime } = getEnvironmentData(PLACES) as Places;
  const filename = path.join(dist, "serve", `${name}.script`);
  const source = readFileSync(filename);
  const cache = new CodeCache(directories, name, crc32(source, crc32(runtime)));
  const cachedData = cache.read();
  // The build writes only ASCII.
  const script = new Script(source.toString("latin1"), { filename, ...(cachedData === undefined ? {} : { cachedData }) });
  if (directories.length > 0 && (cachedData === undefined || script.cachedDataRejected === true)) writeLater(cache, script);
  const moduleUrl = pathToFileURL(path.join(dist, "index.js")).href;
  (script.runInThisContext() as ScriptFunction)(createRequire(filename), moduleUrl, importModule);
  // The disk's thread starts last, and is about to read the data. serving.ts resets the setting when the engine is open.
  if (name === "disk-worker") optimiseLate(true);
}

/** Imports for a script, which cannot do so itself. */
function importModule(name: string): Promise<unknown> {
  return import(name);
}

/** Waits for a moment in which V8 has the settings of a start (v8-tuning.ts). The next start would refuse any other code. */
function writeLater(cache: CodeCache, script: Script): void {
  const tag = cachedDataVersionTag();
  const attempt = (left: number): void => {
    if (cachedDataVersionTag() === tag) void cache.write(() => script.createCachedData());
    else if (left > 0) setTimeout(attempt, WRITE_AFTER_MS, left - 1).unref();
  };
  setTimeout(attempt, WRITE_AFTER_MS, FURTHER_ATTEMPTS).unref();
  if (isMainThread) postponeBound(2 * WRITE_AFTER_MS);
}

/** The user's own directory for caches serves installations that cannot be written. */
function findPlaces(dist: string): Places {
  // oxlint-disable-next-line node/no-process-env -- this runs before the program has read its settings
  const { HOME = "", XDG_CACHE_HOME = path.join(HOME, ".cache"), NODE_OPTIONS, NODE_DISABLE_COMPILE_CACHE } = process.env;
  const directories = [path.join(dist, "serve", "cache"), path.join(XDG_CACHE_HOME, "d-engine")];
  const { versions, platform, arch, execPath, execArgv } = process;
  return {
    directories: NODE_DISABLE_COMPILE_CACHE === undefined ? directories.filter((each) => path.isAbsolute(each)) : [],
    runtime: JSON.stringify([versions.node, versions.v8, platform, arch, execPath, execArgv, NODE_OPTIONS]),
  };
}
