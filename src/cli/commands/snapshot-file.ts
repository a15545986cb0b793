/** Offline commands that operate on a backup file. */
import { type ReadStream } from "node:fs";
import { BACKUP_FILE_READ_BYTES } from "../limits.ts";
import { isBackupUrl } from "../backup-location.ts";
import { rejectUrlOptions, RESTORE_URL_OPTIONS, restoreUrl } from "./restore-url.ts";
import { OUTPUT_OPTION, printResult, type CliCommand } from "../command.ts";
import { parseBootstrapMembers } from "../../engine/settings/peer-settings.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { formatSize, formatTable } from "../output.ts";
import { createReadStream } from "../../host/node-files.ts";

const SKIP_HASH_CHECK_OPTION = {
  name: "skip-hash-check",
  kind: "flag",
  help: "Accept a file whose trailing SHA-256 is missing or wrong, such as a copy of etcd's member/snap/db",
} as const;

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

export const snapshotStatus: CliCommand = {
  spec: {
    name: "snapshot status",
    summary: "Verify the backup in FILE and summarize its contents.",
    positionals: [{ name: "file" }],
    options: [SKIP_HASH_CHECK_OPTION, OUTPUT_OPTION],
  },
  run: async (line, io) => {
    // Loaded lazily, so that other commands start faster.
    const { inspectSnapshotFile } = await import("../../engine/restore.ts");
    const backup = await withPath(line.positional("file"), (file) =>
      inspectSnapshotFile(file, io.signal, line.flag("skip-hash-check")),
    );
    const { bytes, fileDigest: digest, keys } = backup;
    const { clusterId } = backup.description;
    const revision = backup.description.revision + backup.bumpedBy;
    const verified = digest !== undefined;
    for (const warning of backup.warnings) io.printStderr(warning);
    const rows = [
      ["revision", String(revision)],
      ["keys", String(keys)],
      ["size", formatSize(bytes)],
      ["cluster", clusterId || "etcd"],
      ["verified", verified ? "yes" : "no"],
    ];
    await printResult(line, io, { revision, keys, bytes, clusterId, digest, verified }, formatTable(rows));
    return EXIT.ok;
  },
};

export const snapshotRestore: CliCommand = {
  spec: {
    name: "snapshot restore",
    summary: "Restore the backup in FILE to a new data directory. Running serve on that directory bootstraps a new cluster.",
    positionals: [{ name: "file" }],
    options: [
      { name: "data-dir", kind: "text", value: "DIRECTORY", help: "Data directory to create. Must be empty or not exist" },
      { name: "name", kind: "text", help: "Name of this member. Default: default" },
      {
        name: "initial-cluster",
        kind: "text",
        value: "NAME=URL,...",
        help: "All members of the new cluster, including this one. Default: this member only",
      },
      {
        name: "bump-revision",
        kind: "number",
        value: "COUNT",
        help: "Increase the revision by this amount and discard the history. Default: 1000000000, or 0 if etcd wrote FILE",
      },
      SKIP_HASH_CHECK_OPTION,
      { name: "wal-dir", kind: "text", help: "Ignored: the WAL is stored in the data directory", hidden: true },
      { name: "initial-memory-map-size", kind: "text", help: "Ignored: no file is mapped into memory", hidden: true },
      { name: "timeout", kind: "text", help: "Ignored: FILE is not locked", hidden: true },
      { name: "write-out", short: "w", kind: "text", help: "Ignored: use --output", hidden: true },
      ...RESTORE_URL_OPTIONS,
      { name: "mark-compacted", kind: "flag", help: "Implied by --bump-revision", hidden: true },
      { name: "initial-advertise-peer-urls", kind: "text", help: "Implied by --initial-cluster", hidden: true },
      {
        name: "initial-cluster-token",
        kind: "text",
        help: "Ignored: every cluster gets a random ID at bootstrap",
        hidden: true,
      },
      OUTPUT_OPTION,
    ],
    notes: [
      "FILE is a backup of d-engine or a snapshot of etcd 3.4 to 3.7. All flags of etcdutl snapshot restore are accepted.",
      "FILE can also be the URL of a continuous backup. The new cluster then starts above every revision in the bucket.",
      "To restore a cluster, restore the same file on every member with the same --initial-cluster, then start all members with it.",
      "All leases restart with their full TTL. --bump-revision 0 preserves the history, but fencing tokens may then repeat.",
    ],
  },
  run: async (line, io) => {
    const dataDir = line.text("data-dir");
    if (dataDir === undefined) throw usageError("--data-dir is required");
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
    await printResult(
      line,
      io,
      { dataDir, ...restored },
      `restored ${restored.keys} keys at revision ${restored.revision} to ${dataDir}\n`,
    );
    return EXIT.ok;
  },
};
