/**
 * Maps each kind of node call to the permissions it requires. Both engine.as() and the connect()
 * protocol are expressed in these calls. A new kind of call does not compile without an entry here.
 */
import { REQUIRES_ADMIN, REQUIRES_USER, type RequiredPermission } from "../core/kv/auth/authorizer.ts";
import { txnPermissions } from "../core/kv/commands/command-permissions.ts";
import { readTxn } from "../core/kv/commands/txn-codec.ts";
import { unpackLeaseKeys } from "../core/kv/reads/lease-reads.ts";
import { PointReadDecoder } from "../core/kv/reads/point-reads.ts";
import { channelKeyOf } from "../core/message-batch.ts";
import type { FromNode, ToNode } from "./messages.ts";
import type { Call, CallKind } from "./call-table.ts";

const requiresUser = (): readonly RequiredPermission[] => REQUIRES_USER;
const requiresAdmin = (): readonly RequiredPermission[] => REQUIRES_ADMIN;

const PERMISSIONS_BY_CALL: { readonly [K in CallKind]: (call: Call<K>) => readonly RequiredPermission[] } = {
  // Each command is authorized at apply time, so that a denied one does not fail its batch.
  write: requiresUser,
  // Copy the bytes, since they are transferred to the node's thread before the response is
  // authorized.
  read: ({ reads }) => permissionsForKeys(new Uint8Array(reads)),
  readTxn: ({ txn }) => {
    const parsed = readTxn(txn);
    return typeof parsed === "string" ? REQUIRES_ADMIN : [...REQUIRES_USER, ...txnPermissions(parsed)];
  },
  range: ({ request }) => [{ kind: "read", where: request.interval }],
  watch: ({ interval }) => [{ kind: "read", where: interval }],
  revisions: ({ keys }) => permissionsForKeys(keys),
  // The node leaves out the keys that the caller may not read.
  listing: requiresUser,
  lookup: ({ key }) => [{ kind: "read", where: key }],
  publish: ({ batch }) => [{ kind: "write", where: new Uint8Array(channelKeyOf(batch)) }],
  subscribe: ({ interval }) => [{ kind: "read", where: interval }],
  // A subscription ends when its permission is revoked.
  receive: requiresUser,
  revisionAt: requiresUser,
  lease: requiresUser,
  members: requiresUser,
  inspect: requiresUser,
  authInfo: ({ list }) => (list === "none" ? REQUIRES_USER : REQUIRES_ADMIN),
  leases: requiresAdmin,
  hash: requiresAdmin,
  // Slow requests name keys and users.
  diagnostics: requiresAdmin,
  snapshot: requiresAdmin,
  moveLeader: requiresAdmin,
  changeMember: requiresAdmin,
  // A user's client never sends the following calls.
  query: requiresAdmin,
  keepAlive: requiresAdmin,
  revokeAtExit: requiresAdmin,
  subscribeAuth: requiresAdmin,
  watchCredit: requiresAdmin,
  watchProgress: requiresAdmin,
  consumed: requiresAdmin,
  cancel: requiresAdmin,
  threadReport: requiresAdmin,
  announce: requiresAdmin,
  reloadPeerTls: requiresAdmin,
  certificates: requiresAdmin,
  backupPosition: requiresAdmin,
  backupEntries: requiresAdmin,
  backupReport: requiresAdmin,
  ledgerReport: requiresAdmin,
  attach: requiresAdmin,
  close: requiresAdmin,
};

export function permissionsForCall(call: ToNode): readonly RequiredPermission[] {
  return (PERMISSIONS_BY_CALL[call.kind] as (call: ToNode) => readonly RequiredPermission[])(call);
}

/** Returns the permissions required to see a response, beyond those of its call. */
export function permissionsForResponse(response: FromNode): readonly RequiredPermission[] {
  if (response.kind !== "lease" || response.info === undefined) return [];
  return unpackLeaseKeys(response.info.keys, response.info.count).map((where) => ({ kind: "read", where }));
}

/**
 * Returns whether a call must be authorized against the leader's auth store before it is sent. Such
 * calls change the cluster, and no member authorizes them again. Update and repair are exempt,
 * because a member that has moved or diverged cannot reach a leader until that call completes.
 */
export function requiresCatchUp(call: ToNode): boolean {
  if (call.kind === "changeMember") return call.change.what !== "repair" && call.change.what !== "update";
  return call.kind === "moveLeader";
}

function permissionsForKeys(packed: Uint8Array): readonly RequiredPermission[] {
  const reader = new PointReadDecoder(packed);
  const required = [...REQUIRES_USER];
  for (let key = reader.next(); key !== undefined; key = reader.next()) required.push({ kind: "read", where: key });
  return required;
}
