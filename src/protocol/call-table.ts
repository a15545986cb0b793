/**
 * A single table of all call kinds, for every layer that relays calls between a caller and the
 * node. A new call needs one line here and one handler: in call-router.ts if the node serves it, or in
 * data/kv-state.ts if the key-value state does.
 */
import type { CallId, FromNode, ToNode } from "./messages.ts";

export type CallKind = ToNode["kind"];
export type Call<K extends CallKind> = Extract<ToNode, { readonly kind: K }>;

/** Call handlers by kind. `now` is the node's clock in this iteration. */
export type CallHandlers<K extends CallKind> = { readonly [P in K]: (call: Call<P>, now: number) => void };

interface CallRule<C> {
  /** Whether the caller expects a response, which even a stopping node must send. */
  readonly expectsResponse: boolean;
  /**
   * Returns whether the node keeps state for the call after responding, until it is canceled, as
   * for a watch. Default: false.
   */
  readonly isLongLived?: (call: C) => boolean;
  /** Returns the call's packed bytes, which are transferred to the node's thread without copying. */
  readonly bytes?: (call: C) => Uint8Array;
}

const UNARY = { expectsResponse: true };
const ONE_WAY = { expectsResponse: false };

const CALLS: { readonly [K in CallKind]: CallRule<Call<K>> } = {
  write: { expectsResponse: true, bytes: ({ record }) => record },
  read: { expectsResponse: true, bytes: ({ reads }) => reads },
  query: { expectsResponse: true, bytes: ({ queries }) => queries },
  readTxn: UNARY,
  listing: UNARY,
  lookup: UNARY,
  range: { expectsResponse: true, isLongLived: ({ pin }) => pin },
  watch: { expectsResponse: true, isLongLived: () => true },
  watchCredit: ONE_WAY,
  watchProgress: ONE_WAY,
  publish: { expectsResponse: true, bytes: ({ batch }) => batch },
  subscribe: { expectsResponse: true, isLongLived: () => true },
  receive: UNARY,
  consumed: ONE_WAY,
  cancel: ONE_WAY,
  members: UNARY,
  announce: ONE_WAY,
  reloadPeerTls: ONE_WAY,
  certificates: ONE_WAY,
  moveLeader: UNARY,
  changeMember: UNARY,
  leases: UNARY,
  lease: UNARY,
  keepAlive: { expectsResponse: false, isLongLived: () => true },
  revokeAtExit: ONE_WAY,
  subscribeAuth: { expectsResponse: true, isLongLived: () => true },
  authInfo: UNARY,
  revisions: UNARY,
  revisionAt: UNARY,
  inspect: UNARY,
  diagnostics: UNARY,
  threadReport: ONE_WAY,
  hash: UNARY,
  snapshot: { expectsResponse: true, isLongLived: ({ snapshot }) => snapshot === 0 },
  backupPosition: UNARY,
  backupEntries: UNARY,
  backupReport: ONE_WAY,
  ledgerReport: ONE_WAY,
  attach: UNARY,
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
  queryResults: ({ results }) => results,
  range: ({ kvs }) => kvs,
  listing: ({ result }) => result,
  lease: ({ info }) => info?.keys,
  watchUpdate: ({ bytes }) => bytes,
  snapshot: ({ bytes }) => bytes,
  backupEntries: ({ bytes }) => bytes,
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

/** Returns whether the call is a long poll. It is idle most of the time, so it must not count against limits on calls in flight. */
export function isWaitingCall(call: ToNode): boolean {
  return call.kind === "receive" || (call.kind === "lookup" && call.waitMs > 0);
}

export function getCallBytes(call: ToNode): Uint8Array | undefined {
  return getRule(call).bytes?.(call);
}

export function getResponseBytes(response: FromNode): Uint8Array | undefined {
  return (RESPONSE_BYTES[response.kind] as ((response: FromNode) => Uint8Array | undefined) | undefined)?.(response);
}

/** Returns the bytes charged for a response until its thread consumes it (data/unread-responses.ts). */
export function getUnreadBytes(response: FromNode): number {
  if (response.kind === "written") return response.results.length;
  if (response.kind === "read") return response.results.length;
  if (response.kind === "range") return response.kvs.length;
  if (response.kind === "listing") return response.result.length;
  if (response.kind === "lease") return response.info?.keys.length ?? 0;
  if (response.kind === "receive") return response.batches.reduce((sum, { length }) => sum + length, 0);
  // A lease ID is eight bytes.
  return response.kind === "leases" ? 8 * response.count : 0;
}

/** A call that gets exactly one response. */
export type UnaryNodeCall = Extract<ToNode, { readonly call: CallId; readonly timeoutMs: number }>;
