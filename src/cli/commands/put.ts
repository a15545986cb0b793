/** `put` writes a key. */
import { encodeText } from "../../host/text.ts";
import { OUTPUT_OPTION, readStdin, printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { jsonPair, shown } from "../output.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

export const put: ProgramCommand = {
  spec: {
    name: "put",
    summary: "Set the value of a key. If VALUE is omitted or -, it is read from standard input.",
    words: [{ name: "key" }, { name: "value", optional: true }],
    options: [
      { name: "lease", kind: "text", value: "ID", help: "Attach the key to this lease, so that it is deleted with the lease" },
      { name: "prev-kv", kind: "flag", help: "Also print the previous key-value pair" },
      { name: "ignore-value", kind: "flag", help: "Keep the key's current value" },
      { name: "ignore-lease", kind: "flag", help: "Keep the key's current lease" },
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const key = encodeText(line.word("key"));
    const word = line.optionalWord("value");
    const ignoresValue = line.flag("ignore-value");
    if (ignoresValue && word !== undefined) throw usageError("VALUE cannot be used with --ignore-value");
    const value = ignoresValue
      ? new Uint8Array(0)
      : word === undefined || word === "-"
        ? await readStdin(world)
        : encodeText(word);
    const lease = line.text("lease");
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("etcdserverpb.KV", "Put", {
        key,
        value,
        lease: lease === undefined ? undefined : leaseId(lease),
        prev_kv: line.flag("prev-kv"),
        ignore_value: ignoresValue,
        ignore_lease: line.flag("ignore-lease"),
      });
      const before = answer.prev_kv;
      const revision = answer.header?.revision;
      await printAnswer(
        line,
        world,
        { revision, ...(before === undefined ? {} : { prevKv: jsonPair(before, true) }) },
        before === undefined ? `revision ${revision}\n` : `revision ${revision}\n${shown(before.key)}\n${shown(before.value)}\n`,
      );
      return EXIT.done;
    });
  },
};

/** Accepts 1 to 16 hex digits, as etcdctl prints them. */
export function leaseId(text: string): string {
  if (!/^[0-9a-f]{1,16}$/.test(text))
    throw usageError(`lease ID must be 1 to 16 lowercase hex digits, not ${JSON.stringify(text)}`);
  return text.padStart(16, "0");
}
