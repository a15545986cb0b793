/**
 * A single table of all call kinds, for every layer that relays calls between a caller and the
 * node. A new call does not compile without a line here. It also needs one handler: in node/call-router.ts if the node
 * serves it, or in node/data/kv-state.ts if the key-value state does.
 */
import { isMachineReadChannel } from "../core/feature-keys.ts";
import type { CallId, FromNode, ToNode } from "./messages.ts";
import type { KeyInterval } from "../core/bytes.ts";
import { REQUIRES_USER, REQUIRES_ADMIN, type RequiredPermission } from "../core/kv/auth/authorizer.ts";
import { txnPermissions } from "../core/kv/commands/command-permissions.ts";
import { readTxn } from "../core/kv/commands/txn-codec.ts";
import { unpackLeaseKeys } from "../core/kv/reads/lease-reads.ts";
import { ByteStringReader } from "../core/byte-reader.ts";
import { channelKeyOf } from "./channel-batch.ts";

export type CallKind = ToNode["kind"];
export type Call<K extends CallKind> = Extract<ToNode, { readonly kind: K }>;

/** Call handlers by kind. `now` is the node's clock in this iteration. */
export type CallHandlers<K extends CallKind> = { readonly [P in K]: (call: Call<P>, now: number) => void };

interface CallRule<C> {
  /** Whether the caller expects a response, which even a stopping node must send. */
  readonly expectsResponse: boolean;
  /** Returns the permissions that a user needs. Both engine.as() and the connect() protocol are expressed in these calls. */
  readonly requires: (call: C) => readonly RequiredPermission[];
  /**
   * Returns whether the node keeps state for the call after responding, until it is canceled, as
   * for a watch. Default: false.
   */
  readonly isLongLived?: (call: C) => boolean;
  /** Whether the latest such call describes its sender, so that each new node must get it again. Default: false. */
  readonly isReplayed?: true;
  /** Returns the call's packed bytes, which are transferred to the node's thread without copying. */
  readonly bytes?: (call: C) => Uint8Array;
}

const FOR_USERS = { expectsResponse: true, requires: () => REQUIRES_USER };
/** This and ONE_WAY also cover the calls that a user's client never sends. */
const FOR_ADMINS = { expectsResponse: true, requires: () => REQUIRES_ADMIN };
const ONE_WAY = { expectsResponse: false, requires: () => REQUIRES_ADMIN };

const CALLS: { readonly [K in CallKind]: CallRule<Call<K>> } = {
  // Each command is authorized at apply time, so that a denied one does not fail its batch.
  write: { ...FOR_USERS, bytes: ({ record }) => record },
  // Copy the bytes, since they are transferred to the node's thread before the response is authorized.
  read: {
    expectsResponse: true,
    requires: ({ reads }) => permissionsForKeys(new Uint8Array(reads)),
    bytes: ({ reads }) => reads,
  },
  readTxn: { expectsResponse: true, requires: ({ txn }) => permissionsForReadTxn(txn) },
  // The node leaves out the keys that the caller may not read.
  listing: FOR_USERS,
  lookup: { expectsResponse: true, requires: ({ key }) => toRead(key) },
  range: { expectsResponse: true, requires: ({ request }) => toRead(request.interval), isLongLived: ({ pin }) => pin },
  watch: { expectsResponse: true, requires: ({ interval }) => toRead(interval), isLongLived: () => true },
  watchCredit: ONE_WAY,
  watchProgress: ONE_WAY,
  publish: {
    expectsResponse: true,
    requires: ({ batch }) => {
      const where = new Uint8Array(channelKeyOf(batch));
      return [{ kind: isMachineReadChannel(where) ? "read" : "write", where }];
    },
    bytes: ({ batch }) => batch,
  },
  subscribe: { expectsResponse: true, requires: ({ interval }) => toRead(interval), isLongLived: () => true },
  // A subscription ends when its permission is revoked.
  receive: FOR_USERS,
  consumed: ONE_WAY,
  cancel: ONE_WAY,
  members: FOR_USERS,
  announce: { ...ONE_WAY, isReplayed: true },
  reloadPeerTls: { ...ONE_WAY, isReplayed: true },
  certificates: { ...ONE_WAY, isLongLived: () => true, isReplayed: true },
  moveLeader: FOR_ADMINS,
  changeMember: FOR_ADMINS,
  leases: FOR_ADMINS,
  lease: FOR_USERS,
  keepAlive: { ...ONE_WAY, isLongLived: () => true },
  revokeAtExit: ONE_WAY,
  subscribeAuth: { ...FOR_ADMINS, isLongLived: () => true, isReplayed: true },
  authInfo: { expectsResponse: true, requires: ({ list }) => (list === "none" ? REQUIRES_USER : REQUIRES_ADMIN) },
  revisions: { expectsResponse: true, requires: ({ keys }) => permissionsForKeys(keys) },
  revisionAt: FOR_USERS,
  inspect: FOR_USERS,
  // Slow requests name keys and users.
  diagnostics: FOR_ADMINS,
  threadReport: ONE_WAY,
  hash: FOR_ADMINS,
  snapshot: { ...FOR_ADMINS, isLongLived: ({ snapshot }) => snapshot === 0 },
  backupPosition: FOR_ADMINS,
  backupEntries: FOR_ADMINS,
  backupTail: FOR_ADMINS,
  backupReport: ONE_WAY,
  ledgerReport: ONE_WAY,
  prepareToStop: { ...ONE_WAY, isReplayed: true },
  attach: FOR_ADMINS,
  close: ONE_WAY,
};

