/** `recover` starts a new cluster from one member's disk, for disaster recovery after quorum loss. */
import { createInterface } from "node:readline";
import type { RecoveryCandidate, RecoveryComparison } from "../../engine/recover.ts";
import { OUTPUT_OPTION, printResult, type CliCommand, type ProcessIo, defineCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { formatTable } from "../output.ts";

// The engine is loaded lazily, so that other commands start faster.
export const survivorInspect: CliCommand = defineCommand("survivor inspect <directory...>", [OUTPUT_OPTION])
  .description("Report the contents of surviving members' data directories, and the best one to recover from.")
  .runs(async (line, io) => {
    const { compareRecoveryCandidates, inspectRecoveryCandidate } = await import("../../engine/recover.ts");
    const survivors: RecoveryCandidate[] = [];
    // Sequentially, because each inspection needs as much memory as a member.
    for (const directory of line.rest) survivors.push(await inspectRecoveryCandidate(directory, io.signal));
    const comparison = compareRecoveryCandidates(survivors);
    await printResult(line, io, reportToJson(survivors, comparison), formatReport(survivors, comparison));
    return EXIT.ok;
  });

export const recover: CliCommand = defineCommand("recover", [OUTPUT_OPTION])
  .description("Create a single-member cluster from a surviving member's data after permanent quorum loss.")
  .notes(
    "First inspect the disk of every surviving member, including learners: d-engine survivor inspect DIRECTORY...",
    "Then create the new cluster from the best one, start it, and add members with --join.",
    "The new cluster has a different ID, so the lost members can never rejoin it. Its revision is the current time in microseconds.",
  )
  .requiredOption("--from-survivor <directory>", "Create the new cluster from this data directory, after confirmation")
  .option("--data-dir <directory>", "Data directory for the new member. Default: in place, with the old files kept in before-ID")
  .option("-y, --yes", "Skip the confirmation prompt")
  .runs(async (line, io) => {
    const { compareRecoveryCandidates, recoverWithConfirmation } = await import("../../engine/recover.ts");
    const from = line.text("from-survivor")!;
    const needsConfirmation = !line.flag("yes");
    if (needsConfirmation && !io.isTerminal.stdin)
      throw usageError("cannot prompt for confirmation without a terminal: pass --yes if quorum is permanently lost");
    const dataDir = line.text("data-dir");
    const recovered = await recoverWithConfirmation({ from, signal: io.signal, dataDir }, async (survivor) => {
      io.printStderr(formatReport([survivor], compareRecoveryCandidates([survivor])).trimEnd());
      return !needsConfirmation || promptForConfirmation(io);
    });
    if (recovered === undefined) {
      io.printStderr("aborted: nothing was changed");
      return EXIT.negative;
    }
    const { clusterId, revision, keys, oldDataDir, warnings = [] } = recovered;
    for (const warning of warnings) io.printStderr(warning);
    const summary = `created single-member cluster ${clusterId} with ${keys} keys at revision ${revision} in ${dataDir ?? from}`;
    await printResult(line, io, recovered, `${summary}\nthe old member's data is preserved in ${oldDataDir}\n`);
    return EXIT.ok;
  });

/** Only "yes" confirms. End of input or a signal counts as no. */
async function promptForConfirmation({ stdin, signal, printStderr }: ProcessIo): Promise<boolean> {
  printStderr("Create a new cluster from this data? Members of the old cluster can never rejoin it. Type yes to confirm:");
  const lines = createInterface({ input: stdin, signal });
  for await (const line of lines) return line.trim().toLowerCase() === "yes";
  return false;
}

const formatLastEntryTime = ({ lastEntryAt }: RecoveryCandidate): string =>
  lastEntryAt === undefined ? "unknown" : new Date(lastEntryAt).toISOString();

function formatReport(survivors: readonly RecoveryCandidate[], { best, missing, hasQuorum }: RecoveryComparison): string {
  const rows = survivors.map((survivor) => {
    const { directory, identity, last, stored, revision, keys } = survivor;
    return [
      directory,
      `${identity.name} (${identity.memberId})`,
      identity.clusterId,
      String(last.term),
      String(last.index),
      formatLastEntryTime(survivor),
      String(revision),
      String(keys),
      `entry ${stored.index}, revision ${stored.revision}`,
    ];
  });
  const tableText = formatTable([
    ["directory", "member", "cluster", "term", "last entry", "written", "revision", "keys", "stored state"],
    ...rows,
  ]);
  const warnings = survivors.flatMap(({ directory, warning }) =>
    warning === undefined ? [] : [`${directory} is not recommended: ${warning}.\n`],
  );
  const verdict = `${warnings.join("")}${survivors.length === 1 ? "" : `${best.directory} is the best to recover from.\n`}`;
  const { superseded } = best.identity;
  if (superseded !== undefined)
    return `${tableText}${verdict}${best.directory} cannot start as its member again: ${superseded}.\n`;
  if (hasQuorum)
    return `${tableText}${verdict}These members form a quorum: start them and the cluster resumes. No recovery is needed.\n`;
  const names = missing.map(({ name }) => name).join(", ");
  return `${tableText}${verdict}Missing voters: ${names}. Entries after ${best.last.index} that only they had are lost.\nAll entries up to that index are preserved. The last ones may include writes that were never acknowledged.\n`;
}

function reportToJson(survivors: readonly RecoveryCandidate[], { best, missing, hasQuorum }: RecoveryComparison): unknown {
  return {
    survivors: survivors.map(({ directory, identity, last, stored, lastEntryAt, revision, keys, warning }) => {
      const { memberId, name, clusterId } = identity;
      return { directory, memberId, name, clusterId, last, lastEntryAt, revision, keys, stored, warning };
    }),
    best: best.directory,
    missing: missing.map(({ id, name }) => ({ id, name })),
    hasQuorum,
  };
}
