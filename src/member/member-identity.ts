/** Finds out which member a data directory belongs to, before the engine is opened. */
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { decodeIdentity } from "../node/membership/identity/identity.ts";
import type { Identity } from "../node/context/node-context.ts";
import { loadIdentity } from "../storage/identity-file.ts";
import { bestEffort } from "../host/best-effort.ts";
import { incompatibleError } from "../errors.ts";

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

/** Throws INCOMPATIBLE if a member would start again on other data than it had. An I/O error is left to that start. */
export function checkSameData(dataDir: string, clusterId: string): void {
  const isEmpty = bestEffort(() => loadIdentity(createNodeFileSystem({ sync: true }), dataDir) === undefined) === true;
  const identity = readMemberIdentity(dataDir);
  const isOther = clusterId !== "" && identity?.phase === "active" && identity.clusterId !== clusterId;
  if (!isEmpty && !isOther) return;
  const message = `${dataDir} was deleted or replaced while it was open; restart the process to use what is there now`;
  throw incompatibleError(message, "data", isEmpty ? "no data" : `cluster ${identity!.clusterId}`, `cluster ${clusterId}`);
}
