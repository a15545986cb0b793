/** Commands that inspect and invalidate caches. */
import { namespacedCommand } from "../../../cli/client.ts";
import type { FeatureCli } from "../../../cli/command.ts";
import { negativeError, type ExitError } from "../../../cli/exit.ts";
import * as output from "../../../cli/output.ts";
import { PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { Lister, parseListOptions } from "../../../client/listings/lister.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { readCaches } from "../client/named-cache.ts";

function noEntry(key: string): ExitError {
  return negativeError(`key ${JSON.stringify(key)} is not cached; cache list-keys shows the keys as they are stored`);
}

const list = namespacedCommand("cache list")
  .description("Show the size and the hit rate of each cache.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const scope = scopeOf(client);
    const json = await readCaches(new Lister(scope, scope.namespace), parseListOptions("caches", pageOf(line, signal)));
    const text = output.formatColumns(json.caches, {
      CACHE: output.formatNameInNamespace,
      ENTRIES: ({ entries }) => entries,
      BYTES: ({ bytes }) => bytes,
      "HIT RATE": ({ hits, misses }) => (hits + misses > 0 ? `${((100 * hits) / (hits + misses)).toFixed(1)}%` : undefined),
    });
    return pageResult(json, text);
  });

const keys = namespacedCommand("cache list-keys <cache>")
  .description("List the keys of CACHE, and when they expire.")
  .option("--prefix <text>", "List only the keys that start with this")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const options = { ...pageOf(line, signal), prefix: line.text("prefix") };
    const { entries, cursor } = await client.cache(line.positional("cache")).list(options);
    const listed = entries.map(({ key, remainingMs }) => ({
      key,
      remainingMs: Number.isFinite(remainingMs) ? remainingMs : null,
    }));
    const text = output.formatColumns(listed, {
      KEY: ({ key }) => output.formatCell(key),
      "EXPIRES IN": ({ remainingMs }) => (remainingMs === null ? "never" : `${Math.ceil(remainingMs / 1_000)} s`),
    });
    return pageResult({ entries: listed, cursor }, text);
  });

const get = namespacedCommand("cache get <cache> <key>")
  .description("Print a cached value.")
  .runs(async (client, line, signal) => {
    const key = line.positional("key");
    const value = await client.cache(line.positional("cache")).get(key, { signal });
    if (value === undefined) throw noEntry(key);
    if (value instanceof Uint8Array)
      return { json: { key, value: output.jsonBytes(value) }, text: `${output.formatBytes(value)}\n` };
    return { json: { key, value }, text: `${typeof value === "string" ? value : JSON.stringify(value)}\n` };
  });

const del = namespacedCommand("cache delete <cache> <key>")
  .description("Delete an entry on all replicas.")
  .runs(async (client, line, signal) => {
    const key = line.positional("key");
    if (!(await client.cache(line.positional("cache")).delete(key, { signal }))) throw noEntry(key);
    return { json: { deleted: 1 }, text: "deleted 1 key\n" };
  });

const clear = namespacedCommand("cache clear <cache>")
  .description("Delete all entries of CACHE.")
  .option("--prefix <text>", "Delete only the keys that start with this")
  .runs(async (client, line, signal) => {
    const deleted = await client.cache(line.positional("cache")).deletePrefix(line.text("prefix") ?? "", { signal });
    return { json: { deleted }, text: `deleted ${output.formatCountOf(deleted, "key")}\n` };
  });

export const cachesCli: FeatureCli = { inspection: [list, keys, get, del, clear] };
