/**
 * Lets a node start afresh in the directory of a member that was removed from its cluster. That
 * member recorded its removal and whom to contact (node.ts). Its files are preserved.
 */
import { join } from "node:path";
import { FileError } from "../host/file-system.ts";
import { createNodeFileSystem } from "../host/node-file-system.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { NodeOptions } from "../node/context/node-options.ts";
import { encodeIdentity } from "../node/membership/identity.ts";
import { joiningIdentity } from "../node/membership/joining.ts";
import { lockDataDirectory } from "../storage/data-directory-lock.ts";
import { archiveMember } from "../storage/member-replacement.ts";
import { diskError } from "../storage/storage-errors.ts";
import { isRemoved, readMemberIdentity } from "./member-identity.ts";

/** No-op unless the directory holds a removed member. Rejects with IN_USE or DISK_FAILED. */
export async function replaceRemovedMember({ directory, waitForDirMs }: NodeOptions): Promise<void> {
  if (directory === undefined || !isRemoved(readMemberIdentity(directory))) return;
  const random = createNodeRandom();
  const lock = await lockDataDirectory(directory, random, waitForDirMs);
  try {
    const oldIdentity = readMemberIdentity(directory);
    // Another process may have done this while we waited for the lock.
    if (!isRemoved(oldIdentity)) return;
    const identity = { ...joiningIdentity(oldIdentity, random), removedFrom: oldIdentity.removedFrom };
    const oldDataDir = join(directory, `removed-${oldIdentity.memberId}`);
    archiveMember(createNodeFileSystem(), { directory, archive: oldDataDir, identity: encodeIdentity(identity) });
  } catch (error) {
    throw FileError.is(error) ? diskError(error, 0) : error;
  } finally {
    lock.release();
  }
}
