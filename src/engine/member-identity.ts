/** Finds out which member a data directory belongs to, before the engine is opened. */
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { decodeIdentity } from "../node/membership/identity/identity.ts";
import type { Identity } from "../node/context/node-context.ts";
import { loadIdentity } from "../storage/identity-file.ts";
import { bestEffort } from "../host/best-effort.ts";

export { hasJoined } from "../node/membership/identity/identity.ts";

/** Returns undefined if the directory is new or unreadable; opening it then reports any error. */
export function readMemberIdentity(dataDir: string): Identity | undefined {
  if (dataDir === "" || dataDir === "memory:") return undefined;
  const bytes = bestEffort(() => loadIdentity(createNodeFileSystem({ sync: true }), dataDir));
  return bytes && bestEffort(() => decodeIdentity(bytes));
}

/** Returns whether the member was removed from its cluster and has not rejoined yet. */
export function isRemoved(identity: Identity | undefined): identity is Identity {
  return identity?.phase === "active" && identity.removedFrom !== undefined;
}
