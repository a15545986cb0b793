/** `get` reads a key or a range. */
import type { ProtoMessage, MessageInit } from "../../api/schema/messages.ts";
import type { KeyMeta, KeyRange } from "../../client/kv.ts";
import { withClient } from "../client.ts";
import type { CommandLine } from "../command-line.ts";
import { isJson, OUTPUT_OPTION, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError, type ExitCode } from "../exit.ts";
import { keyRangeOf, RANGE_OPTIONS, clientTargetOf } from "../key-range.ts";
import { jsonPair, shown } from "../output.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

const TARGETS = ["key", "version", "create", "modify", "value"];

export const get: ProgramCommand = {
  spec: {
    name: "get",
    summary: "Get a key or a range of keys. Exits with status 1 if no key matches.",
    words: [
      { name: "key", optional: true },
      { name: "end", optional: true },
    ],
    options: [
      ...RANGE_OPTIONS,
      { name: "limit", kind: "number", help: "Maximum number of results. Truncation is reported on standard error" },
      { name: "sort-by", kind: "text", choices: TARGETS, help: "Field to sort by. Default: key" },
      { name: "order", kind: "text", choices: ["ascend", "descend"], help: "Sort order. Default: ascend" },
      { name: "keys-only", kind: "flag", help: "Print only the keys" },
      { name: "count-only", kind: "flag", help: "Print only the number of keys" },
      { name: "print-value-only", kind: "flag", help: "Print only the values, one per line" },
      { name: "raw", kind: "flag", help: "Write the raw bytes of the value, with no trailing newline. Requires a single KEY" },
      { name: "rev", kind: "number", value: "REVISION", help: "Revision to read at" },
      {
        name: "consistency",
        kind: "text",
        choices: ["l", "s", "linearizable", "eventual"],
        help: "Read consistency: l and linearizable require a quorum; s and eventual do not. Default: linearizable",
      },
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const request = rangeRequestOf(line);
    const json = isJson(line, world);
    const isOne = line.optionalWord("end") === undefined && !["prefix", "from-key", "all"].some((name) => line.flag(name));
    if (line.flag("raw") && (!isOne || json || line.flag("count-only") || line.flag("keys-only")))
      throw usageError("--raw requires a single KEY and cannot be combined with other output options");
    // Text output can be streamed page by page. Sorting, counting and JSON need the whole response.
    const isPaged = !json && !line.flag("count-only") && request.sort_order === undefined && request.limit === 0;
    const target = clientTargetOf(keyRangeOf(line));
    if (isPaged && typeof target === "object" && !(target instanceof Uint8Array)) return printScan(target, request, line, world);
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("etcdserverpb.KV", "Range", request);
      if (json) await world.print(`${JSON.stringify(asJson(answer, line))}\n`);
      else if (line.flag("raw")) await world.print(answer.kvs[0]?.value ?? "");
      else await printText(answer, line, world);
      return answer.count === 0 && !line.flag("count-only") ? EXIT.no : EXIT.done;
    });
  },
};

function printScan(
  range: KeyRange,
  request: MessageInit<"etcdserverpb.RangeRequest">,
  line: CommandLine,
  world: World,
): Promise<ExitCode> {
  return withClient(line, world, async ({ client, signal }) => {
    const consistency = request.serializable === true ? "eventual" : "linearizable";
    const options = { consistency, revision: request.revision || undefined, signal } as const;
    const scan: AsyncIterable<KeyMeta & { readonly value?: Uint8Array }> =
      request.keys_only === true ? client.scan(range, { ...options, keysOnly: true }) : client.scan(range, options);
    let code: ExitCode = EXIT.no;
    for await (const { keyBytes: key, value = new Uint8Array(0) } of scan) {
      code = EXIT.done;
      await printPair({ key, value }, line, world);
      if (world.signal.aborted) break;
    }
    return code;
  });
}

function rangeRequestOf(line: CommandLine): MessageInit<"etcdserverpb.RangeRequest"> {
  const limit = line.number("limit") ?? 0;
  const revision = line.number("rev") ?? 0;
  if (limit < 0) throw usageError("--limit cannot be negative");
  if (revision < 0) throw usageError("--rev cannot be negative");
  const consistency = line.text("consistency");
  const sorts = line.has("sort-by") || line.has("order");
  return {
    ...keyRangeOf(line),
    limit,
    revision,
    ...(sorts
      ? { sort_order: line.text("order") === "descend" ? 2 : 1, sort_target: TARGETS.indexOf(line.text("sort-by") ?? "key") }
      : {}),
    keys_only: line.flag("keys-only"),
    count_only: line.flag("count-only"),
    serializable: consistency === "s" || consistency === "eventual",
  };
}

function asJson(answer: ProtoMessage<"etcdserverpb.RangeResponse">, line: CommandLine): unknown {
  const revision = answer.header?.revision;
  if (line.flag("count-only")) return { count: answer.count, revision };
  return { kvs: answer.kvs.map((kv) => jsonPair(kv, !line.flag("keys-only"))), count: answer.count, more: answer.more, revision };
}

async function printText(answer: ProtoMessage<"etcdserverpb.RangeResponse">, line: CommandLine, world: World): Promise<void> {
  if (line.flag("count-only")) return world.print(`${answer.count}\n`);
  for (const kv of answer.kvs) await printPair(kv, line, world);
  if (answer.more) world.say(`showing ${answer.kvs.length} of ${answer.count} keys`);
}

function printPair(kv: Readonly<Record<"key" | "value", Uint8Array>>, line: CommandLine, world: World): Promise<void> {
  const value = `${shown(kv.value)}\n`;
  if (line.flag("print-value-only")) return world.print(value);
  return world.print(line.flag("keys-only") ? `${shown(kv.key)}\n` : `${shown(kv.key)}\n${value}`);
}
