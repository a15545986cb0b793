/**
 * Says what each call to the node needs of its caller. engine.as() and the protocol of connect() both
 * speak in these calls. A new kind of call does not compile without a line here.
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
  // Each command is judged where it is applied, so that a denied one does not fail its batch.
  write: user,
  // The bytes are copied, because they move to the node's thread before the answer is judged.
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
  // No user's client sends the following calls.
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

/** Returns what is needed to see an answer, beyond the needs of its call. */
export function needsOfAnswer(answer: FromNode): readonly Need[] {
  if (answer.kind !== "lease" || answer.found === undefined) return [];
  return unpackLeaseKeys(answer.found.keys, answer.found.count).map((where) => ({ kind: "read", where }));
}

/**
 * Tells whether a call must be judged by the leader's accounts before it is sent. Such calls change the
 * cluster, and no member judges them again. A member that has moved or has wrong data reaches no leader
 * until its own call is done, so these two are left out.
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
