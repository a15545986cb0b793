/**
 * Reads a data directory's identity file to find out which member it belongs to, before the engine
 * is opened.
 */
import { createNodeFileSystem } from "../host/node-file-system.ts";
import { decodeIdentity } from "../node/membership/identity.ts";
import type { Identity } from "../node/context/node-context.ts";
import { loadIdentity } from "../storage/identity-file.ts";

export { hasJoined } from "../node/membership/identity.ts";

/** Returns undefined if the directory is new or unreadable; opening it then reports any error. */
export function readMemberIdentity(dataDir: string): Identity | undefined {
  if (dataDir === "" || dataDir === "memory:") return undefined;
  try {
    const bytes = loadIdentity(createNodeFileSystem({ sync: true }), dataDir);
    return bytes === undefined ? undefined : decodeIdentity(bytes);
  } catch {
    return undefined;
  }
}

/** Returns whether the member was removed from its cluster and has not rejoined yet. */
export function isRemoved(identity: Identity | undefined): identity is Identity {
  return identity?.phase === "active" && identity.removedFrom !== undefined;
}
