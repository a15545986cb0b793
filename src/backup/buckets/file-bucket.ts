/** A bucket in a directory, such as a network mount. An object is a file that only its owner can read. */
import { randomUUID } from "node:crypto";
import { mkdir, opendir, stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { EngineError, messageOf } from "../../errors.ts";
import { BACKUP_OBJECT_BYTES_MAX } from "../limits.ts";
import { type Bucket, type ListedObject } from "./bucket.ts";
import { wallClockId } from "../../host/time/node-clock.ts";
import { link, open, readFile, rename, rm, syncFile } from "../../host/files/node-files.ts";
import { systemErrorCode, unlessMissing } from "../../host/best-effort.ts";
import { isGroupDirectory, mkdirForOwner, writeForOwner } from "../../host/files/node-file-owner.ts";

const TEMPORARY_SUFFIX = ".tmp";

export class FileBucket implements Bucket {
  readonly url: string;
  readonly #root: string;

  constructor(url: string) {
    this.url = url;
    this.#root = fileURLToPath(url);
  }

  create(name: string, bytes: Uint8Array): Promise<boolean> {
    return this.#run("write", name, async (path) => {
      await makeDirectory(dirname(path));
      const temporary = `${path}.${randomUUID()}${TEMPORARY_SUFFIX}`;
      try {
        await createFile(temporary, bytes);
        const isCreated = await publish(temporary, path);
        await syncDirectory(dirname(path));
        return isCreated;
      } finally {
        await rm(temporary, { force: true });
      }
    });
  }

  get(name: string): Promise<Uint8Array | undefined> {
    return this.#run("read", name, async (path) => {
      const stats = await unlessMissing(stat(path));
      if (stats === undefined) return undefined;
      if (!stats.isFile() || stats.size > BACKUP_OBJECT_BYTES_MAX)
        throw new Error(`not a regular file of at most ${BACKUP_OBJECT_BYTES_MAX} bytes`);
      return unlessMissing(readFile(path));
    });
  }

  has(name: string): Promise<boolean> {
    return this.#run("read", name, async (path) => (await unlessMissing(stat(path))) !== undefined);
  }

  list(prefix: string, visit: (object: ListedObject) => void): Promise<void> {
    return this.#run("list", prefix, async () => {
      const directories = [prefix];
      for (const directory of directories) {
        for await (const entry of (await unlessMissing(opendir(join(this.#root, directory)))) ?? []) {
          const name = directory + entry.name;
          // The root of a mount has this directory, which only the superuser can read.
          if (entry.isDirectory() && name !== "lost+found") directories.push(`${name}/`);
          if (entry.isDirectory() || name.endsWith(TEMPORARY_SUFFIX)) continue;
          const stats = await unlessMissing(stat(join(this.#root, name)));
          if (stats !== undefined) visit({ name, bytes: stats.size, storedAt: stats.mtime });
        }
      }
    });
  }

  delete(name: string): Promise<void> {
    return this.#run("delete", name, (path) => rm(path, { force: true }));
  }

  /** Many shared file systems take a file's time from the host that writes it. */
  clockId(): string {
    return wallClockId();
  }

  close(): void {}

  async #run<T>(operation: string, name: string, run: (path: string) => Promise<T>): Promise<T> {
    const path = join(this.#root, name);
    try {
      return await run(path);
    } catch (cause) {
      if (EngineError.is(cause)) throw cause;
      const errno = systemErrorCode(cause) ?? messageOf(cause);
      const message = `failed to ${operation} ${path}: ${errno}`;
      if (errno === "ENOSPC" || errno === "EDQUOT")
        throw new EngineError("NO_SPACE", message, { resource: "disk", used: 0, max: 0 }, { cause });
      throw new EngineError("DISK_FAILED", message, { operation, path, errno }, { cause });
    }
  }
}

/** Unlike a rename, a hard link fails if the name is taken. A file system without links ignores the condition. */
async function publish(temporary: string, path: string): Promise<boolean> {
  try {
    await link(temporary, path);
  } catch (error) {
    if (systemErrorCode(error) === "EEXIST") return false;
    if (!["EPERM", "ENOTSUP", "EOPNOTSUPP", "ENOSYS"].includes(systemErrorCode(error) ?? "")) throw error;
    await rename(temporary, path);
  }
  return true;
}

/** Durably creates a directory and its ancestors. */
async function makeDirectory(path: string): Promise<void> {
  if ((await unlessMissing(stat(path))) !== undefined) return;
  const parent = dirname(path);
  // On Windows even the root can be missing.
  if (parent !== path) await makeDirectory(parent);
  try {
    if (await isAnotherUsers(parent)) mkdirForOwner(path);
    else await mkdir(path, 0o700);
  } catch (error) {
    if (systemErrorCode(error) !== "EEXIST") throw error;
  }
  await syncDirectory(parent);
}

async function createFile(path: string, bytes: Uint8Array): Promise<void> {
  if (!(await isAnotherUsers(dirname(path)))) return await openAndSync(path, "wx", bytes);
  writeForOwner(path, bytes);
  await openAndSync(path, "r");
}

/** Whether root is acting for another user. Only that is worth synchronous calls, which a slow mount would block. */
async function isAnotherUsers(directory: string): Promise<boolean> {
  if (process.geteuid?.() !== 0) return false;
  const stats = await stat(directory);
  return stats.uid !== 0 || isGroupDirectory(stats);
}

async function syncDirectory(path: string): Promise<void> {
  // Windows cannot open a directory.
  if (process.platform !== "win32") await openAndSync(path, "r");
}

/** Opens a file or a directory, writes any bytes, and syncs it. */
async function openAndSync(path: string, flags: "wx" | "r", bytes?: Uint8Array): Promise<void> {
  const file = await open(path, flags, 0o600);
  try {
    if (bytes !== undefined) await file.writeFile(bytes);
    await syncFile(file);
  } finally {
    await file.close();
  }
}
