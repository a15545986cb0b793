/** `del` deletes a key or a range. */
import { isJson, OUTPUT_OPTION, type CliCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { parseKeyRange, RANGE_OPTIONS } from "../key-range.ts";
import { kvToJson, formatBytes } from "../output.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

export const del: CliCommand = {
  spec: {
    name: "del",
    summary: "Delete keys and print the number deleted. Exits with status 1 if no key matched.",
    positionals: [
      { name: "key", optional: true },
      { name: "end", optional: true },
    ],
    options: [
      ...RANGE_OPTIONS,
      { name: "prev-kv", kind: "flag", help: "Print the deleted key-value pairs" },
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, io) => {
    const range = parseKeyRange(line);
    return withRemote(line, io, async (remote) => {
      const response = await remote.call("etcdserverpb.KV", "DeleteRange", { ...range, prev_kv: line.flag("prev-kv") });
      if (isJson(line, io)) {
        const prevKvs = line.flag("prev-kv") ? { prevKvs: response.prev_kvs.map((kv) => kvToJson(kv, true)) } : {};
        await io.print(`${JSON.stringify({ deleted: response.deleted, revision: response.header?.revision, ...prevKvs })}\n`);
      } else {
        await io.print(`${response.deleted}\n`);
        for (const kv of response.prev_kvs) await io.print(`${formatBytes(kv.key)}\n${formatBytes(kv.value)}\n`);
      }
      return response.deleted === 0 ? EXIT.negative : EXIT.ok;
    });
  },
};
