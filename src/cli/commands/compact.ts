/** `compact` removes the history before a revision. */
import type { CliCommand } from "../command.ts";
import { usageError } from "../exit.ts";
import { remoteCommand } from "../result-command.ts";

export const compact: CliCommand = remoteCommand("compact <revision>")
  .description("Discard the history before REVISION.")
  .option("--physical", "Wait until the space has been reclaimed")
  .runs(async (remote, line) => {
    const argument = line.positional("revision");
    const revision = /^\d+$/.test(argument) ? Number(argument) : Number.NaN;
    if (!Number.isSafeInteger(revision) || revision < 1) throw usageError("REVISION must be a positive integer");
    await remote.call("etcdserverpb.KV", "Compact", { revision, physical: line.flag("physical") });
    return { json: { compactRevision: revision }, text: `compacted to revision ${revision}\n` };
  });
