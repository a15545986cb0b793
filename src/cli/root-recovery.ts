/**
 * Restores root access for an operator who can write to a member's disk. `auth recover` drops a
 * request file in the data directory, which `serve` polls for. The server applies the change
 * through the Raft log as the trusted application, so members stay consistent. None of this is
 * reachable over the network.
 *
 * The request needs no secret because file ownership proves access: anyone who can write files as
 * the server's user could replace all the data anyway.
 */
import { constants, type Stats } from "node:fs";
import { stat } from "node:fs/promises";
import path from "node:path";
import { isPasswordHash } from "../core/kv/auth/auth-change.ts";
import { parsedFields, parseAsciiJson } from "../core/ascii-json.ts";
import { open, readFile, rename, rm, unlink, syncFile } from "../host/files/node-files.ts";
import { unlessMissing } from "../host/best-effort.ts";

/** Maximum size of a recovery request file, which holds only a password hash and an ID. */
const RECOVERY_REQUEST_BYTES_MAX = 1_024;
/**
 * Older recovery requests are rejected, since they may have been restored with a copy of the
 * directory. Help and messages quote this value.
 */
const RECOVERY_REQUEST_AGE_MS_MAX = 3_600_000;
const REQUEST_FILE = "auth-recovery.request";
const RESPONSE_FILE = "auth-recovery.response";

export interface RecoveryRequest {
  /** The hash of root's new password. */
  readonly hash: string;
  /** Echoed in the response. If omitted, no caller is waiting and no response is written. */
  readonly id?: string | undefined;
}

/** Writes the file atomically, without following an existing symlink at that path. */
async function writeAtomically(file: string, content: unknown, owner?: Stats): Promise<void> {
  const partial = `${file}.partial`;
  await rm(partial, { force: true });
  const handle = await open(partial, "wx", 0o600);
  try {
    await handle.writeFile(JSON.stringify(content));
    if (owner !== undefined) await handle.chown(owner.uid, owner.gid);
    await syncFile(handle);
    await rename(partial, file);
  } finally {
    await handle.close();
    await rm(partial, { force: true });
  }
}

/** Replaces any earlier request. Rejects unless this process runs as the server's user or the superuser. */
export async function writeRecoveryRequest(directory: string, request: RecoveryRequest): Promise<void> {
  // Use a file that the server wrote, because the directory itself may have a different owner.
  const owner = await stat(path.join(directory, "identity"));
  const ownUid = process.geteuid?.() ?? owner.uid;
  if (ownUid !== owner.uid && ownUid !== 0)
    throw new Error(`must be run as the owner of the data directory (uid ${owner.uid}) or as root`);
  await writeAtomically(path.join(directory, REQUEST_FILE), request, ownUid === owner.uid ? undefined : owner);
}

/** Resolves with false if the server has already consumed the request. */
export async function withdrawRecoveryRequest(directory: string): Promise<boolean> {
  return (await unlessMissing(unlink(path.join(directory, REQUEST_FILE)).then(() => true))) ?? false;
}

/**
 * Consumes the request and resolves with it, or with undefined if there is none. Rejects if the
 * file does not prove access.
 */
export async function consumeRecoveryRequest(directory: string): Promise<RecoveryRequest | undefined> {
  // Without O_NONBLOCK, a FIFO at this path would block a thread pool thread forever.
  const flags = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK;
  await using handle = await unlessMissing(open(path.join(directory, REQUEST_FILE), flags)).catch(async (error: unknown) => {
    await withdrawRecoveryRequest(directory);
    throw error;
  });
  if (handle === undefined) return undefined;
  const stats = await handle.stat();
  if (!(await withdrawRecoveryRequest(directory))) return undefined;
  if (!stats.isFile() || stats.nlink !== 1 || stats.size > RECOVERY_REQUEST_BYTES_MAX)
    throw new Error("request is not a small regular file");
  // Windows has no POSIX owners or modes, so only the directory's permissions apply there.
  const ownUid = process.geteuid?.();
  if (ownUid !== undefined && stats.uid !== ownUid)
    throw new Error(`request file is owned by uid ${stats.uid}, not by the server's user`);
  if (ownUid !== undefined && (stats.mode & 0o077) !== 0) throw new Error("request file is accessible to group or others");
  if (Math.abs(Date.now() - stats.mtimeMs) > RECOVERY_REQUEST_AGE_MS_MAX)
    throw new Error("request file is more than an hour old");
  const { hash, id } = parsedFields(parseAsciiJson(await handle.readFile()));
  if (!isPasswordHash(hash)) throw new Error("request contains no password hash");
  return { hash, id: typeof id === "string" ? id : undefined };
}

/** `problem` is undefined if root's password was changed. */
export async function writeRecoveryResponse(
  directory: string,
  { id }: RecoveryRequest,
  problem: string | undefined,
): Promise<void> {
  if (id !== undefined) await writeAtomically(path.join(directory, RESPONSE_FILE), { id, problem });
}

/** Consumes the response to request `id` and resolves with it, or with undefined if there is none yet. */
export async function consumeRecoveryResponse(directory: string, id: string): Promise<{ readonly problem?: string } | undefined> {
  const file = path.join(directory, RESPONSE_FILE);
  const bytes = await unlessMissing(readFile(file));
  const response = parsedFields(bytes && parseAsciiJson(bytes));
  if (response["id"] !== id) return undefined;
  await rm(file, { force: true });
  return typeof response["problem"] === "string" ? { problem: response["problem"] } : {};
}
