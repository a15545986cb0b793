/** Offline commands that operate on a backup file. */
import type { ReadStream } from "node:fs";
import { Option } from "commander";
import { isBackupUrl } from "../backup-location.ts";
import { rejectUrlOptions, RESTORE_URL_OPTIONS, restoreUrl } from "./restore-url.ts";
import { OUTPUT_OPTION, type CliCommand } from "../command.ts";
import { parseBootstrapMembers } from "../../engine/settings/peer-settings.ts";
import { EXIT, ExitError } from "../exit.ts";
import { formatSize, formatTable } from "../output.ts";
import { createReadStream } from "../../host/node-files.ts";
import { parseInteger } from "../command-line.ts";
import { resultCommand } from "../result-command.ts";

/** Read size for a file that is streamed and never held in memory as a whole. */
const BACKUP_FILE_READ_BYTES = 1 << 20;
const SKIP_HASH_CHECK_OPTION = new Option(
  "--skip-hash-check",
  "Accept a file whose trailing SHA-256 is missing or wrong, such as a copy of etcd's member/snap/db",
);

/** Rejects with an ExitError if the file cannot be read. */
export async function withFile<T>(file: string, use: (stream: ReadStream) => Promise<T>): Promise<T> {
  const stream = createReadStream(file, { highWaterMark: BACKUP_FILE_READ_BYTES });
  try {
    return await withPath(file, () => use(stream));
  } finally {
    stream.destroy();
  }
}

async function withPath<T>(file: string, use: (file: string) => Promise<T>): Promise<T> {
  try {
    return await use(file);
  } catch (error) {
    const { syscall, code } = error as NodeJS.ErrnoException;
    if (syscall === undefined) throw error;
    const hint =
      code === "EISDIR" || file.includes("://")
        ? "; a continuous backup is specified as s3://BUCKET/PREFIX or file:///DIRECTORY"
        : "";
    throw new ExitError(EXIT.usage, `failed to read ${file}: ${code ?? String(error)}${hint}`, { cause: error });
  }
}

export const snapshotStatus: CliCommand = resultCommand("snapshot status <file>", [SKIP_HASH_CHECK_OPTION, OUTPUT_OPTION])
  .description("Verify the backup in FILE and summarize its contents.")
  .runs(async (line, io) => {
    // Loaded lazily, so that other commands start faster.
    const { inspectSnapshotFile } = await import("../../engine/restore.ts");
    const backup = await withPath(line.positional("file"), (file) =>
      inspectSnapshotFile(file, io.signal, line.flag("skip-hash-check")),
    );
    const { bytes, fileDigest: digest, keys, jobs } = backup;
    const { clusterId } = backup.description;
    const revision = backup.description.revision + backup.bumpedBy;
    const verified = digest !== undefined;
    for (const warning of backup.warnings) io.printStderr(warning);
    const rows = [
      ["revision", String(revision)],
      ["keys", String(keys)],
      ...(jobs === 0 ? [] : [["jobs", String(jobs)]]),
      ["size", formatSize(bytes)],
      ["cluster", clusterId || "etcd"],
      ["verified", verified ? "yes" : "no"],
    ];
    return { json: { revision, keys, jobs, bytes, clusterId, digest, verified }, text: formatTable(rows) };
  });

const IGNORED_ETCDUTL_FLAGS = [
  "--wal-dir <directory>", // The WAL is stored in the data directory.
  "--initial-memory-map-size <bytes>", // No file is mapped into memory.
  "--timeout <time>", // The file is not locked.
  "-w, --write-out <format>", // Replaced by --output.
  "--mark-compacted", // Implied by --bump-revision.
  "--initial-advertise-peer-urls <urls>", // Implied by --initial-cluster.
  "--initial-cluster-token <token>", // Every cluster gets a random ID at bootstrap.
];

export const snapshotRestore: CliCommand = resultCommand("snapshot restore <file>", [SKIP_HASH_CHECK_OPTION, OUTPUT_OPTION])
  .description("Restore the backup in FILE to a new data directory. Running serve on that directory bootstraps a new cluster.")
  .notes(
    "FILE is a backup of d-engine or a snapshot of etcd 3.4 to 3.7. All flags of etcdutl snapshot restore are accepted.",
    "FILE can also be the URL of a continuous backup. The new cluster then starts above every revision in the bucket.",
    "To restore a cluster, restore the same file on every member with the same --initial-cluster, then start all members with it.",
    "All leases restart with their full TTL. --bump-revision 0 preserves the history, but fencing tokens may then repeat.",
  )
  .requiredOption("--data-dir <directory>", "Data directory to create. Must be empty or not exist")
  .option("--name <name>", "Name of this member. Default: default")
  .option("--initial-cluster <name=url,...>", "All members of the new cluster, including this one. Default: this member only")
  .option(
    "--bump-revision <count>",
    "Increase the revision by this amount and discard the history. Default: up to the time in microseconds, or 0 if etcd wrote FILE",
    parseInteger,
  )
  .addOptions(RESTORE_URL_OPTIONS)
  .addOptions(IGNORED_ETCDUTL_FLAGS.map((flags) => new Option(flags).hideHelp()))
  .runs(async (line, io) => {
    const dataDir = line.text("data-dir")!;
    const name = line.text("name") ?? "default";
    const bootstrap = parseBootstrapMembers(line.text("initial-cluster"), name);
    if (isBackupUrl(line.positional("file"))) return restoreUrl(line.positional("file"), { dataDir, name, bootstrap }, line, io);
    rejectUrlOptions(line);
    const { Engine } = await import("../../index.ts");
    const restored = await withPath(line.positional("file"), (from) =>
      Engine.restore({
        from,
        dataDir,
        name,
        bootstrap,
        bumpRevision: line.number("bump-revision"),
        skipHashCheck: line.flag("skip-hash-check"),
        signal: io.signal,
      }),
    );
    if (line.text("wal-dir") !== undefined) io.printStderr("--wal-dir is ignored: the WAL is stored in the data directory");
    for (const warning of restored.warnings ?? []) io.printStderr(warning);
    return {
      json: { dataDir, ...restored },
      text: `restored ${restored.keys} keys at revision ${restored.revision} to ${dataDir}\n`,
    };
  });
