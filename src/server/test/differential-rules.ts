/**
 * The cases in which this server deliberately differs from etcd, each with its reason: another etcd
 * version behaves the same way, etcd has a bug, or this server guarantees more. A step that a rule
 * excludes is sent to neither server. An outcome that a rule allows may differ.
 */
import { isDeepStrictEqual } from "node:util";
import { isOpenEnd } from "../../api/intervals.ts";
import type { MessageInit } from "../../api/schema/messages.ts";
import type { Step } from "./differential-steps.ts";
import type { Etcd } from "./wire.ts";

type Txn = MessageInit<"etcdserverpb.TxnRequest">;
type Op = MessageInit<"etcdserverpb.RequestOp">;

/** The state before a step is taken. The step's revisions are already resolved to numbers. */
export interface Situation {
  /** Returns whether a watch on the stream starts after the latest revision. */
  readonly hasFutureWatch: (stream: number) => boolean;
  /** Returns whether a watch on the stream was canceled by compaction. */
  readonly hasCompactedWatch: (stream: number) => boolean;
  /** The oldest uncompacted revision and the latest revision. */
  readonly oldest: number;
  readonly newest: number;
  /** Whether the servers can be stopped and started. */
  readonly canStop: boolean;
  /** Whether the step unlocks an existing key whose lease does not match its name. */
  readonly unlocksOtherKey: boolean;
}

/**
 * One deliberate difference. A rule without functions only documents a difference that is allowed
 * elsewhere.
 */
export interface Rule {
  readonly what: string;
  readonly why: string;
  /** The etcd version that the rule applies to. Undefined means all. */
  readonly only?: Etcd["version"];
  /** Returns whether the step must be skipped. */
  readonly leavesOut?: (step: Step, situation: Situation) => boolean;
  /** Returns whether the two outcomes may differ in this way. */
  readonly allows?: (step: Step, theirs: unknown, ours: unknown) => boolean;
}

export const RULES: readonly Rule[] = [
  {
    what: "a put of a key that a deletion to the last key covers, in the same branch",
    why: "etcd does not notice it, although it refuses the same deletion with another range_end. The result would depend on the order.",
    leavesOut: (step) => step.kind === "call" && step.method === "Txn" && hasOpenDeletion(step.request) && hasPut(step.request),
  },
  {
    what: "a put in a nested transaction, and a deletion of the same key in a later one of the same branch",
    why: "etcd looks only at earlier deletions. It would refuse the two in the other order.",
    leavesOut: (step) => step.kind === "call" && step.method === "Txn" && hasLaterDeletion(step.request),
  },
  {
    what: "a range at a negative revision in a transaction",
    why: "this server reads the present, as for a single range. Etcd answers that the revision is compacted.",
    leavesOut: (step) => step.kind === "call" && step.method === "Txn" && hasNegativeRevision(step.request),
  },
  {
    what: "a transaction that writes and reads a future or a compacted revision, while servers are stopped",
    why: "the member that is asked refuses it. On the other members and after a kill, etcd 3.4 leaves out the reads and writes.",
    leavesOut: (step, { canStop, oldest, newest }) =>
      canStop && step.kind === "call" && step.method === "Txn" && hasRevisionOutside(step.request, oldest, newest),
  },
  {
    what: "Unlock of a key that is no lock's",
    why: "etcd deletes any key that it is given. This server leaves it as it is (server/serve.auth-calls.integration.test.ts).",
    leavesOut: (_step, { unlocksOtherKey }) => unlocksOtherKey,
  },
  {
    what: "Compact of a revision below 2",
    why: "it discards nothing, but etcd accepts it once",
    allows: (step, _theirs, ours) =>
      step.kind === "call" &&
      step.method === "Compact" &&
      Number((step.request as MessageInit<"etcdserverpb.CompactionRequest">).revision) < 2 &&
      typeof ours === "object",
  },
  {
    what: "the revision in the header of a Campaign",
    why: "etcd has the revision of its first transaction there, and this server the newest one at which the caller leads",
    allows: (step, theirs, ours) =>
      step.kind === "recipe" && step.method === "Campaign" && isDeepStrictEqual(withoutHeader(theirs), withoutHeader(ours)),
  },
  {
    what: "the order of kvs whose sorted fields are equal",
    why: "etcd does not define it, and does not keep the order of more than twelve. This server sorts them by key.",
    allows: (step, theirs, ours) =>
      step.kind === "call" &&
      (step.method === "Range" || step.method === "Txn") &&
      (isDeepStrictEqual(inOrderOfKeys(theirs), inOrderOfKeys(ours)) || isSortedAlike(step, theirs, ours)),
  },
  {
    what: "a watch from a negative revision",
    why: "etcd 3.4 begins at the present. Later versions and this server refuse it as compacted.",
    leavesOut: (step) => step.kind === "watch" && step.creates.some(({ start_revision }) => (start_revision as number) < 0),
  },
  {
    what: "the previous values at the first revision that is not compacted, in the events of a watch",
    why: "this server has them. Etcd leaves them out, and also the deletions at that revision (Side.told).",
  },
  {
    what: "a lock for a lease that ended while it waited",
    why: "etcd 3.4 grants it. Later versions and this server refuse it (server/serve.differential-streams.interop.test.ts).",
  },
  {
    what: "progress of a stream with a watch that begins in the future",
    why: "etcd 3.4 sends it. Later versions and this server do not.",
    leavesOut: (step, { hasFutureWatch }) => step.kind === "progress" && hasFutureWatch(step.stream),
  },
  {
    what: "progress of a stream with a watch that ended because its history was gone",
    why: "etcd 3.7 treats that watch as one that is behind, and sends no more progress on the stream",
    only: "3.7",
    leavesOut: (step, { hasCompactedWatch }) => step.kind === "progress" && hasCompactedWatch(step.stream),
  },
  {
    what: "the lease of a key if only keys are asked for",
    why: "etcd 3.7 leaves it out. This server sends it, as earlier versions do.",
    only: "3.7",
    allows: (step, theirs, ours) =>
      step.kind === "call" &&
      (step.method === "Range" || step.method === "Txn") &&
      isDeepStrictEqual(inOrderOfKeys(withoutLeasesOfKeys(theirs)), inOrderOfKeys(withoutLeasesOfKeys(ours))),
  },
  {
    what: "which error a call gets if several things are wrong with it",
    why: "etcd 3.7 checks leases, keys and revisions in another order. This server has the order of earlier versions.",
    only: "3.7",
    allows: (_step, theirs, ours) => NOT_FOUND.includes(String(theirs)) && NOT_FOUND.includes(String(ours)),
  },
];

