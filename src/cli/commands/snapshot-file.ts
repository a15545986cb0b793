/** Offline commands that operate on a backup file. */
import { createReadStream, type ReadStream } from "node:fs";
import { OUTPUT_OPTION, printResult, type CliCommand } from "../command.ts";
import { parseBootstrapMembers } from "../config/peer-config.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { formatSize, formatTable } from "../output.ts";
import { BACKUP_FILE_READ_BYTES } from "../limits.ts";

/** Rejects with an ExitError if the file cannot be read. */
export async function withFile<T>(file: string, use: (stream: ReadStream) => Promise<T>): Promise<T> {
  const stream = createReadStream(file, { highWaterMark: BACKUP_FILE_READ_BYTES });
  try {
    return await use(stream);
  } catch (error) {
    const { syscall, code } = error as NodeJS.ErrnoException;
    if (syscall === undefined) throw error;
    throw new ExitError(EXIT.usage, `failed to read ${file}: ${code ?? String(error)}`, { cause: error });
  } finally {
    stream.destroy();
  }
}

export const snapshotStatus: CliCommand = {
  spec: {
    name: "snapshot status",
    summary: "Verify the backup in FILE and summarize its contents.",
    positionals: [{ name: "file" }],
    options: [OUTPUT_OPTION],
  },
  run: async (line, io) => {
    // Loaded lazily, so that other commands start faster.
    const { inspectBackup } = await import("../../engine/restore.ts");
    const backup = await withFile(line.positional("file"), (stream) => inspectBackup(stream, io.signal));
    const { bytes, digest, keys } = backup;
    const { clusterId, revision } = backup.description;
    const rows = [
      ["revision", String(revision)],
      ["keys", String(keys)],
      ["size", formatSize(bytes)],
      ["cluster", clusterId],
      ["verified", "yes"],
    ];
    await printResult(line, io, { revision, keys, bytes, clusterId, digest, verified: true }, formatTable(rows));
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
        help: "Increase the revision by this amount and discard the history. Default: 1000000000",
      },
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
      "To restore a cluster, restore the same file on every member with the same --initial-cluster, then start all members with it.",
      "All leases restart with their full TTL. --bump-revision 0 preserves the history, but fencing tokens may then repeat.",
    ],
  },
  run: async (line, io) => {
    const dataDir = line.text("data-dir");
    if (dataDir === undefined) throw usageError("--data-dir is required");
    const name = line.text("name") ?? "default";
    const bootstrap = parseBootstrapMembers(line.text("initial-cluster"), name);
    const { Engine } = await import("../../index.ts");
    const restored = await withFile(line.positional("file"), (from) =>
      Engine.restore({
        from,
        dataDir,
        name,
        bootstrap,
        bumpRevision: line.number("bump-revision"),
        signal: io.signal,
      }),
    );
    await printResult(
      line,
      io,
      { dataDir, ...restored },
      `restored ${restored.keys} keys at revision ${restored.revision} to ${dataDir}\n`,
    );
    return EXIT.ok;
  },
};
