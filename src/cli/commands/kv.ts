/** `put`, `get` and `delete` write, read and delete keys, and `compact` discards their history. */
import { formatBytes, formatPair, jsonKeyValue } from "../output.ts";
import { withClient } from "../client.ts";
import { parseInteger, choiceOption, isJson, type CommandLine, type ProcessIo, type CliCommand } from "../command.ts";
import { parseLeaseId } from "./lease.ts";
import { serverCommand } from "../connection.ts";
import { usageError, EXIT, type ExitCode } from "../exit.ts";
import { readStdin } from "../input.ts";
import { RANGE_OPTIONS, clientTargetOf, parseKeyRange } from "../key-range.ts";
import type { RangeOptions, KeyMeta } from "../../client/kv.ts";
import { isKey } from "../../client/validation.ts";
import { keyAfter } from "../../core/bytes.ts";
import { etcdError } from "../../server/grpc/etcd-errors.ts";
import { NO_ID } from "../../wire/schema/messages.ts";
import { remoteCommand } from "../remote.ts";

/** The client's name for each choice of --sort-by. */
const SORT_FIELDS: Readonly<Record<string, RangeOptions["sortBy"]>> = {
  key: "key",
  version: "version",
  create: "createRevision",
  modify: "modRevision",
  value: "value",
};

/** With --keys-only, there is no value. */
type ReadKey = KeyMeta & { readonly value?: Uint8Array };

const put = serverCommand("put <key> [value]")
  .description("Set the value of a key. If VALUE is omitted or -, it is read from standard input.")
  .option("--lease <id>", "Attach the key to this lease, so that it is deleted with the lease")
  .option("--prev-kv", "Also print the previous key-value pair")
  .option("--ignore-value", "Keep the key's current value")
  .option("--ignore-lease", "Keep the key's current lease")
  .runs(async (line, io) => {
    const key = line.positional("key");
    const argument = line.optionalPositional("value") ?? "-";
    const ignoreValue = line.flag("ignore-value");
    if (ignoreValue && line.optionalPositional("value") !== undefined)
      throw usageError("VALUE cannot be used with --ignore-value");
    const value = ignoreValue ? undefined : argument === "-" ? await readStdin(io) : argument;
    const lease = parseLeaseId(line.text("lease") ?? NO_ID);
    const options = {
      lease: lease === NO_ID ? undefined : lease,
      prevKv: line.flag("prev-kv"),
      ignoreLease: line.flag("ignore-lease"),
    };
    if (key === "") throw etcdError("emptyKey");
    if (options.ignoreLease && lease !== NO_ID) throw etcdError("leaseProvided");
    const { revision, prevKv } = await withClient(line, io, (client, signal) =>
      value === undefined
        ? client.put(key, value, { ...options, signal, ignoreValue: true })
        : client.put(key, value, { ...options, signal }),
    );
    const previous = prevKv === undefined ? "" : formatPair(prevKv.keyBytes, prevKv.value);
    return { json: { revision, prevKv: prevKv && jsonKeyValue(prevKv) }, text: `revision ${revision}\n${previous}` };
  });