/** Errors for a call that refers to something that does not exist. */
const NOT_FOUND: readonly string[] = [
  "3 etcdserver: key not found",
  "5 etcdserver: requested lease not found",
  "11 etcdserver: mvcc: required revision has been compacted",
  "11 etcdserver: mvcc: required revision is a future revision",
];

interface Kv {
  readonly key: string;
  readonly value?: string;
}

/**
 * Strips the leases of keys without a value, whether because only keys were requested or because
 * the value is empty.
 */
function withoutLeasesOfKeys(outcome: unknown): unknown {
  return JSON.parse(JSON.stringify(outcome), (name: string, value: unknown) =>
    name === "kvs" ? (value as Kv[]).map((kv) => (kv.value === undefined ? { ...kv, lease: undefined } : kv)) : value,
  );
}

/** Sorts the kvs in the responses by key. */
function inOrderOfKeys(outcome: unknown): unknown {
  return JSON.parse(JSON.stringify(outcome), (name: string, value: unknown) =>
    name === "kvs" ? (value as Kv[]).toSorted((one, other) => (one.key < other.key ? -1 : 1)) : value,
  );
}

const SORTED_BY = ["key", "version", "create_revision", "mod_revision", "value"] as const;

/**
 * Compares only the sort field, because with a limit etcd does not specify which of several equal
 * kvs it omits.
 */
function isSortedAlike(step: Step & { readonly kind: "call" }, theirs: unknown, ours: unknown): boolean {
  const { limit, sort_target: target, keys_only: isKeysOnly } = step.request as MessageInit<"etcdserverpb.RangeRequest">;
  const field = SORTED_BY[target ?? 0];
  if (step.method !== "Range" || !limit || field === undefined || field === "key" || (field === "value" && isKeysOnly))
    return false;
  const only = (outcome: unknown): unknown =>
    JSON.parse(JSON.stringify(outcome), (name: string, value: unknown) =>
      name === "kvs" ? (value as Readonly<Record<string, unknown>>[]).map((kv) => kv[field]) : value,
    );
  return isDeepStrictEqual(only(theirs), only(ours));
}

function withoutHeader(outcome: unknown): unknown {
  return typeof outcome === "object" ? { ...outcome, header: undefined } : outcome;
}

function branches(txn: Txn): readonly Op[] {
  return [...(txn.success ?? []), ...(txn.failure ?? [])];
}

/** Returns the operations of all branches, at any depth. */
function allOps(txn: Txn): readonly Op[] {
  return branches(txn).flatMap((op) => [op, ...(op.request_txn === undefined ? [] : allOps(op.request_txn))]);
}

function hasNegativeRevision(txn: Txn): boolean {
  return allOps(txn).some(({ request_range: range }) => (range?.revision ?? 0) < 0);
}

function hasRevisionOutside(txn: Txn, oldest: number, newest: number): boolean {
  return allOps(txn).some(({ request_range: range }) => {
    const revision = range?.revision ?? 0;
    return revision !== 0 && (revision < oldest || revision > newest);
  });
}

function hasLaterDeletion(txn: Txn): boolean {
  return [txn.success ?? [], txn.failure ?? []].some((branch) => {
    const nested = branch.flatMap(({ request_txn }) => request_txn ?? []);
    return nested.some((one, i) => hasLaterDeletion(one) || nested.slice(i + 1).some((later) => putsWhatIsDeleted(one, later)));
  });
}

function putsWhatIsDeleted(txn: Txn, later: Txn): boolean {
  const deletions = allOps(later).flatMap(({ request_delete_range: deletion }) => deletion ?? []);
  return allOps(txn).some(
    ({ request_put: put }) => put !== undefined && deletions.some((deletion) => covers(deletion, put.key!)),
  );
}

function covers({ key, range_end: end }: MessageInit<"etcdserverpb.DeleteRangeRequest">, put: Uint8Array): boolean {
  if (end === undefined || end.length === 0) return Buffer.compare(put, key!) === 0;
  return Buffer.compare(put, key!) >= 0 && (isOpenEnd(end) || Buffer.compare(put, end) < 0);
}

function hasOpenDeletion(txn: Txn): boolean {
  return allOps(txn).some(
    ({ request_delete_range: deletion }) => deletion?.range_end !== undefined && isOpenEnd(deletion.range_end),
  );
}

function hasPut(txn: Txn): boolean {
  return allOps(txn).some(({ request_put: put }) => put !== undefined);
}
