/** `put` writes a key. */
import { encodeText } from "../../host/text.ts";
import { OUTPUT_OPTION, readStdin, printResult, type CliCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { kvToJson, formatBytes } from "../output.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

export const put: CliCommand = {
  spec: {
    name: "put",
    summary: "Set the value of a key. If VALUE is omitted or -, it is read from standard input.",
    positionals: [{ name: "key" }, { name: "value", optional: true }],
    options: [
      { name: "lease", kind: "text", value: "ID", help: "Attach the key to this lease, so that it is deleted with the lease" },
      { name: "prev-kv", kind: "flag", help: "Also print the previous key-value pair" },
      { name: "ignore-value", kind: "flag", help: "Keep the key's current value" },
      { name: "ignore-lease", kind: "flag", help: "Keep the key's current lease" },
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, io) => {
    const key = encodeText(line.positional("key"));
    const argument = line.optionalPositional("value");
    const ignoresValue = line.flag("ignore-value");
    if (ignoresValue && argument !== undefined) throw usageError("VALUE cannot be used with --ignore-value");
    const value = ignoresValue
      ? new Uint8Array(0)
      : argument === undefined || argument === "-"
        ? await readStdin(io)
        : encodeText(argument);
    const lease = line.text("lease");
    return withRemote(line, io, async (remote) => {
      const response = await remote.call("etcdserverpb.KV", "Put", {
        key,
        value,
        lease: lease === undefined ? undefined : parseLeaseId(lease),
        prev_kv: line.flag("prev-kv"),
        ignore_value: ignoresValue,
        ignore_lease: line.flag("ignore-lease"),
      });
      const previous = response.prev_kv;
      const revision = response.header?.revision;
      await printResult(
        line,
        io,
        { revision, ...(previous === undefined ? {} : { prevKv: kvToJson(previous, true) }) },
        previous === undefined
          ? `revision ${revision}\n`
          : `revision ${revision}\n${formatBytes(previous.key)}\n${formatBytes(previous.value)}\n`,
      );
      return EXIT.ok;
    });
  },
};

/** Accepts 1 to 16 hex digits, as etcdctl prints them. */
export function parseLeaseId(text: string): string {
  if (!/^[0-9a-f]{1,16}$/.test(text))
    throw usageError(`lease ID must be 1 to 16 lowercase hex digits, not ${JSON.stringify(text)}`);
  return text.padStart(16, "0");
}
