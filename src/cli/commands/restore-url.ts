/** The part of `snapshot restore` that restores a continuous backup. */
import { Option } from "commander";
import type { BucketRestoreOptions } from "../../index.ts";
import { parsePastTime } from "../../host/time-text.ts";
import { BACKUP_LOCATION_OPTIONS, readBackupLocation } from "../backup-location.ts";
import type { ProcessIo } from "../command.ts";
import { usageError } from "../exit.ts";
import { formatSize, formatTable } from "../output.ts";
import { parseInteger, type CommandLine } from "../command-line.ts";
import { withProgressBar } from "../progress-bar.ts";
import type { CommandResult } from "../result-command.ts";

export const RESTORE_URL_OPTIONS: readonly Option[] = [
  new Option("--to-revision <revision>", "With a URL, the revision to restore. Default: the newest").argParser(parseInteger),
  new Option("--to-time <time>", 'With a URL, the time to restore: ISO 8601, or text such as "10 minutes ago"'),
  new Option("--dry-run", "With a URL, replay the backup and print the plan, but write nothing"),
  ...BACKUP_LOCATION_OPTIONS,
];

/** Throws if a restore from a file was given an option that it would ignore. */
export function rejectUrlOptions(line: CommandLine): void {
  const given = RESTORE_URL_OPTIONS.find((option) => (option.required ? line.has(option.name()) : line.flag(option.name())));
  if (given !== undefined) throw usageError(`${given.long} requires the URL of a continuous backup, not a file`);
}

export async function restoreUrl(
  url: string,
  member: Pick<BucketRestoreOptions, "name" | "bootstrap"> & { readonly dataDir: string },
  line: CommandLine,
  io: ProcessIo,
): Promise<CommandResult> {
  const [time, toRevision, dryRun] = [line.text("to-time"), line.number("to-revision"), line.flag("dry-run")];
  if (time !== undefined && toRevision !== undefined) throw usageError("--to-time cannot be combined with --to-revision");
  const toTime = time === undefined ? undefined : new Date(parsePastTime(time, "--to-time", Date.now()));
  const options = {
    ...member,
    from: readBackupLocation(url, line),
    toRevision,
    toTime,
    timeline: line.text("timeline"),
    bumpRevision: line.number("bump-revision"),
    dryRun,
    signal: io.signal,
  };
  const { Engine } = await import("../../index.ts");
  const restored = await withProgressBar("restoring", io, (onProgress) => Engine.restore({ ...options, onProgress }));
  const { source, keys, revision } = restored;
  const plan = formatTable([
    ["timeline", source.timeline],
    ["revision", `${source.revision}${source.writtenAt === undefined ? "" : `, written at ${source.writtenAt.toISOString()}`}`],
    ["objects", `the base at revision ${source.baseRevision} and ${source.increments} increments, ${formatSize(source.bytes)}`],
  ]);
  const outcome = `${dryRun ? "would restore" : "restored"} ${keys} keys at revision ${revision} to ${member.dataDir}\n`;
  return { json: { dataDir: member.dataDir, dryRun, ...restored }, text: plan + outcome };
}
