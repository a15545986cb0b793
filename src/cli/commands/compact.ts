/** `compact` removes the history before a revision. */
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";

export const compact: ProgramCommand = {
  spec: {
    name: "compact",
    summary: "Discard the history before REVISION.",
    words: [{ name: "revision" }],
    options: [{ name: "physical", kind: "flag", help: "Wait until the space has been reclaimed" }, ...ASKING_OPTIONS],
  },
  run: async (line, world) => {
    const word = line.word("revision");
    const revision = /^\d+$/.test(word) ? Number(word) : Number.NaN;
    if (!Number.isSafeInteger(revision) || revision < 1) throw usageError("REVISION must be a positive integer");
    return withRemote(line, world, async (remote) => {
      await remote.call("etcdserverpb.KV", "Compact", { revision, physical: line.flag("physical") });
      await printAnswer(line, world, { compactRevision: revision }, `compacted to revision ${revision}\n`);
      return EXIT.done;
    });
  },
};
