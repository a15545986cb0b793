/** The commands that work on the file of a backup without a server. */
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
    throw new ExitError(EXIT.usage, `${file} cannot be read: ${code ?? String(error)}`, { cause: error });
  } finally {
    from.destroy();
  }
}

export const snapshotStatus: ProgramCommand = {
  spec: {
    name: "snapshot status",
    summary: "Verifies the backup in FILE, and shows what it contains.",
    words: [{ name: "file" }],
    options: [OUTPUT_OPTION],
  },
  run: async (line, world) => {
    // This is loaded only here, so that other commands start faster.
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
    summary: "Makes a new data directory from the backup in FILE. With it, serve begins a new cluster.",
    words: [{ name: "file" }],
    options: [
      { name: "data-dir", kind: "text", value: "DIRECTORY", help: "Makes this directory. It must be empty, or not exist yet" },
      { name: "name", kind: "text", help: "The name of this member. Default: default" },
      {
        name: "initial-cluster",
        kind: "text",
        value: "NAME=URL,...",
        help: "Names all members of the new cluster, with this one. Default: this one alone",
      },
      {
        name: "bump-revision",
        kind: "number",
        value: "COUNT",
        help: "Raises the revision by this number, and drops history. Default: 1000000000",
      },
      { name: "mark-compacted", kind: "flag", help: "--bump-revision does this already", hidden: true },
      { name: "initial-advertise-peer-urls", kind: "text", help: "--initial-cluster says this already", hidden: true },
      {
        name: "initial-cluster-token",
        kind: "text",
        help: "Changes nothing: each cluster gets a random id when it is founded",
        hidden: true,
      },
      OUTPUT_OPTION,
    ],
    notes: [
      "For a cluster, restore the same file on each member with the same --initial-cluster. Then start all members with it.",
      "All leases begin again with their whole time. --bump-revision 0 keeps the history, but tokens of locks may then repeat.",
    ],
  },
  run: async (line, world) => {
    const dataDir = line.text("data-dir");
    if (dataDir === undefined) throw usageError("--data-dir is missing");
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
      `${restored.keys} keys at revision ${restored.revision} restored in ${dataDir}\n`,
    );
    return EXIT.done;
  },
};
