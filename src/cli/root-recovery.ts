/**
 * Lets somebody who has access to a member's disk in again. `auth recover` leaves a request in the
 * data directory, and `serve` looks for it. The server makes the change through the log, as the
 * trusted application, so all members stay equal. Nothing of this can be reached over the network.
 *
 * The request needs no secret, because the owner of its file proves the access. A person who may
 * write files as the server's user could replace all data anyway.
 */
import { constants } from "node:fs";
import { open, readFile, rename, rm, stat, unlink } from "node:fs/promises";
import path from "node:path";
import { isPasswordHash } from "../core/kv/accounts/account-change.ts";
import { parsedFields, parseAsciiJson } from "../core/kv/accounts/ascii-json.ts";

const REQUEST = "auth-recovery.request";
const ANSWER = "auth-recovery.answer";
const REQUEST_BYTES_MAX = 1_024;
/** An older request is refused. It may have come back with a copy of the directory. */
const RECOVERY_AGE_MS_MAX = 3_600_000;

export interface RecoveryRequest {
  /** The hash of root's new password. */
  readonly hash: string;
  /** The answer repeats it. Without it nobody waits for an answer, and none is written. */
  readonly id?: string | undefined;
}

const isMissing = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === "ENOENT";

/** Makes the file appear at once with all its content. No link that lies there is followed. */
async function place(file: string, content: unknown, owner?: { readonly uid: number; readonly gid: number }): Promise<void> {
  const partial = `${file}.partial`;
  await rm(partial, { force: true });
  const handle = await open(partial, "wx", 0o600);
  try {
    await handle.writeFile(JSON.stringify(content));
    if (owner !== undefined) await handle.chown(owner.uid, owner.gid);
    await handle.sync();
    await rename(partial, file);
  } finally {
    await handle.close();
    await rm(partial, { force: true });
  }
}

/** Replaces an earlier request. Rejects if this process is neither the server's user nor the system's root. */
export async function leaveRecoveryRequest(directory: string, request: RecoveryRequest): Promise<void> {
  // The server has written this file. The directory itself may belong to somebody else.
  const owner = await stat(path.join(directory, "identity"));
  const own = process.geteuid?.() ?? owner.uid;
  if (own !== owner.uid && own !== 0) throw new Error(`only the user who owns the data (${owner.uid}) and root may do this`);
  await place(path.join(directory, REQUEST), request, own === owner.uid ? undefined : owner);
}

/** Resolves with false if the request is gone, because the server has taken it. */
export async function withdrawRecoveryRequest(directory: string): Promise<boolean> {
  try {
    await unlink(path.join(directory, REQUEST));
    return true;
  } catch (error) {
    if (isMissing(error)) return false;
    throw error;
  }
}

/** Removes the request, and resolves with it, or with undefined if there is none. Rejects if it proves nothing. */
export async function takeRecoveryRequest(directory: string): Promise<RecoveryRequest | undefined> {
  // Without O_NONBLOCK a named pipe in this place would hold a thread of the pool for ever.
  const flags = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK;
  const handle = await open(path.join(directory, REQUEST), flags).catch(async (error: unknown) => {
    if (isMissing(error)) return undefined;
    await withdrawRecoveryRequest(directory);
    throw error;
  });
  if (handle === undefined) return undefined;
  try {
    const found = await handle.stat();
    if (!(await withdrawRecoveryRequest(directory))) return undefined;
    if (!found.isFile() || found.nlink !== 1 || found.size > REQUEST_BYTES_MAX) throw new Error("it is no small, plain file");
    // Windows has no such owners and modes. There the rights of the directory decide alone.
    const own = process.geteuid?.();
    if (own !== undefined && found.uid !== own) throw new Error(`it belongs to the user ${found.uid}, and not to the server's`);
    if (own !== undefined && (found.mode & 0o077) !== 0) throw new Error("others than its owner have rights on it");
    if (Math.abs(Date.now() - found.mtimeMs) > RECOVERY_AGE_MS_MAX) throw new Error("it is older than an hour");
    const { hash, id } = parsedFields(parseAsciiJson(await handle.readFile()));
    if (!isPasswordHash(hash)) throw new Error("it has no hash of a password");
    return { hash, id: typeof id === "string" ? id : undefined };
  } finally {
    await handle.close();
  }
}

/** `problem` is undefined if root has its new password. */
export async function leaveRecoveryAnswer(
  directory: string,
  { id }: RecoveryRequest,
  problem: string | undefined,
): Promise<void> {
  if (id !== undefined) await place(path.join(directory, ANSWER), { id, problem });
}

/** Removes the answer to the request `id`, and resolves with it, or with undefined if there is none yet. */
export async function takeRecoveryAnswer(directory: string, id: string): Promise<{ readonly problem?: string } | undefined> {
  const file = path.join(directory, ANSWER);
  const bytes = await readFile(file).catch((error: unknown) => {
    if (!isMissing(error)) throw error;
  });
  const answer = parsedFields(bytes && parseAsciiJson(bytes));
  if (answer["id"] !== id) return undefined;
  await rm(file, { force: true });
  return typeof answer["problem"] === "string" ? { problem: answer["problem"] } : {};
}
