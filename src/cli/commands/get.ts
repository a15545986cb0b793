/** `get` reads a key or a range. */
import type { ProtoMessage, MessageInit } from "../../wire/schema/messages.ts";
import type { KeyMeta, KeyRange } from "../../client/kv.ts";
import { withClient } from "../client.ts";
import { type CommandLine, parseInteger, choiceOption } from "../command-line.ts";
import { isJson, type CliCommand, type ProcessIo, defineCommand } from "../command.ts";
import { EXIT, usageError, type ExitCode } from "../exit.ts";
import { parseKeyRange, RANGE_OPTIONS, clientTargetOf } from "../key-range.ts";
import { kvToJson, formatBytes } from "../output.ts";
import { withRemote, REQUEST_OPTIONS } from "../remote.ts";

const SORT_TARGETS = ["key", "version", "create", "modify", "value"];

export const get: CliCommand = defineCommand("get [key] [end]", REQUEST_OPTIONS)
  .description("Get a key or a range of keys. Exits with status 1 if no key matches.")
  .addOptions(RANGE_OPTIONS)
  .option("--limit <n>", "Maximum number of results. Truncation is reported on standard error", parseInteger)
  .addOption(choiceOption("--sort-by <field>", "Field to sort by. Default: key", SORT_TARGETS))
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
  .runs(async (line, io) => {
    const request = buildRangeRequest(line);
    const json = isJson(line, io);
    const isSingleKey =
      line.optionalPositional("end") === undefined && !["prefix", "from-key", "all"].some((name) => line.flag(name));
    if (line.flag("raw") && (!isSingleKey || json || line.flag("count-only") || line.flag("keys-only")))
      throw usageError("--raw requires a single KEY and cannot be combined with other output options");
    // Text output can be streamed page by page. Sorting, counting and JSON need the whole response.
    const isPaged = !json && !line.flag("count-only") && request.sort_order === undefined && request.limit === 0;
    const target = clientTargetOf(parseKeyRange(line));
    if (isPaged && typeof target === "object" && !(target instanceof Uint8Array)) return printScan(target, request, line, io);
    return withRemote(line, io, async (remote) => {
      const response = await remote.call("etcdserverpb.KV", "Range", request);
      if (json) await io.print(`${JSON.stringify(toJson(response, line))}\n`);
      else if (line.flag("raw")) await io.print(response.kvs[0]?.value ?? "");
      else await printText(response, line, io);
      return response.count === 0 && !line.flag("count-only") ? EXIT.negative : EXIT.ok;
    });
  });

function printScan(
  range: KeyRange,
  request: MessageInit<"etcdserverpb.RangeRequest">,
  line: CommandLine,
  io: ProcessIo,
): Promise<ExitCode> {
  return withClient(line, io, async ({ client, signal }) => {
    const consistency = request.serializable === true ? "eventual" : "linearizable";
    const options = { consistency, revision: request.revision || undefined, signal } as const;
    const scan: AsyncIterable<KeyMeta & { readonly value?: Uint8Array }> =
      request.keys_only === true ? client.scan(range, { ...options, keysOnly: true }) : client.scan(range, options);
    let code: ExitCode = EXIT.negative;
    for await (const { keyBytes: key, value = new Uint8Array(0) } of scan) {
      code = EXIT.ok;
      await printPair({ key, value }, line, io);
      if (io.signal.aborted) break;
    }
    return code;
  });
}

function buildRangeRequest(line: CommandLine): MessageInit<"etcdserverpb.RangeRequest"> {
  const limit = line.number("limit") ?? 0;
  const revision = line.number("rev") ?? 0;
  if (limit < 0) throw usageError("--limit cannot be negative");
  if (revision < 0) throw usageError("--rev cannot be negative");
  const consistency = line.text("consistency");
  const isSorted = line.has("sort-by") || line.has("order");
  return {
    ...parseKeyRange(line),
    limit,
    revision,
    ...(isSorted
      ? { sort_order: line.text("order") === "descend" ? 2 : 1, sort_target: SORT_TARGETS.indexOf(line.text("sort-by") ?? "key") }
      : {}),
    keys_only: line.flag("keys-only"),
    count_only: line.flag("count-only"),
    serializable: consistency === "s" || consistency === "eventual",
  };
}

function toJson(response: ProtoMessage<"etcdserverpb.RangeResponse">, line: CommandLine): unknown {
  const revision = response.header?.revision;
  if (line.flag("count-only")) return { count: response.count, revision };
  return {
    kvs: response.kvs.map((kv) => kvToJson(kv, !line.flag("keys-only"))),
    count: response.count,
    more: response.more,
    revision,
  };
}

async function printText(response: ProtoMessage<"etcdserverpb.RangeResponse">, line: CommandLine, io: ProcessIo): Promise<void> {
  if (line.flag("count-only")) return io.print(`${response.count}\n`);
  for (const kv of response.kvs) await printPair(kv, line, io);
  if (response.more) io.printStderr(`showing ${response.kvs.length} of ${response.count} keys`);
}

function printPair(kv: Readonly<Record<"key" | "value", Uint8Array>>, line: CommandLine, io: ProcessIo): Promise<void> {
  const value = `${formatBytes(kv.value)}\n`;
  if (line.flag("print-value-only")) return io.print(value);
  return io.print(line.flag("keys-only") ? `${formatBytes(kv.key)}\n` : `${formatBytes(kv.key)}\n${value}`);
}