/**
 * The packed bytes of each kind of response, which are transferred to the caller's thread without
 * copying.
 */
const RESPONSE_BYTES: {
  readonly [K in FromNode["kind"]]?: (response: Extract<FromNode, { readonly kind: K }>) => Uint8Array | undefined;
} = {
  written: ({ results }) => results,
  read: ({ results }) => results,
  range: ({ kvs }) => kvs,
  listing: ({ result }) => result,
  lease: ({ info }) => info?.keys,
  watchUpdate: ({ bytes }) => bytes,
  snapshot: ({ bytes }) => bytes,
  backupEntries: ({ bytes }) => bytes,
  backupTail: ({ tail }) => (typeof tail === "object" ? tail.bytes : undefined),
};

function getRule(call: ToNode): CallRule<ToNode> {
  return CALLS[call.kind] as CallRule<ToNode>;
}

/** Returns the ID under which the call expects a response, or undefined if it expects none. */
export function getResponseId(call: ToNode): CallId | undefined {
  return getRule(call).expectsResponse && "call" in call ? call.call : undefined;
}

/** Returns whether the node keeps state for the call until it is canceled. */
export function isLongLivedCall(call: ToNode): boolean {
  return getRule(call).isLongLived?.(call) === true;
}

/** What a port tells each node to which it reconnects. Watches are not among it, because they resume at a revision. */
export class ReplayedCalls {
  readonly #latest = new Map<CallKind, ToNode>();

  get calls(): ToNode[] {
    return [...this.#latest.values()];
  }

  /** Call it for every message that is posted. Returns whether the message will be replayed. */
  observe(message: ToNode): boolean {
    if (message.kind === "cancel")
      for (const [kind, call] of this.#latest) if ("call" in call && call.call === message.call) this.#latest.delete(kind);
    if (getRule(message).isReplayed !== true) return false;
    this.#latest.set(message.kind, message);
    return true;
  }
}

/**
 * Returns whether the call is a long poll. It is idle most of the time, so it must not count against limits on calls in flight.
 */
export function isWaitingCall(call: ToNode): boolean {
  return call.kind === "receive" || call.kind === "backupTail" || (call.kind === "lookup" && call.waitMs > 0);
}

export function getCallBytes(call: ToNode): Uint8Array | undefined {
  return getRule(call).bytes?.(call);
}

export function getResponseBytes(response: FromNode): Uint8Array | undefined {
  return (RESPONSE_BYTES[response.kind] as ((response: FromNode) => Uint8Array | undefined) | undefined)?.(response);
}

/** Returns the bytes charged for a response until its thread consumes it (node/data/unread-responses.ts). */
export function getUnreadBytes(response: FromNode): number {
  if (response.kind === "written" || response.kind === "read") return response.results.length;
  if (response.kind === "range") return response.kvs.length;
  if (response.kind === "listing") return response.result.length;
  if (response.kind === "lease") return response.info?.keys.length ?? 0;
  if (response.kind === "receive") return response.batches.reduce((sum, { length }) => sum + length, 0);
  // A lease ID is eight bytes.
  return response.kind === "leases" ? 8 * response.count : 0;
}

/** A call that gets exactly one response. */
export type UnaryNodeCall = Extract<ToNode, { readonly call: CallId; readonly timeoutMs: number }> & {
  /** Tells an attached engine's router that the application has set no timeout. */
  readonly isDefaultTimeout?: true;
};

export function permissionsForCall(call: ToNode): readonly RequiredPermission[] {
  return getRule(call).requires(call);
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
  const reader = new ByteStringReader(packed);
  const required = [...REQUIRES_USER];
  for (let key = reader.next(); key !== undefined; key = reader.next()) required.push({ kind: "read", where: key });
  return required;
}

function permissionsForReadTxn(txn: Uint8Array): readonly RequiredPermission[] {
  const parsed = readTxn(txn);
  return typeof parsed === "string" ? REQUIRES_ADMIN : [...REQUIRES_USER, ...txnPermissions(parsed)];
}

function toRead(where: Uint8Array | KeyInterval): readonly RequiredPermission[] {
  return [{ kind: "read", where }];
}

/** Maximum size of a remote client's encoded lookup query. It fits a few of the longest names, with every byte escaped. */
export const LOOKUP_QUERY_BYTES_MAX = 25_600;
