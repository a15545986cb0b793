/** `put` writes a key. */
import { encodeText } from "../../host/text.ts";
import { OUTPUT_OPTION, readStdin, printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { jsonPair, shown } from "../output.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

export const put: ProgramCommand = {
  spec: {
    name: "put",
    summary: "Sets a key. If VALUE is missing or -, the value is read from standard input.",
    words: [{ name: "key" }, { name: "value", optional: true }],
    options: [
      { name: "lease", kind: "text", value: "ID", help: "Deletes the key when this lease ends" },
      { name: "prev-kv", kind: "flag", help: "Also shows the pair as it was before" },
      { name: "ignore-value", kind: "flag", help: "Keeps the value that the key has" },
      { name: "ignore-lease", kind: "flag", help: "Keeps the lease that the key has" },
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const key = encodeText(line.word("key"));
    const word = line.optionalWord("value");
    const ignoresValue = line.flag("ignore-value");
    if (ignoresValue && word !== undefined) throw usageError("--ignore-value takes no VALUE");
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
    throw usageError(`a lease's ID must be 1 to 16 lower-case hex digits, not ${JSON.stringify(text)}`);
  return text.padStart(16, "0");
}
