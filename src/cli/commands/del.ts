/** `del` deletes a key or a range. */
import { isJson, OUTPUT_OPTION, type ProgramCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { keyRangeOf, RANGE_OPTIONS } from "../key-range.ts";
import { jsonPair, shown } from "../output.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

export const del: ProgramCommand = {
  spec: {
    name: "del",
    summary: "Delete keys and print the number deleted. Exits with status 1 if no key matched.",
    words: [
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
  run: async (line, world) => {
    const range = keyRangeOf(line);
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("etcdserverpb.KV", "DeleteRange", { ...range, prev_kv: line.flag("prev-kv") });
      if (isJson(line, world)) {
        const prevKvs = line.flag("prev-kv") ? { prevKvs: answer.prev_kvs.map((kv) => jsonPair(kv, true)) } : {};
        await world.print(`${JSON.stringify({ deleted: answer.deleted, revision: answer.header?.revision, ...prevKvs })}\n`);
      } else {
        await world.print(`${answer.deleted}\n`);
        for (const kv of answer.prev_kvs) await world.print(`${shown(kv.key)}\n${shown(kv.value)}\n`);
      }
      return answer.deleted === 0 ? EXIT.no : EXIT.done;
    });
  },
};
