/**
 * The cases in which this server deliberately differs from etcd, each with its reason: another etcd
 * version behaves the same way, etcd has a bug, or this server guarantees more. A step that a rule
 * excludes is sent to neither server. An outcome that a rule allows may differ.
 */
import { isDeepStrictEqual } from "node:util";
import type { MessageInit } from "../../wire/schema/messages.ts";
import type { Step } from "./differential-steps.ts";
import type { Etcd } from "./wire.ts";
import { isOpenEnd } from "../services/kv-requests.ts";

type Txn = MessageInit<"etcdserverpb.TxnRequest">;
type Op = MessageInit<"etcdserverpb.RequestOp">;

/** The state before a step is taken. The step's revisions are already resolved to numbers. */
export interface StepContext {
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
  readonly description: string;
  readonly reason: string;
  /** The etcd version that the rule applies to. Undefined means all. */
  readonly etcdVersion?: Etcd["version"];
  /** Returns whether the step must be skipped. */
  readonly skips?: (step: Step, context: StepContext) => boolean;
  /** Returns whether the two outcomes may differ in this way. */
  readonly allows?: (step: Step, theirs: unknown, ours: unknown) => boolean;
}

export const RULES: readonly Rule[] = [
  {
    description: "a put and an open-ended delete that covers its key, in the same branch",
    reason:
      "etcd misses the overlap, although it rejects the same delete with any other range_end. " +
      "The result would depend on the order.",
    skips: (step) => step.kind === "call" && step.method === "Txn" && hasOpenDeletion(step.request) && hasPut(step.request),
  },
  {
    description: "a put in a nested transaction, and a deletion of the same key in a later one of the same branch",
    reason: "etcd checks only earlier deletes. It would reject the two in reverse order.",
    skips: (step) => step.kind === "call" && step.method === "Txn" && hasLaterDeletion(step.request),
  },
  {
    description: "a range at a negative revision in a transaction",
    reason: "this server reads the latest revision, as for a plain Range. etcd reports that the revision is compacted.",
    skips: (step) => step.kind === "call" && step.method === "Txn" && hasNegativeRevision(step.request),
  },
  {
    description: "a transaction that writes and reads a future or a compacted revision, while servers are stopped",
    reason:
      "the member that receives it rejects it. On the other members, and after a kill, etcd 3.4 skips the reads and writes.",
    skips: (step, { canStop, oldest, newest }) =>
      canStop && step.kind === "call" && step.method === "Txn" && hasRevisionOutside(step.request, oldest, newest),
  },
  {
    description: "Unlock of a key that is not a lock key",
    reason:
      "etcd deletes any key passed to Unlock. This server leaves it unchanged (test/server/auth-calls.integration.test.ts).",
    skips: (_step, { unlocksOtherKey }) => unlocksOtherKey,
  },
  {
    description: "Compact of a revision below 2",
    reason: "it discards nothing, but etcd accepts it once",
    allows: (step, _theirs, ours) =>
      step.kind === "call" &&
      step.method === "Compact" &&
      Number((step.request as MessageInit<"etcdserverpb.CompactionRequest">).revision) < 2 &&
      typeof ours === "object",
  },
  {
    description: "the revision in the header of a Campaign",
    reason:
      "etcd reports the revision of its first transaction, and this server the latest revision at which the caller is leader",
    allows: (step, theirs, ours) =>
      step.kind === "concurrency" && step.method === "Campaign" && isDeepStrictEqual(withoutHeader(theirs), withoutHeader(ours)),
  },
  {
    description: "the order of kvs whose sorted fields are equal",
    reason: "etcd leaves it undefined, and its sort is unstable above twelve elements. This server breaks ties by key.",
    allows: (step, theirs, ours) =>
      step.kind === "call" &&
      (step.method === "Range" || step.method === "Txn") &&
      (isDeepStrictEqual(sortedByKey(theirs), sortedByKey(ours)) || isSortedAlike(step, theirs, ours)),
  },
  {
    description: "a watch from a negative revision",
    reason: "etcd 3.4 starts at the current revision. Later versions and this server reject it as compacted.",
    skips: (step) => step.kind === "watch" && step.creates.some(({ start_revision }) => (start_revision as number) < 0),
  },
  {
    description: "previous values in watch events at the compact revision",
    reason: "this server sends them. etcd omits them, along with deletes at that revision (see differential-side.ts).",
  },
  {
    description: "a lock request whose lease ends while it waits",
    reason: "etcd 3.4 grants it. Later versions and this server reject it (test/server/differential-streams.interop.test.ts).",
  },
  {
    description: "progress on a stream with a watch that starts at a future revision",
    reason: "etcd 3.4 sends it. Later versions and this server do not.",
    skips: (step, { hasFutureWatch }) => step.kind === "progress" && hasFutureWatch(step.stream),
  },
  {
    description: "progress on a stream with a watch that was canceled by compaction",
    reason: "etcd 3.7 treats that watch as unsynced, and sends no more progress on the stream",
    etcdVersion: "3.7",
    skips: (step, { hasCompactedWatch }) => step.kind === "progress" && hasCompactedWatch(step.stream),
  },
  {
    description: "the lease field with keys_only",
    reason: "etcd 3.7 omits it. This server sends it, as earlier versions do.",
    etcdVersion: "3.7",
    allows: (step, theirs, ours) =>
      step.kind === "call" &&
      (step.method === "Range" || step.method === "Txn") &&
      isDeepStrictEqual(sortedByKey(withoutLeasesOfKeys(theirs)), sortedByKey(withoutLeasesOfKeys(ours))),
  },
  {
    description: "which error is returned when several apply",
    reason: "etcd 3.7 checks leases, keys and revisions in a different order. This server follows earlier versions.",
    etcdVersion: "3.7",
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
function sortedByKey(outcome: unknown): unknown {
  return JSON.parse(JSON.stringify(outcome), (name: string, value: unknown) =>
    name === "kvs" ? (value as Kv[]).toSorted((a, b) => (a.key < b.key ? -1 : 1)) : value,
  );
}

const SORT_FIELDS = ["key", "version", "create_revision", "mod_revision", "value"] as const;

/**
 * Compares only the sort field, because with a limit etcd does not specify which of several equal
 * kvs it omits.
 */
function isSortedAlike(step: Step & { readonly kind: "call" }, theirs: unknown, ours: unknown): boolean {
  const { limit, sort_target: target, keys_only: isKeysOnly } = step.request as MessageInit<"etcdserverpb.RangeRequest">;
  const field = SORT_FIELDS[target ?? 0];
  if (step.method !== "Range" || !limit || field === undefined || field === "key" || (field === "value" && isKeysOnly))
    return false;
  const sortFields = (outcome: unknown): unknown =>
    JSON.parse(JSON.stringify(outcome), (name: string, value: unknown) =>
      name === "kvs" ? (value as Readonly<Record<string, unknown>>[]).map((kv) => kv[field]) : value,
    );
  return isDeepStrictEqual(sortFields(theirs), sortFields(ours));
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
    return nested.some(
      (earlier, i) => hasLaterDeletion(earlier) || nested.slice(i + 1).some((later) => putsDeletedKey(earlier, later)),
    );
  });
}

function putsDeletedKey(txn: Txn, later: Txn): boolean {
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
