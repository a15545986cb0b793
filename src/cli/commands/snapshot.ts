/** The `snapshot` commands save, inspect and restore backups. */
import { closeSync, fsyncSync, writeSync } from "node:fs";
import path from "node:path";
import {
  appendToList,
  OUTPUT_OPTION,
  parseInteger,
  defineCommand,
  type CliCommand,
  type ProcessIo,
  type CommandLine,
  type CommandResult,
} from "../command.ts";
import { EXIT, ExitError, usageError, errnoOf, blameUsage } from "../exit.ts";
import { formatSize, withProgressBar, formatTable } from "../output.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { messageOf } from "../../errors.ts";
import { openSync, renameSync, rmSync } from "../../host/files/node-files.ts";
import { Option } from "commander";
import { isBackupUrl, BACKUP_LOCATION_OPTIONS, readBackupLocation, withBackupFile } from "../backup-source.ts";
import { parseInitialCluster } from "../../options/peer-settings.ts";
import { parseList } from "../../options/setting-values.ts";
import type { BucketRestoreOptions } from "../../index.ts";
import { parsePastTime } from "../../host/time/time-text.ts";
import { remoteCommand } from "../remote.ts";

const save = remoteCommand("snapshot save <file>")
  .description("Save a backup of all data to FILE. FILE appears only once it is complete and synced to disk.")
  .runs(async (remote, line, io) => {
    const file = line.positional("file");
    const partial = `${file}.partial`;
    let bytes = 0;
    const fd = blameUsage(`failed to write ${partial}`, () => openSync(partial, "w", 0o600), errnoOf);
    try {
      await withProgressBar("saving", io, async (onProgress) => {
        const chunks = remote.stream("etcdserverpb.Maintenance", "Snapshot", {});
        for await (const { blob, remaining_bytes: remainingBytes } of chunks) {
          for (let offset = 0; offset < blob.length;) offset += writeSync(fd, blob, offset);
          bytes += blob.length;
          onProgress({ doneBytes: bytes, totalBytes: bytes + remainingBytes });
        }
      });
      fsyncSync(fd);
      renameSync(partial, file);
    } catch (error) {
      rmSync(partial, { force: true });
      throw error;
    } finally {
      closeSync(fd);
    }
    try {
      createNodeFileSystem().syncDirectory(path.dirname(file));
    } catch (cause) {
      throw new ExitError(
        EXIT.rejected,
        `${file} may not survive a power failure (${messageOf(cause)}); save it to another disk`,
      );
    }
    return { json: { file, bytes }, text: `saved ${formatSize(bytes)} to ${file}\n` };
  });

const SKIP_HASH_CHECK_OPTION = new Option(
  "--skip-hash-check",
  "Accept a file whose trailing SHA-256 is missing or wrong, such as a copy of etcd's member/snap/db",
);

const status = defineCommand("snapshot status <file>", [SKIP_HASH_CHECK_OPTION, OUTPUT_OPTION])
  .description("Verify the backup in FILE and summarize its contents.")
  .runs(async (line, io) => {
    // Loaded lazily, so that other commands start faster.
    const { loadSnapshot } = await import("../../recovery/restore.ts");
    const backup = await withBackupFile(line.positional("file"), (file) =>
      loadSnapshot(file, io.signal, line.flag("skip-hash-check")),
    );
    const { bytes, fileDigest: digest, keys, jobs } = backup;
    const { clusterId } = backup.description;
    const revision = backup.description.revision + backup.bumpedBy;
    const verified = digest !== undefined;
    for (const warning of backup.warnings) io.printStderr(warning);
    const rows = [
      ["revision", revision],
      ["keys", keys],
      ...(jobs === 0 ? [] : [["jobs", jobs]]),
      ["size", formatSize(bytes)],
      ["cluster", clusterId || "etcd"],
      ["verified", verified ? "yes" : "no"],
    ];
    return { json: { revision, keys, jobs, bytes, clusterId, digest, verified }, text: formatTable(rows) };
  });

const RESTORE_URL_OPTIONS: readonly Option[] = [
  new Option("--to-revision <revision>", "With a URL, the revision to restore. Default: the newest").argParser(parseInteger),
  new Option("--to-time <time>", 'With a URL, the time to restore: ISO 8601, or text such as "10 minutes ago"'),
  new Option("--before-entry <index>", "With a URL, leave out this log entry and all later ones").argParser(parseInteger),
  new Option("--dry-run", "With a URL, replay the backup and print the plan, but write nothing"),
  ...BACKUP_LOCATION_OPTIONS,
];

const IGNORED_ETCDUTL_FLAGS = [
  "--wal-dir <directory>", // The WAL is stored in the data directory.
  "--initial-memory-map-size <bytes>", // No file is mapped into memory.
  "--timeout <time>", // The file is not locked.
  "-w, --write-out <format>", // Replaced by --output.
  "--mark-compacted", // Implied by --bump-revision.
  "--initial-advertise-peer-urls <urls>", // Implied by --bootstrap.
  "--initial-cluster-token <token>", // Every cluster gets a random ID at bootstrap.
];

