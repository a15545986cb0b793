/** `compact` removes the history before a revision. */
import type { CliCommand } from "../command.ts";
import { remoteCommand } from "../remote.ts";

export const compact: CliCommand = remoteCommand("compact <revision>")
  .description("Discard the history before REVISION.")
  .option("--physical", "Wait until the space has been reclaimed")
  .runs(async (remote, line) => {
    const revision = line.positivePositional("revision");
    await remote.call("etcdserverpb.KV", "Compact", { revision, physical: line.flag("physical") });
    return { json: { compactRevision: revision }, text: `compacted to revision ${revision}\n` };
  });
