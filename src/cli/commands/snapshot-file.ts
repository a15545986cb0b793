/** Offline commands that operate on a backup file. */
import { createReadStream, type ReadStream } from "node:fs";
import { OUTPUT_OPTION, printAnswer, type ProgramCommand } from "../command.ts";
import { bootstrapOf } from "../config/peer-config.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { size, table } from "../output.ts";

const READ_BYTES = 1 << 20;

/** Rejects with an ExitError if the file cannot be read. */
async function withFile<T>(file: string, use: (from: ReadStream) => Promise<T>): Promise<T> {
  const from = createReadStream(file, { highWaterMark: READ_BYTES });
  try {
    return await use(from);
  } catch (error) {
    const { syscall, code } = error as NodeJS.ErrnoException;
    if (syscall === undefined) throw error;
    throw new ExitError(EXIT.usage, `failed to read ${file}: ${code ?? String(error)}`, { cause: error });
  } finally {
    from.destroy();
  }
}

export const snapshotStatus: ProgramCommand = {
  spec: {
    name: "snapshot status",
    summary: "Verify the backup in FILE and summarize its contents.",
    words: [{ name: "file" }],
    options: [OUTPUT_OPTION],
  },
  run: async (line, world) => {
    // Loaded lazily, so that other commands start faster.
    const { inspectBackup } = await import("../../client/opening/restore.ts");
    const found = await withFile(line.word("file"), (from) => inspectBackup(from, world.signal));
    const { bytes, digest, keys } = found;
    const { clusterId, revision } = found.description;
    const rows = [
      ["revision", String(revision)],
      ["keys", String(keys)],
      ["size", size(bytes)],
      ["cluster", clusterId],
      ["verified", "yes"],
    ];
    await printAnswer(line, world, { revision, keys, bytes, clusterId, digest, verified: true }, table(rows));
    return EXIT.done;
  },
};

export const snapshotRestore: ProgramCommand = {
  spec: {
    name: "snapshot restore",
    summary: "Restore the backup in FILE to a new data directory. Running serve on that directory bootstraps a new cluster.",
    words: [{ name: "file" }],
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
  run: async (line, world) => {
    const dataDir = line.text("data-dir");
    if (dataDir === undefined) throw usageError("--data-dir is required");
    const name = line.text("name") ?? "default";
    const bootstrap = bootstrapOf(line.text("initial-cluster"), name);
    const { Engine } = await import("../../index.ts");
    const restored = await withFile(line.word("file"), (from) =>
      Engine.restore({
        from,
        dataDir,
        name,
        bootstrap,
        bumpRevision: line.number("bump-revision"),
        signal: world.signal,
      }),
    );
    await printAnswer(
      line,
      world,
      { dataDir, ...restored },
      `restored ${restored.keys} keys at revision ${restored.revision} to ${dataDir}\n`,
    );
    return EXIT.done;
  },
};