const restore = defineCommand("snapshot restore <file>", [SKIP_HASH_CHECK_OPTION, OUTPUT_OPTION])
  .description("Restore the backup in FILE to a new data directory. Running serve on that directory bootstraps a new cluster.")
  .notes(
    "FILE is a backup of d-engine or a snapshot of etcd 3.4 to 3.7. All flags of etcdutl snapshot restore are accepted.",
    "FILE can also be the URL of a continuous backup. The new cluster then starts above every revision in the bucket.",
    "To restore a cluster, restore the same file on every member with the same --bootstrap, then start all members with it.",
    "All leases restart with their full TTL. --bump-revision 0 preserves the history, but fencing tokens may then repeat.",
  )
  .requiredOption("--data-dir <directory>", "Data directory to create. Must be empty or not exist")
  .option("--name <name>", "Name of this member. Default: default")
  .addOption(new Option("--initial-cluster <name=url,...>", "etcdutl's name for --bootstrap").hideHelp())
  .option(
    "--bootstrap <name=url,...>",
    "All members of the new cluster, including this one. Default: this member only",
    appendToList,
  )
  .option(
    "--bump-revision <count>",
    "Increase the revision by this amount and discard the history. " +
      "Default: up to the time in microseconds, or 0 if etcd wrote FILE",
    parseInteger,
  )
  .addOptions(RESTORE_URL_OPTIONS)
  .addOptions(IGNORED_ETCDUTL_FLAGS.map((flags) => new Option(flags).hideHelp()))
  .runs(async (line, io) => {
    const file = line.positional("file");
    const dataDir = line.text("data-dir")!;
    const name = line.text("name") ?? "default";
    const list = line.text("bootstrap") ?? line.text("initial-cluster");
    const bootstrap = list === undefined ? undefined : parseInitialCluster(parseList(list), "bootstrap");
    if (bootstrap !== undefined && !Object.hasOwn(bootstrap, name))
      throw usageError(`bootstrap does not include this member, ${name}`);
    const target = { dataDir, name, bootstrap, bumpRevision: line.number("bump-revision"), signal: io.signal };
    if (isBackupUrl(file)) return restoreUrl(file, target, line, io);
    const ignored = RESTORE_URL_OPTIONS.find((option) => (option.required ? line.has(option.name()) : line.flag(option.name())));
    if (ignored !== undefined) throw usageError(`${ignored.long} requires the URL of a continuous backup, not a file`);
    const { restoreEngine } = await import("../../recovery/restore.ts");
    const skipHashCheck = line.flag("skip-hash-check");
    const restored = await withBackupFile(file, (from) => restoreEngine({ ...target, from, skipHashCheck }));
    if (line.text("wal-dir") !== undefined) io.printStderr("--wal-dir is ignored: the WAL is stored in the data directory");
    for (const warning of restored.warnings ?? []) io.printStderr(warning);
    return {
      json: { dataDir, ...restored },
      text: `restored ${restored.keys} keys at revision ${restored.revision} to ${dataDir}\n`,
    };
  });

async function restoreUrl(
  url: string,
  target: Pick<BucketRestoreOptions, "name" | "bootstrap" | "bumpRevision" | "signal"> & { readonly dataDir: string },
  line: CommandLine,
  io: ProcessIo,
): Promise<CommandResult> {
  const time = line.text("to-time");
  const toRevision = line.number("to-revision");
  const beforeEntry = line.number("before-entry");
  const dryRun = line.flag("dry-run");
  if (time !== undefined && toRevision !== undefined) throw usageError("--to-time cannot be combined with --to-revision");
  const toTime = time === undefined ? undefined : new Date(parsePastTime(time, "--to-time", Date.now()));
  const from = readBackupLocation(url, line, io);
  const options = { ...target, from, toRevision, toTime, beforeEntry, timeline: line.text("timeline"), dryRun };
  const { Engine } = await import("../../index.ts");
  const restored = await withProgressBar("restoring", io, (onProgress) => Engine.restore({ ...options, onProgress }));
  const { source, keys, revision, leftOut } = restored;
  const plan = formatTable([
    ["timeline", source.timeline],
    ["revision", `${source.revision}${source.writtenAt === undefined ? "" : `, written at ${source.writtenAt.toISOString()}`}`],
    ["objects", `the base at revision ${source.baseRevision} and ${source.increments} increments, ${formatSize(source.bytes)}`],
    ...(leftOut === undefined ? [] : [["left out", `entries ${leftOut.firstEntry} to ${leftOut.lastEntry}`]]),
  ]);
  const outcome = `${dryRun ? "would restore" : "restored"} ${keys} keys at revision ${revision} to ${target.dataDir}\n`;
  const restoreTo = toTime?.toISOString() ?? "TIME";
  const deploy = `deploy with D_ENGINE_RESTORE_TO=${restoreTo}, and stop the old replicas\n`;
  const mayUseDiscovery = target.bootstrap === undefined && (dryRun || toTime !== undefined);
  const next = mayUseDiscovery ? `replicas with discovery need no directory; for those, ${deploy}` : "";
  return { json: { dataDir: target.dataDir, dryRun, ...restored }, text: plan + outcome + next };
}

export const snapshotCommands: readonly CliCommand[] = [save, status, restore];
