/** Offline commands that read a continuous backup. */
import { BACKUP_LOCATION_OPTIONS, readBackupLocation } from "../backup-source.ts";
import { defineCommand, OUTPUT_OPTION, type CliCommand } from "../command.ts";
import { negativeError } from "../exit.ts";
import { formatSize, formatTable, withProgressBar } from "../output.ts";

const backupList = defineCommand("backup list <url>", [OUTPUT_OPTION])
  .description("List the revisions and times that can be restored from the continuous backup at URL.")
  .runs(async (line, io) => {
    const url = line.positional("url");
    const { withBackupReader } = await import("../../backup/read-backup.ts");
    const { readTimelines } = await import("../../backup/timeline.ts");
    const timelines = readTimelines(await withBackupReader({ url }, { signal: io.signal }, (reader) => reader.list()));
    const ranges = timelines.flatMap((timeline) =>
      [...new Set(timeline.uploads.map(({ keyId }) => keyId))]
        .flatMap((keyId) => timeline.chains(keyId))
        .map((chain) => {
          const base = chain[0];
          const tip = chain.at(-1)!;
          return {
            timeline: timeline.id,
            fromRevision: base.revision,
            toRevision: tip.revision,
            fromTime: new Date(base.timeMs).toISOString(),
            toTime: new Date(Math.max(base.timeMs, tip.timeMs)).toISOString(),
            bytes: chain.reduce((sum, { bytes }) => sum + bytes, 0),
            key: base.keyId,
          };
        }),
    );
    if (ranges.length === 0) throw negativeError(`${url} has no restorable backup`);
    ranges.sort((a, b) => a.fromTime.localeCompare(b.fromTime));
    const rows = ranges.map(({ timeline, fromRevision, toRevision, fromTime, toTime, bytes, key }) => {
      return [timeline, `${fromRevision} to ${toRevision}`, fromTime, toTime, formatSize(bytes), key];
    });
    return { json: { ranges }, text: formatTable([["TIMELINE", "REVISIONS", "FROM", "TO", "SIZE", "KEY"], ...rows]) };
  });

const backupVerify = defineCommand("backup verify <url>", [OUTPUT_OPTION])
  .description("Rehearse a restore of the continuous backup at URL in memory, and compare its hashes with those of the cluster.")
  .notes(
    "Each base records the hash of the cluster's state. The printed hash equals that of endpoint hashkv at the printed revision.",
  )
  .addOptions(BACKUP_LOCATION_OPTIONS)
  .runs(async (line, io) => {
    const location = readBackupLocation(line.positional("url"), line, io);
    const { withBackupReader } = await import("../../backup/read-backup.ts");
    const { verifyTimeline } = await import("../../backup/restore/verify.ts");
    const result = await withProgressBar("verifying", io, (onProgress) =>
      withBackupReader(location, { signal: io.signal, onProgress }, (reader) => verifyTimeline(reader, line.text("timeline"))),
    );
    const rows = [
      ["timeline", result.timeline],
      ["revisions", result.ranges.map(({ from, to }) => `${from} to ${to}`).join(", then a gap, then ")],
      ["keys", result.keys],
      ["hash", `${result.hash} at revision ${result.revision}`],
      ["verified", `${result.objects} objects and ${result.hashesCompared} state hashes`],
    ];
    return { json: result, text: formatTable(rows) };
  });

export const backupCommands: readonly CliCommand[] = [backupList, backupVerify];
