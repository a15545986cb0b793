/** `del` deletes a key or a range. */
import { isJson, type CliCommand, defineCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { parseKeyRange, RANGE_OPTIONS } from "../key-range.ts";
import { kvToJson, formatBytes } from "../output.ts";
import { withRemote, REQUEST_OPTIONS } from "../remote.ts";

export const del: CliCommand = defineCommand("del [key] [end]", REQUEST_OPTIONS)
  .description("Delete keys and print the number deleted. Exits with status 1 if no key matched.")
  .addOptions(RANGE_OPTIONS)
  .option("--prev-kv", "Print the deleted key-value pairs")
  .runs(async (line, io) => {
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
  });
