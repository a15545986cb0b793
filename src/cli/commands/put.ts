/** `put` writes a key. */
import { encodeText } from "../../host/text.ts";
import { readStdin, type CliCommand } from "../command.ts";
import { usageError } from "../exit.ts";
import { kvToJson, formatBytes } from "../output.ts";
import { remoteCommand } from "../result-command.ts";

export const put: CliCommand = remoteCommand("put <key> [value]")
  .description("Set the value of a key. If VALUE is omitted or -, it is read from standard input.")
  .option("--lease <id>", "Attach the key to this lease, so that it is deleted with the lease")
  .option("--prev-kv", "Also print the previous key-value pair")
  .option("--ignore-value", "Keep the key's current value")
  .option("--ignore-lease", "Keep the key's current lease")
  .runs(async (remote, line, io) => {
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
    const previousText = previous === undefined ? "" : `${formatBytes(previous.key)}\n${formatBytes(previous.value)}\n`;
    return { json: { revision, prevKv: previous && kvToJson(previous, true) }, text: `revision ${revision}\n${previousText}` };
  });

/** Accepts 1 to 16 hex digits, as etcdctl prints them. */
export function parseLeaseId(text: string): string {
  if (!/^[0-9a-f]{1,16}$/.test(text))
    throw usageError(`lease ID must be 1 to 16 lowercase hex digits, not ${JSON.stringify(text)}`);
  return text.padStart(16, "0");
}
