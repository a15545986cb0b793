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
      if (directories.length === 0) throw usageError("DIRECTORY is missing");
      const survivors: SurvivorReport[] = [];
      // Sequentially, because each inspection needs as much memory as a member.
      for (const directory of directories) survivors.push(await inspectSurvivor(directory, signal));
      const compared = compareSurvivors(survivors);
      await printAnswer(line, world, asJson(survivors, compared), asText(survivors, compared));
      return EXIT.done;
    }
    if (from === undefined) throw usageError("--from-survivor is missing, or --inspect");
    if (line.rest.length > 0) throw usageError(`${JSON.stringify(line.rest[0])} is one word too many`);
    const asks = !line.flag("yes");
    if (asks && !world.isTerminal.stdin)
      throw usageError("there is no terminal to ask at: say --yes if the majority is lost for good");
    const dataDir = line.text("data-dir");
    const recovered = await recoverIf({ from, signal, dataDir }, async (survivor) => {
      world.say(asText([survivor], compareSurvivors([survivor])).trimEnd());
      return !asks || isConfirmed(world);
    });
    if (recovered === undefined) {
      world.say("nothing was changed");
      return EXIT.no;
    }
    const { clusterId, revision, keys, kept } = recovered;
    const made = `a new cluster ${clusterId} of one member, with ${keys} keys at revision ${revision}, in ${dataDir ?? from}`;
    await printAnswer(line, world, recovered, `${made}\nthe old member is kept in ${kept}\n`);
    return EXIT.done;
  },
};

/** Only "yes" confirms. End of input or a signal counts as no. */
async function isConfirmed({ stdin, signal, say }: World): Promise<boolean> {
  say("Make a new cluster from it? Its old members can never come back to the new one. Type yes:");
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
    doubt === undefined ? [] : [`${directory} is a bad choice: ${doubt}.\n`],
  );
  const judged = `${doubts.join("")}${survivors.length === 1 ? "" : `${best.directory} is the best.\n`}`;
  if (isMajority)
    return `${shown}${judged}This is a majority of the voters: start them, and their cluster goes on. There is nothing to recover.\n`;
  const names = missing.map(({ name }) => name).join(", ");
  return `${shown}${judged}These voters are not here: ${names}. What only they had after entry ${best.last.index} is lost.
All entries up to there are kept. The last ones may include writes that no caller got an answer to.
`;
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
