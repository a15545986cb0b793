/**
 * Runs one of the scripts prebuilt for `serve`, for either the main thread or a worker. Each is a
 * single function containing all its modules (scripts/bundle.mjs), so that its V8 code can be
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
 * Delay from startup to writing the cache. V8 compiles functions on first call, so by then the
 * cache covers startup and the first requests.
 */
const WRITE_AFTER_MS = 2_000;
/** Number of retries, about a minute's worth, while modified V8 flags prevent the write. */
const FURTHER_ATTEMPTS = 30;
/** Key under which workers inherit the cache locations, since they get no environment variables. */
const PLACES = "d-engine: code cache";

interface Places {
  readonly directories: readonly string[];
  /** Identifies the Node.js build and flags. V8 rejects code compiled under different flags. */
  readonly runtime: string;
}

type ScriptFunction = (require: NodeJS.Require, moduleUrl: string, importModule: (name: string) => Promise<unknown>) => void;

/** Runs the named script. `dist` is the directory of the package's compiled files. */
export function runPreparedScript(dist: string, name: string): void {
  if (isMainThread) setEnvironmentData(PLACES, findPlaces(dist));
  const { directories, runtime } = getEnvironmentData(PLACES) as Places;
  const filename = path.join(dist, "serve", `${name}.script`);
  const source = readFileSync(filename);
  const cache = new CodeCache(directories, name, crc32(source, crc32(runtime)));
  const cachedData = cache.read();
  // The build output is pure ASCII.
  const script = new Script(source.toString("latin1"), { filename, ...(cachedData === undefined ? {} : { cachedData }) });
  if (directories.length > 0 && (cachedData === undefined || script.cachedDataRejected === true)) writeLater(cache, script);
  const moduleUrl = pathToFileURL(path.join(dist, "index.js")).href;
  (script.runInThisContext() as ScriptFunction)(createRequire(filename), moduleUrl, importModule);
  // The disk thread starts last and is about to load the data. serving.ts resets the flag once the
  // engine is open.
  if (name === "disk-worker") optimiseLate(true);
}

/** Dynamic import on behalf of a script, which cannot use import() itself. */
function importModule(name: string): Promise<unknown> {
  return import(name);
}

/**
 * Writes the cache once V8's flags match those at startup (v8-tuning.ts); the next start would
 * reject any other code.
 */
function writeLater(cache: CodeCache, script: Script): void {
  const tag = cachedDataVersionTag();
  const attempt = (left: number): void => {
    if (cachedDataVersionTag() === tag) void cache.write(() => script.createCachedData());
    else if (left > 0) setTimeout(attempt, WRITE_AFTER_MS, left - 1).unref();
  };
  setTimeout(attempt, WRITE_AFTER_MS, FURTHER_ATTEMPTS).unref();
  if (isMainThread) postponeBound(2 * WRITE_AFTER_MS);
}

/** The user's cache directory is the fallback for read-only installations. */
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
