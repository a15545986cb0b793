/**
 * Maps each kind of node call to the permissions it requires. Both engine.as() and the connect()
 * protocol are expressed in these calls. A new kind of call does not compile without an entry here.
 */
import { NEEDS_ADMIN, NEEDS_USER, type Need } from "../../core/kv/accounts/judge.ts";
import { needsOfTxn } from "../../core/kv/commands/command-needs.ts";
import { readTxn } from "../../core/kv/commands/txn-codec.ts";
import { unpackLeaseKeys } from "../../core/kv/reads/lease-reads.ts";
import { ReadReader } from "../../core/kv/reads/point-reads.ts";
import type { FromNode, ToNode } from "../../node/context/boundary.ts";
import type { Call, CallKind } from "../../node/context/call-table.ts";

const user = (): readonly Need[] => NEEDS_USER;
const admin = (): readonly Need[] => NEEDS_ADMIN;

const NEEDS: { readonly [K in CallKind]: (call: Call<K>) => readonly Need[] } = {
  // Each command is authorized at apply time, so that a denied one does not fail its batch.
  write: user,
  // Copy the bytes, since they are transferred to the node's thread before the response is
  // authorized.
  read: ({ reads }) => needsOfKeys(new Uint8Array(reads)),
  readTxn: ({ txn }) => {
    const read = readTxn(txn);
    return typeof read === "string" ? NEEDS_ADMIN : [...NEEDS_USER, ...needsOfTxn(read)];
  },
  range: ({ request }) => [{ kind: "read", where: request.interval }],
  watch: ({ interval }) => [{ kind: "read", where: interval }],
  lease: user,
  members: user,
  inspect: user,
  accounts: ({ list }) => (list === "none" ? NEEDS_USER : NEEDS_ADMIN),
  leases: admin,
  hash: admin,
  backup: admin,
  authors: admin,
  moveLeader: admin,
  changeMember: admin,
  // A user's client never sends the following calls.
  query: admin,
  keep: admin,
  followAccounts: admin,
  watchCredit: admin,
  watchProgress: admin,
  taken: admin,
  cancel: admin,
  announce: admin,
  renewLinks: admin,
  certificates: admin,
  attach: admin,
  close: admin,
};

export function needsOfCall(call: ToNode): readonly Need[] {
  return (NEEDS[call.kind] as (call: ToNode) => readonly Need[])(call);
}

/** Returns the permissions required to see a response, beyond those of its call. */
export function needsOfAnswer(answer: FromNode): readonly Need[] {
  if (answer.kind !== "lease" || answer.found === undefined) return [];
  return unpackLeaseKeys(answer.found.keys, answer.found.count).map((where) => ({ kind: "read", where }));
}

/**
 * Returns whether a call must be authorized against the leader's auth store before it is sent. Such
 * calls change the cluster, and no member authorizes them again. Update and repair are exempt,
 * because a member that has moved or diverged cannot reach a leader until that call completes.
 */
export function mustCatchUpFor(call: ToNode): boolean {
  if (call.kind === "changeMember") return call.change.what !== "repair" && call.change.what !== "update";
  return call.kind === "moveLeader";
}

function needsOfKeys(packed: Uint8Array): readonly Need[] {
  const reader = new ReadReader(packed);
  const needs = [...NEEDS_USER];
  for (let key = reader.next(); key !== undefined; key = reader.next()) needs.push({ kind: "read", where: key });
  return needs;
}
