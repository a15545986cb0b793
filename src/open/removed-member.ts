/**
 * Lets a node start afresh in the directory of a member that was removed from its cluster. That
 * member recorded its removal and whom to contact (node.ts). Its files are preserved.
 */
import { join } from "node:path";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { NodeOptions } from "../node/context/node-options.ts";
import { encodeIdentity, joiningIdentity } from "../node/membership/identity/identity.ts";
import { archiveMember } from "../storage/member-replacement.ts";
import { isRemoved, readMemberIdentity } from "../member/member-identity.ts";
import { withDirectoryLock } from "../member/directory-lock.ts";

/** No-op unless the directory holds a removed member. Rejects with IN_USE or DISK_FAILED. */
export async function replaceRemovedMember({ directory, waitForDirMs }: NodeOptions): Promise<void> {
  if (directory === undefined || !isRemoved(readMemberIdentity(directory))) return;
  const replace = (): void => {
    const removed = readMemberIdentity(directory);
    // Another process may have done this while we waited for the lock.
    if (!isRemoved(removed)) return;
    const identity = encodeIdentity({ ...joiningIdentity(removed, createNodeRandom()), removedFrom: removed.removedFrom });
    archiveMember(createNodeFileSystem(), { directory, archive: join(directory, `removed-${removed.memberId}`), identity });
  };
  await withDirectoryLock(directory, replace, waitForDirMs);
}
