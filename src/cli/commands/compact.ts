/** `compact` removes the history before a revision. */
import { REQUEST_OPTIONS, withRemote } from "../remote.ts";
import { printResult, type CliCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";

export const compact: CliCommand = {
  spec: {
    name: "compact",
    summary: "Discard the history before REVISION.",
    positionals: [{ name: "revision" }],
    options: [{ name: "physical", kind: "flag", help: "Wait until the space has been reclaimed" }, ...REQUEST_OPTIONS],
  },
  run: async (line, io) => {
    const argument = line.positional("revision");
    const revision = /^\d+$/.test(argument) ? Number(argument) : Number.NaN;
    if (!Number.isSafeInteger(revision) || revision < 1) throw usageError("REVISION must be a positive integer");
    return withRemote(line, io, async (remote) => {
      await remote.call("etcdserverpb.KV", "Compact", { revision, physical: line.flag("physical") });
      await printResult(line, io, { compactRevision: revision }, `compacted to revision ${revision}\n`);
      return EXIT.ok;
    });
  },
};
