/** `recover` starts a new cluster from one member's disk, for disaster recovery after quorum loss. */
import { createInterface } from "node:readline";
import type { SurvivorReport, SurvivorsCompared } from "../../client/opening/recover.ts";
import { OUTPUT_OPTION, printAnswer, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { table } from "../output.ts";

export const recover: ProgramCommand = {
  spec: {
    name: "recover",
    summary: "Create a single-member cluster from a surviving member's data after permanent quorum loss.",
    words: [{ name: "directory", optional: true, rest: "words" }],
    options: [
      {
        name: "inspect",
        kind: "flag",
        help: "Report the contents of the data directories DIRECTORY... and the best one to recover from",
      },
      {
        name: "from-survivor",
        kind: "text",
        value: "DIRECTORY",
        help: "Create the new cluster from this data directory, after confirmation",
      },
      {
        name: "data-dir",
        kind: "text",
        value: "DIRECTORY",
        help: "Data directory for the new member. Default: in place, with the old files kept in before-ID",
      },
      { name: "yes", kind: "flag", help: "Skip the confirmation prompt" },
      OUTPUT_OPTION,
    ],
    notes: [
      "First inspect the disk of every surviving member, including learners: d-engine recover --inspect DIRECTORY...",
      "Then create the new cluster from the best one, start it, and add members with --join.",
      "The new cluster has a different ID, so the lost members can never rejoin it. Its revision is bumped by 1000000000.",
    ],
  },
  run: async (line, world) => {
    const from = line.text("from-survivor");
    const { signal } = world;
    // Loaded lazily, so that other commands start faster.
    const { compareSurvivors, inspectSurvivor, recoverIf } = await import("../../client/opening/recover.ts");
    if (line.flag("inspect")) {
      const directories = [...(from === undefined ? [] : [from]), ...line.rest];
      if (directories.length === 0) throw usageError("missing argument DIRECTORY");
      const survivors: SurvivorReport[] = [];
      // Sequentially, because each inspection needs as much memory as a member.
      for (const directory of directories) survivors.push(await inspectSurvivor(directory, signal));
      const compared = compareSurvivors(survivors);
      await printAnswer(line, world, asJson(survivors, compared), asText(survivors, compared));
      return EXIT.done;
    }
    if (from === undefined) throw usageError("either --from-survivor or --inspect is required");
    if (line.rest.length > 0) throw usageError(`unexpected argument ${JSON.stringify(line.rest[0])}`);
    const asks = !line.flag("yes");
    if (asks && !world.isTerminal.stdin)
      throw usageError("cannot prompt for confirmation without a terminal: pass --yes if quorum is permanently lost");
    const dataDir = line.text("data-dir");
    const recovered = await recoverIf({ from, signal, dataDir }, async (survivor) => {
      world.say(asText([survivor], compareSurvivors([survivor])).trimEnd());
      return !asks || isConfirmed(world);
    });
    if (recovered === undefined) {
      world.say("aborted: nothing was changed");
      return EXIT.no;
    }
    const { clusterId, revision, keys, kept } = recovered;
    const made = `created single-member cluster ${clusterId} with ${keys} keys at revision ${revision} in ${dataDir ?? from}`;
    await printAnswer(line, world, recovered, `${made}\nthe old member's data is preserved in ${kept}\n`);
    return EXIT.done;
  },
};

/** Only "yes" confirms. End of input or a signal counts as no. */
async function isConfirmed({ stdin, signal, say }: World): Promise<boolean> {
  say("Create a new cluster from this data? Members of the old cluster can never rejoin it. Type yes to confirm:");
  const lines = createInterface({ input: stdin, signal });
  for await (const line of lines) return line.trim().toLowerCase() === "yes";
  return false;
}

const timeOf = ({ lastEntryAt }: SurvivorReport): string =>
  lastEntryAt === undefined ? "unknown" : new Date(lastEntryAt).toISOString();

function asText(survivors: readonly SurvivorReport[], { best, missing, isMajority }: SurvivorsCompared): string {
  const rows = survivors.map((survivor) => {
    const { directory, identity, last, stored, revision, keys } = survivor;
    return [
      directory,
      `${identity.name} (${identity.memberId})`,
      identity.clusterId,
      String(last.term),
      String(last.index),
      timeOf(survivor),
      String(revision),
      String(keys),
      `entry ${stored.index}, revision ${stored.revision}`,
    ];
  });
  const shown = table([
    ["directory", "member", "cluster", "term", "last entry", "written", "revision", "keys", "stored state"],
    ...rows,
  ]);
  const doubts = survivors.flatMap(({ directory, doubt }) =>
    doubt === undefined ? [] : [`${directory} is not recommended: ${doubt}.\n`],
  );
  const judged = `${doubts.join("")}${survivors.length === 1 ? "" : `${best.directory} is the best to recover from.\n`}`;
  if (isMajority)
    return `${shown}${judged}These members form a quorum: start them and the cluster resumes. No recovery is needed.\n`;
  const names = missing.map(({ name }) => name).join(", ");
  return `${shown}${judged}Missing voters: ${names}. Entries after ${best.last.index} that only they had are lost.\nAll entries up to that index are preserved. The last ones may include writes that were never acknowledged.\n`;
}

function asJson(survivors: readonly SurvivorReport[], { best, missing, isMajority }: SurvivorsCompared): unknown {
  return {
    survivors: survivors.map(({ directory, identity, last, stored, lastEntryAt, revision, keys, doubt }) => {
      const { memberId, name, clusterId } = identity;
      return { directory, memberId, name, clusterId, last, lastEntryAt, revision, keys, stored, doubt };
    }),
    best: best.directory,
    missing: missing.map(({ id, name }) => ({ id, name })),
    isMajority,
  };
}