const get = serverCommand("get [key] [end]")
  .description("Get a key or a range of keys. Exits with status 1 if no key matches.")
  .addOptions(RANGE_OPTIONS)
  .option("--limit <n>", "Maximum number of results. Truncation is reported on standard error", parseInteger)
  .addOption(choiceOption("--sort-by <field>", "Field to sort by. Default: key", Object.keys(SORT_FIELDS)))
  .addOption(choiceOption("--order <order>", "Sort order. Default: ascend", ["ascend", "descend"]))
  .option("--keys-only", "Print only the keys")
  .option("--count-only", "Print only the number of keys")
  .option("--print-value-only", "Print only the values, one per line")
  .option("--raw", "Write the raw bytes of the value, with no trailing newline. Requires a single KEY")
  .option("--rev <revision>", "Revision to read at", parseInteger)
  .addOption(
    choiceOption(
      "--consistency <consistency>",
      "Read consistency: l and linearizable require a quorum; s and eventual do not. Default: linearizable",
      ["l", "s", "linearizable", "eventual"],
    ),
  )
  .runs((line, io) => {
    const limit = line.number("limit", { min: 0 }) || undefined;
    const revision = line.number("rev", { min: 0 }) || undefined;
    const consistency = ["s", "eventual"].includes(line.text("consistency") ?? "") ? "eventual" : "linearizable";
    const target = clientTargetOf(parseKeyRange(line));
    const json = isJson(line, io);
    const isCountOnly = line.flag("count-only");
    const keysOnly = line.flag("keys-only");
    if (keysOnly && line.flag("print-value-only")) throw usageError("--keys-only and --print-value-only are mutually exclusive");
    if (line.flag("raw") && (!isKey(target) || json || isCountOnly || keysOnly))
      throw usageError("--raw requires a single KEY and cannot be combined with other output options");
    return withClient(line, io, async (client, signal) => {
      const range = isKey(target) ? { start: target, end: keyAfter(Buffer.from(target)) } : target;
      const options = { consistency, revision, keysOnly, signal } as const;
      // Text output can be streamed page by page. Sorting, counting and JSON need the whole response.
      if (!isKey(target) && !json && !isCountOnly && !line.has("sort-by") && !line.has("order") && limit === undefined)
        return printKeys(client.scan(range, options), line, io);
      const order = line.text("order") === "descend" ? "descending" : "ascending";
      const counting = { ...options, limit: 1, keysOnly: true };
      const listing = { ...options, limit, order, sortBy: SORT_FIELDS[line.text("sort-by") ?? "key"] } as const;
      const { kvs, count, more, ...read } = await client.range(range, isCountOnly ? counting : listing);
      // As in etcd, JSON has the store's current revision, even with --rev.
      const current = json && revision !== undefined ? await client.range(range, { ...counting, revision: undefined }) : read;
      if (isCountOnly) return { json: { count, revision: current.revision }, text: `${count}\n` };
      if (json)
        return {
          json: { kvs: kvs.map(jsonKeyValue), count, more, revision: current.revision },
          text: "",
          isNegative: count === 0,
        };
      const code = await printKeys(kvs, line, io);
      if (more) io.printStderr(`showing ${kvs.length} of ${count} keys`);
      return code;
    });
  });

async function printKeys(kvs: Iterable<ReadKey> | AsyncIterable<ReadKey>, line: CommandLine, io: ProcessIo): Promise<ExitCode> {
  let code: ExitCode = EXIT.negative;
  for await (const { keyBytes, value = new Uint8Array(0) } of kvs) {
    code = EXIT.ok;
    if (line.flag("raw")) await io.print(value);
    else if (line.flag("print-value-only")) await io.print(`${formatBytes(value)}\n`);
    else await io.print(line.flag("keys-only") ? `${formatBytes(keyBytes)}\n` : formatPair(keyBytes, value));
    if (io.signal.aborted) break;
  }
  return code;
}

const del = serverCommand("delete [key] [end]")
  .alias("del")
  .description("Delete keys and print the number deleted. Exits with status 1 if no key matched.")
  .addOptions(RANGE_OPTIONS)
  .option("--prev-kv", "Print the deleted key-value pairs")
  .runs(async (line, io) => {
    const target = clientTargetOf(parseKeyRange(line));
    const prevKv = line.flag("prev-kv");
    const { deleted, revision, prevKvs } = await withClient(line, io, (client, signal) =>
      client.delete(target, { prevKv, signal }),
    );
    return {
      json: { deleted, revision, prevKvs: prevKv ? prevKvs.map(jsonKeyValue) : undefined },
      text: `${deleted}\n${prevKvs.map((kv) => formatPair(kv.keyBytes, kv.value)).join("")}`,
      isNegative: deleted === 0,
    };
  });

export const kvCommands: readonly CliCommand[] = [put, get, del];

export const compact: CliCommand = remoteCommand("compact <revision>")
  .alias("compaction")
  .description("Discard the history before REVISION.")
  .option("--physical", "With etcd, wait until the history is deleted. d-engine always frees it in the background")
  .runs(async (remote, line) => {
    const revision = line.positivePositional("revision");
    await remote.call("etcdserverpb.KV", "Compact", { revision, physical: line.flag("physical") });
    return { json: { compactRevision: revision }, text: `compacted to revision ${revision}\n` };
  });
