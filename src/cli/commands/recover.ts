/** `recover` starts a new cluster from one member's disk, for disaster recovery after quorum loss. */
import type { RecoveryCandidate, RecoveryComparison } from "../../recovery/recover.ts";
import { OUTPUT_OPTION, defineCommand, type CliCommand, parseInteger } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { formatTable } from "../output.ts";
import { readReply } from "../input.ts";

// The engine is loaded lazily, so that other commands start faster.
export const survivorInspect: CliCommand = defineCommand("survivor inspect <directory...>", [OUTPUT_OPTION])
  .description("Report the contents of surviving members' data directories, and the best one to recover from.")
  .runs(async (line, io) => {
    const { compareRecoveryCandidates, inspectRecoveryCandidate } = await import("../../recovery/recover.ts");
    const survivors: RecoveryCandidate[] = [];
    // Sequentially, because each inspection needs as much memory as a member.
    for (const directory of line.rest) survivors.push(await inspectRecoveryCandidate(directory, io.signal));
    const comparison = compareRecoveryCandidates(survivors);
    return { json: reportToJson(survivors, comparison), text: formatReport(survivors, comparison) };
  });

export const recover: CliCommand = defineCommand("recover", [OUTPUT_OPTION])
  .description("Create a single-member cluster from a surviving member's data after permanent quorum loss.")
  .notes(
    "First inspect the disk of every surviving member, including learners: d-engine survivor inspect DIRECTORY...",
    "Then create the new cluster from the best one, start it, and add members with --join.",
    "The new cluster has a different ID, so the lost members can never rejoin it. " +
      "Its revision is the current time in microseconds.",
  )
  .requiredOption("--from-survivor <directory>", "Create the new cluster from this data directory, after confirmation")
  .option("--data-dir <directory>", "Data directory for the new member. Default: in place, with the old files kept in before-ID")
  .option("--before-entry <index>", "Leave out this log entry, which an error has named, and all later ones", parseInteger)
  .option("--hot-copy", "The directory was copied while its member was running: use the newest consistent state in it")
  .option("-y, --yes", "Skip the confirmation prompt")
  .runs(async (line, io) => {
    const { compareRecoveryCandidates, recoverWithConfirmation } = await import("../../recovery/recover.ts");
    const from = line.text("from-survivor")!;
    const needsConfirmation = !line.flag("yes");
    if (needsConfirmation && !io.isTerminal.stdin)
      throw usageError("cannot prompt for confirmation without a terminal: pass --yes if quorum is permanently lost");
    const dataDir = line.text("data-dir");
    const beforeEntry = line.number("before-entry");
    const hotCopy = line.flag("hot-copy");
    const recovered = await recoverWithConfirmation(
      { from, signal: io.signal, dataDir, beforeEntry, hotCopy },
      async (survivor) => {
        io.printStderr(
          hotCopy ? describeHotCopy(survivor) : formatReport([survivor], compareRecoveryCandidates([survivor])).trimEnd(),
        );
        if (!needsConfirmation) return true;
        io.printStderr(
          "Create a new cluster from this data? Members of the old cluster can never rejoin it. Type yes to confirm:",
        );
        return (await readReply(io)) === "yes";
      },
    );
    if (recovered === undefined) {
      io.printStderr("aborted: nothing was changed");
      return EXIT.negative;
    }
    const { clusterId, revision, keys, oldDataDir, warnings = [] } = recovered;
    for (const warning of warnings) io.printStderr(warning);
    const summary = `created single-member cluster ${clusterId} with ${keys} keys at revision ${revision} in ${dataDir ?? from}`;
    return { json: recovered, text: `${summary}\nthe old member's data is preserved in ${oldDataDir}\n` };
  });

function describeHotCopy({ identity, keys, lastEntryAt }: RecoveryCandidate): string {
  const time = lastEntryAt === undefined ? "an unknown time" : new Date(lastEntryAt).toISOString();
  const state = `This copy of member ${identity.name} has a consistent state with ${keys} keys, last written at ${time}.`;
  return `${state} All later writes are lost.`;
}

function formatReport(survivors: readonly RecoveryCandidate[], { best, missing, hasQuorum }: RecoveryComparison): string {
  const rows = survivors.map(({ directory, identity, last, lastEntryAt, stored, revision, keys }) => {
    const member = `${identity.name} (${identity.memberId})`;
    const written = lastEntryAt === undefined ? "unknown" : new Date(lastEntryAt).toISOString();
    const state = `entry ${stored.index}, revision ${stored.revision}`;
    return [directory, member, identity.clusterId, last.term, last.index, written, revision, keys, state];
  });
  const tableText = formatTable([
    ["directory", "member", "cluster", "term", "last entry", "written", "revision", "keys", "stored state"],
    ...rows,
  ]);
  const warnings = survivors.flatMap(({ directory, warning }) =>
    warning === undefined ? [] : [`${directory} is not recommended: ${warning}.\n`],
  );
  const verdict = `${warnings.join("")}${survivors.length === 1 ? "" : `${best.directory} is the best to recover from.\n`}`;
  if (best.leftOut !== undefined) {
    const { firstEntry, lastEntry, commands } = best.leftOut;
    const loss = `This state leaves out entries ${firstEntry} to ${lastEntry}, with ${commands} commands.\n`;
    return `${tableText}${verdict}${loss}${best.failure === undefined ? "" : `${best.failure}\n`}`;
  }
  const { superseded } = best.identity;
  if (superseded !== undefined)
    return `${tableText}${verdict}${best.directory} cannot start as its member again: ${superseded}.\n`;
  if (hasQuorum)
    return `${tableText}${verdict}These members form a quorum: start them and the cluster resumes. No recovery is needed.\n`;
  const names = missing.map(({ name }) => name).join(", ");
  return (
    `${tableText}${verdict}Missing voters: ${names}. Entries after ${best.last.index} that only they had are lost.\n` +
    "All entries up to that index are preserved. The last ones may include writes that were never acknowledged.\n"
  );
}

function reportToJson(survivors: readonly RecoveryCandidate[], { best, missing, hasQuorum }: RecoveryComparison): unknown {
  return {
    survivors: survivors.map(({ directory, identity, last, stored, lastEntryAt, revision, keys, warning, leftOut, failure }) => {
      const { memberId, name, clusterId } = identity;
      return { directory, memberId, name, clusterId, last, lastEntryAt, revision, keys, stored, warning, leftOut, failure };
    }),
    best: best.directory,
    missing: missing.map(({ id, name }) => ({ id, name })),
    hasQuorum,
  };
}
