/**
 * The rows of the matrix in docs/reference/etcd-calls.md, by RPC and option. Each row queries a server,
 * and the response is compared with etcd's.
 */
import { messageToJson } from "../../wire/codec/json-codec.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import { methodRows, type ServiceName } from "../../wire/schema/services.ts";
import { RpcError } from "../../rpc/index.ts";
import { bytes, comparable, type WireClient } from "./wire.ts";
import { listenTo } from "../../rpc/test/streams.ts";
import { until } from "../../host/test/until.ts";

/** One row. Rows run in order on the same data, so each may depend on earlier ones. */
export interface Row {
  readonly service: ServiceName;
  readonly method: string;
  readonly option: string;
  readonly run: (client: WireClient) => Promise<unknown>;
  /** Why the response differs from etcd 3.4's. */
  readonly differs?: string;
  /** Why etcd 3.4 is not queried: doing so would change the results of later rows. */
  readonly skipEtcdReason?: string;
}

const rows: Row[] = [];
type RowOptions = Pick<Row, "differs" | "skipEtcdReason">;

/** Adds a row for a unary call. `select` selects the part of the response to compare. */
function unary(
  service: ServiceName,
  method: string,
  option: string,
  request: object,
  options: RowOptions & { readonly select?: (outcome: unknown) => unknown } = {},
): void {
  const { select = (outcome: unknown) => outcome, ...rest } = options;
  rows.push({ service, method, option, run: async (client) => select(await client.outcome(service, method, request)), ...rest });
}

/** Adds a row for a server-streaming call. */
function streamed(
  service: ServiceName,
  method: string,
  option: string,
  request: object,
  options: RowOptions & { readonly count?: number } = {},
): void {
  const { count = Number.POSITIVE_INFINITY, ...rest } = options;
  rows.push({ service, method, option, run: (client) => collectResponses(client, { service, method, request, count }), ...rest });
}

async function collectResponses(
  client: WireClient,
  call: { readonly service: ServiceName; readonly method: string; readonly request: object; readonly count: number },
): Promise<unknown> {
  const { service, method, request, count } = call;
  const response = methodRows().find(([rowService, name]) => rowService === service && name === method)![2][2];
  const responses: unknown[] = [];
  try {
    for await (const message of client.serverStream(service, method as never, request as never)) {
      responses.push(comparable(messageToJson(response as "etcdserverpb.RangeResponse", message as object)));
      if (responses.length >= count) break;
    }
  } catch (error) {
    if (!RpcError.is(error)) throw error;
    responses.push(`${error.code} ${error.message}`);
  }
  return responses;
}

type WatchRequest = MessageInit<"etcdserverpb.WatchRequest">;

/**
 * Adds a row for watches: sends the requests, makes the writes, and compares the first `count`
 * responses. `responsesBefore` gives the number of responses to await before each subsequent request.
 * Default: one per watch.
 */
function watched(
  option: string,
  requests: readonly WatchRequest[],
  count: number,
  options: RowOptions & { readonly writes?: readonly string[]; readonly responsesBefore?: readonly number[] } = {},
): void {
  const { writes = [], responsesBefore = [], ...rest } = options;
  const run = async (client: WireClient): Promise<unknown> => {
    const call = client.stream("etcdserverpb.Watch", "Watch");
    const responses: unknown[] = [];
    listenTo(call, {
      onMessage: (response) => responses.push(comparable(messageToJson("etcdserverpb.WatchResponse", response))),
      onEnd: (error) => error !== undefined && RpcError.is(error) && responses.push(`${error.code} ${error.message}`),
    });
    for (const [i, request] of requests.entries()) {
      call.send(request);
      if (request.create_request !== undefined) await until(() => responses.length >= (responsesBefore[i] ?? i + 1));
    }
    for (const key of writes) {
      const isDelete = key.startsWith("-");
      const request = { key: bytes(isDelete ? key.slice(1) : key) };
      await client.outcome(
        "etcdserverpb.KV",
        isDelete ? "DeleteRange" : "Put",
        isDelete ? request : { ...request, value: bytes("w") },
      );
    }
    await until(() => responses.length >= count);
    call.cancel();
    return responses.slice(0, count);
  };
  rows.push({ service: "etcdserverpb.Watch", method: "Watch", option, run, ...rest });
}

const KV = "etcdserverpb.KV";
const ZERO = Uint8Array.of(0);
const [a, b, c, p, q] = ["a", "b", "c", "p/", "p0"].map(bytes) as [Uint8Array, Uint8Array, Uint8Array, Uint8Array, Uint8Array];
const LEASE = "0000000000000011";
const NO_LEASE = "00000000000000ff";

/** Returns the field names. */
const fields = (outcome: unknown): unknown =>
  typeof outcome === "object" && outcome !== null ? Object.keys(outcome).toSorted() : outcome;
const withoutHeader = (outcome: unknown): unknown => (typeof outcome === "object" ? { ...outcome, header: undefined } : outcome);
const onlyCode = (outcome: unknown): unknown => (typeof outcome === "string" ? outcome : "answered");

unary(KV, "Put", "a new key", { key: a, value: bytes("1") });
unary(KV, "Put", "prev_kv", { key: a, value: bytes("2"), prev_kv: true });
unary("etcdserverpb.Lease", "LeaseGrant", "ID", { ID: LEASE, TTL: 600 });
unary("etcdserverpb.Lease", "LeaseGrant", "ID of an existing lease", { ID: LEASE, TTL: 600 });
unary("etcdserverpb.Lease", "LeaseGrant", "TTL below the minimum", { ID: "0000000000000012", TTL: 0 });
// Its expiry would race with LeaseLeases below.
unary("etcdserverpb.Lease", "LeaseRevoke", "for a stable list of leases", { ID: "0000000000000012" }, { select: () => "gone" });
unary("etcdserverpb.Lease", "LeaseGrant", "TTL above the maximum", { ID: "0000000000000013", TTL: 9_000_000_001 });
unary(
  "etcdserverpb.Lease",
  "LeaseGrant",
  "without an ID, so that the server chooses one",
  { TTL: 600 },
  { select: (o) => ({ ...(o as object), ID: BigInt((o as { ID: string }).ID) > 0n }) },
);
unary(KV, "Put", "lease", { key: b, value: bytes("x"), lease: LEASE });
unary(KV, "Put", "a lease that does not exist", { key: b, value: bytes("x"), lease: NO_LEASE });
unary(KV, "Put", "ignore_lease", { key: b, value: bytes("y"), ignore_lease: true });
unary(KV, "Put", "ignore_value", { key: a, ignore_value: true });
unary(KV, "Put", "ignore_value, and a key that does not exist", { key: c, ignore_value: true });
unary(KV, "Put", "ignore_value with a value", { key: a, value: bytes("1"), ignore_value: true });
unary(KV, "Put", "ignore_lease with a lease", { key: a, lease: LEASE, ignore_lease: true });
unary(KV, "Put", "without a key", { value: bytes("1") });
unary(KV, "Put", "1.5 MiB or more", { key: a, value: new Uint8Array(1_600_000) });
unary(KV, "Put", "2 MiB or more", { key: a, value: new Uint8Array(2_100_000) });
unary(
  KV,
  "Put",
  "a key of more than 32 KiB",
  { key: new Uint8Array(40_000).fill(0x70), value: bytes("1") },
  { differs: "rejected with `request is too large`", skipEtcdReason: "it would accept the key" },
);
for (const key of ["p/3", "p/1", "p/2"])
  unary(KV, "Put", `for the ranges, ${key}`, { key: bytes(key), value: bytes(`v${key.charCodeAt(2) % 3}`) });

unary(KV, "Range", "one key", { key: a });
unary(KV, "Range", "a key that does not exist", { key: bytes("none") });
unary(KV, "Range", "range_end", { key: p, range_end: q });
unary(KV, "Range", "range_end of one zero byte, which means up to the last key", { key: b, range_end: ZERO });
unary(KV, "Range", "key and range_end of one zero byte, which means all keys", { key: ZERO, range_end: ZERO });
unary(KV, "Range", "a range_end before the key", { key: b, range_end: a });
unary(KV, "Range", "limit, more", { key: p, range_end: q, limit: 2 });
for (const [target, name] of ["KEY", "VERSION", "CREATE", "MOD", "VALUE"].entries()) {
  for (const [order, orderName] of ["NONE", "ASCEND", "DESCEND"].entries()) {
    unary(KV, "Range", `sort_target ${name}, sort_order ${orderName}`, {
      key: p,
      range_end: q,
      sort_target: target,
      sort_order: order,
      limit: 2,
    });
  }
}
unary(KV, "Range", "serializable", { key: a, serializable: true });
unary(KV, "Range", "keys_only", { key: a, range_end: ZERO, keys_only: true });
unary(KV, "Range", "count_only", { key: a, range_end: ZERO, count_only: true });
unary(KV, "Range", "min_mod_revision, max_mod_revision", { key: a, range_end: ZERO, min_mod_revision: 4, max_mod_revision: 7 });
unary(KV, "Range", "min_create_revision, max_create_revision", {
  key: a,
  range_end: ZERO,
  min_create_revision: 3,
  max_create_revision: 7,
});
unary(KV, "Range", "a past revision", { key: a, range_end: ZERO, revision: 3 });
unary(KV, "Range", "a future revision", { key: a, revision: 1_000 });
unary(KV, "Range", "without a key", {});
streamed(
  KV,
  "RangeStream",
  "all keys, in several responses",
  { key: ZERO, range_end: ZERO },
  { differs: "supported, as in 3.7" },
);
streamed(
  KV,
  "RangeStream",
  "sort_order",
  { key: ZERO, range_end: ZERO, sort_order: 2 },
  { differs: "UNIMPLEMENTED, with the error message of 3.7" },
);

const compare = (comparison: MessageInit<"etcdserverpb.Compare">): MessageInit<"etcdserverpb.TxnRequest"> => ({
  compare: [{ ...comparison, result: 0 }],
  success: [{ request_txn: txnOfResults(comparison) }],
  failure: [{ request_txn: txnOfResults(comparison) }],
});
/** Returns a transaction whose response shows the result of each of the four comparisons. */
function txnOfResults(comparison: MessageInit<"etcdserverpb.Compare">): MessageInit<"etcdserverpb.TxnRequest"> {
  return { success: [0, 1, 2, 3].map((result) => ({ request_txn: { compare: [{ ...comparison, result }] } })) };
}
unary(KV, "Txn", "compare VERSION", compare({ target: 0, key: a, version: 3 }));
unary(KV, "Txn", "compare CREATE", compare({ target: 1, key: a, create_revision: 2 }));
unary(KV, "Txn", "compare MOD", compare({ target: 2, key: a, mod_revision: 4 }));
unary(KV, "Txn", "compare VALUE", compare({ target: 3, key: a, value: bytes("2") }));
unary(KV, "Txn", "compare VALUE, and a key that does not exist", compare({ target: 3, key: c, value: bytes("2") }));
unary(KV, "Txn", "compare LEASE", compare({ target: 4, key: b, lease: LEASE }));
unary(KV, "Txn", "compare with range_end", compare({ target: 0, key: p, range_end: q, version: 1 }));
for (const key of [a, c]) {
  const compares = [0, 3].map((target) => ({ request_txn: { compare: [{ result: 7, target, key }] } }));
  unary(KV, "Txn", `compare with an unknown result, ${key === a ? "existing" : "missing"} key`, { success: compares });
}
unary(KV, "Txn", "compare with neither key nor target", { compare: [{}] });
unary(KV, "Txn", "without comparisons and operations", {});
unary(KV, "Txn", "puts, ranges and deletions of the same key", {
  success: [
    { request_put: { key: c, value: bytes("1") } },
    { request_range: { key: c } },
    { request_delete_range: { key: c, prev_kv: true } },
    { request_range: { key: c } },
  ],
});
unary(KV, "Txn", "a comparison that fails", {
  compare: [{ key: a, target: 0, version: 99 }],
  failure: [{ request_put: { key: c, value: bytes("f") } }],
});
unary(KV, "Txn", "a nested transaction", {
  success: [{ request_txn: { success: [{ request_put: { key: c, value: bytes("n"), prev_kv: true } }] } }],
});
unary(KV, "Txn", "one key twice", { success: [{ request_put: { key: c } }, { request_put: { key: c } }] });
unary(KV, "Txn", "a put that overlaps a delete in the same branch", {
  success: [{ request_put: { key: c } }, { request_delete_range: { key: a, range_end: bytes("d") } }],
});
unary(
  KV,
  "Txn",
  "a put that overlaps an open-ended delete",
  {
    success: [
      { request_put: { key: c } },
      { request_delete_range: { key: bytes("zz"), range_end: ZERO } },
      { request_delete_range: { key: c, range_end: ZERO } },
    ],
  },
  { skipEtcdReason: "it does not detect the overlap", differs: "rejected with `duplicate key given in txn request`" },
);
unary(KV, "Txn", "more than 128 operations", { success: Array.from({ length: 129 }, () => ({ request_range: { key: a } })) });
unary(KV, "Txn", "an empty operation", { success: [{}] });
unary(KV, "Txn", "a lease that does not exist", { success: [{ request_put: { key: c, lease: NO_LEASE } }] });
unary(KV, "Txn", "a future revision", { success: [{ request_range: { key: c, revision: 1_000 } }] });

unary("etcdserverpb.Lease", "LeaseTimeToLive", "", { ID: LEASE }, { select: (o) => ({ ...(o as object), TTL: "left" }) });
unary(
  "etcdserverpb.Lease",
  "LeaseTimeToLive",
  "keys",
  { ID: LEASE, keys: true },
  { select: (o) => ({ ...(o as object), TTL: "left" }) },
);
unary("etcdserverpb.Lease", "LeaseTimeToLive", "a lease that does not exist", { ID: NO_LEASE, keys: true });
unary("etcdserverpb.Lease", "LeaseLeases", "", {}, { select: (o) => (o as { leases: unknown[] }).leases.length });
const keepAlive = (option: string, ID: string): void => {
  const run = async (client: WireClient): Promise<unknown> => {
    const call = client.stream("etcdserverpb.Lease", "LeaseKeepAlive");
    call.send({ ID });
    call.end();
    const responses: unknown[] = [];
    for await (const response of call) responses.push(comparable(messageToJson("etcdserverpb.LeaseKeepAliveResponse", response)));
    return responses;
  };
  rows.push({ service: "etcdserverpb.Lease", method: "LeaseKeepAlive", option, run });
};
keepAlive("", LEASE);
keepAlive("a lease that does not exist", NO_LEASE);

watched("a watch from the current revision", [{ create_request: { key: a } }], 3, { writes: ["a", "b", "-a"] });
watched("a past start_revision", [{ create_request: { key: a, start_revision: 2 } }], 2);
watched("range_end, prev_kv", [{ create_request: { key: p, range_end: q, prev_kv: true } }], 3, { writes: ["p/1", "-p/1"] });
watched("filters NOPUT", [{ create_request: { key: p, range_end: q, filters: [0] } }], 2, { writes: ["p/1", "-p/1"] });
watched("filters NODELETE", [{ create_request: { key: p, range_end: q, filters: [1] } }], 3, { writes: ["p/1", "-p/1", "p/1"] });
watched(
  "watch_id",
  [{ create_request: { key: a, watch_id: "0000000000000007" } }, { create_request: { key: a, watch_id: "0000000000000007" } }],
  2,
);
watched(
  "several watches on one stream",
  [{ create_request: { key: a } }, { create_request: { key: b } }, { create_request: { key: c } }],
  4,
  {
    writes: ["c"],
  },
);
watched("an empty range", [{ create_request: { key: b, range_end: a } }], 1);
watched("fragment", [{ create_request: { key: a, fragment: true } }], 2, { writes: ["a"] });
watched("progress_request", [{ create_request: { key: a } }, { progress_request: {} }], 2);
watched("cancel_request", [{ create_request: { key: a } }, { cancel_request: { watch_id: "0000000000000000" } }], 2);
watched("a start_revision below 0", [{ create_request: { key: a, start_revision: -1 } }], 1, {
  differs: "cancelled as compacted, as in 3.5.24 and later",
});

unary(KV, "DeleteRange", "one key, prev_kv", { key: c, prev_kv: true });
unary(KV, "DeleteRange", "a key that does not exist", { key: c });
unary(KV, "DeleteRange", "range_end, prev_kv", { key: p, range_end: q, prev_kv: true });
unary(KV, "DeleteRange", "without a key", {});
unary(KV, "Compact", "revision", { revision: 5 });
unary(KV, "Compact", "a compacted revision", { revision: 5 });
unary(KV, "Compact", "a future revision", { revision: 10_000 });
unary(KV, "Compact", "physical", { revision: 8, physical: true });
unary(KV, "Range", "a compacted revision", { key: a, revision: 5 });
watched("a compacted start_revision", [{ create_request: { key: a, start_revision: 3 } }], 2);
const compactedWatch: WatchRequest = { create_request: { key: a, start_revision: 3, watch_id: "0000000000000009" } };
watched(
  "watch_id of a watch that was cancelled as compacted",
  [compactedWatch, compactedWatch, { cancel_request: { watch_id: "0000000000000009" } }, compactedWatch],
  6,
  {
    responsesBefore: [2, 3, 0, 5],
  },
);
watched("a future start_revision", [{ create_request: { key: a, start_revision: 1_000 } }], 1);
unary("etcdserverpb.Lease", "LeaseRevoke", "", { ID: LEASE });
unary("etcdserverpb.Lease", "LeaseRevoke", "a lease that does not exist", { ID: LEASE });

unary("etcdserverpb.Lease", "LeaseGrant", "for locks and elections", { ID: LEASE, TTL: 600 });
unary("v3lockpb.Lock", "Lock", "", { name: bytes("L"), lease: LEASE });
unary("v3lockpb.Lock", "Lock", "a lock that the caller holds", { name: bytes("L"), lease: LEASE });
unary("v3lockpb.Lock", "Lock", "a lease that does not exist", { name: bytes("L"), lease: NO_LEASE });
unary("v3lockpb.Lock", "Unlock", "", { key: bytes("L/11") });
unary("v3lockpb.Lock", "Unlock", "a lock that is not held", { key: bytes("L/11") });
unary("v3lockpb.Lock", "Unlock", "without a key", {});
const leader = { name: bytes("E"), key: bytes("E/11"), lease: LEASE };
unary("v3electionpb.Election", "Leader", "an election without a leader", { name: bytes("E") });
unary("v3electionpb.Election", "Campaign", "", { name: bytes("E"), lease: LEASE, value: bytes("1") });
unary("v3electionpb.Election", "Campaign", "a second time, with another value", {
  name: bytes("E"),
  lease: LEASE,
  value: bytes("2"),
});
unary("v3electionpb.Election", "Leader", "", { name: bytes("E") });
unary("v3electionpb.Election", "Proclaim", "from a caller that is not the leader", {
  leader: { ...leader, rev: 1 },
  value: bytes("x"),
});
unary("v3electionpb.Election", "Proclaim", "without the leader field", { value: bytes("x") });
unary(KV, "Put", "for a campaign, its key", { key: bytes("F/ff"), value: bytes("1") });
unary("v3electionpb.Election", "Campaign", "with another value, and a lease that does not exist", {
  name: bytes("F"),
  lease: NO_LEASE,
  value: bytes("2"),
});
unary("v3electionpb.Election", "Leader", "after a campaign with a lease that does not exist", { name: bytes("F") });
streamed("v3electionpb.Election", "Observe", "", { name: bytes("E") }, { count: 1 });
unary("v3electionpb.Election", "Resign", "from a caller that is not the leader", { leader: { ...leader, rev: 1 } });
unary("v3electionpb.Election", "Resign", "without the leader field", {});

unary("etcdserverpb.Cluster", "MemberList", "", {}, { select: shapeOfMembers });
unary("etcdserverpb.Cluster", "MemberList", "linearizable", { linearizable: true }, { select: shapeOfMembers });
unary("etcdserverpb.Cluster", "MemberAdd", "an invalid URL", { peerURLs: ["nonsense"] }, { select: onlyCode });
unary("etcdserverpb.Cluster", "MemberRemove", "a member that does not exist", { ID: NO_LEASE }, { select: onlyCode });
unary(
  "etcdserverpb.Cluster",
  "MemberUpdate",
  "a member that does not exist",
  { ID: NO_LEASE, peerURLs: ["http://127.0.0.1:1"] },
  { select: onlyCode },
);
unary("etcdserverpb.Cluster", "MemberPromote", "a member that does not exist", { ID: NO_LEASE }, { select: onlyCode });
unary(
  "etcdserverpb.Maintenance",
  "Status",
  "the fields of the response",
  {},
  { select: fields, differs: "it also has the fields of 3.6" },
);
unary("etcdserverpb.Maintenance", "Alarm", "GET", {}, { select: withoutHeader });
unary("etcdserverpb.Maintenance", "Alarm", "DEACTIVATE without an alarm", { action: 2, alarm: 1 }, { select: withoutHeader });
unary(
  "etcdserverpb.Maintenance",
  "Alarm",
  "ACTIVATE",
  { action: 1, alarm: 1 },
  { select: onlyCode, skipEtcdReason: "it would reject all later writes", differs: "UNIMPLEMENTED" },
);
unary("etcdserverpb.Maintenance", "Defragment", "", {});
unary("etcdserverpb.Maintenance", "Hash", "", {}, { select: fields });
unary("etcdserverpb.Maintenance", "HashKV", "", {}, { select: fields, differs: "it also has `hash_revision`, as in 3.6" });
unary("etcdserverpb.Maintenance", "HashKV", "a future revision", { revision: 10_000 });
unary("etcdserverpb.Maintenance", "HashKV", "a compacted revision", { revision: 3 });
rows.push({
  service: "etcdserverpb.Maintenance",
  method: "Snapshot",
  option: "",
  // Snapshot contents differ between servers.
  run: async (client) => {
    const parts = (await collectResponses(client, {
      service: "etcdserverpb.Maintenance",
      method: "Snapshot",
      request: {},
      count: 1e9,
    })) as unknown[];
    return typeof parts[0] === "string" ? parts[0] : "parts";
  },
});
unary("etcdserverpb.Maintenance", "MoveLeader", "a member that does not exist", { targetID: NO_LEASE });
unary("etcdserverpb.Maintenance", "Downgrade", "CANCEL", { action: 2 }, { differs: "OK, as in 3.6" });
unary(
  "etcdserverpb.Maintenance",
  "Downgrade",
  "VALIDATE of an invalid version",
  { action: 0, version: "x" },
  { differs: "rejected with `wrong downgrade target version format`, as in 3.6" },
);

for (const [method, request] of Object.entries({
  AuthStatus: {},
  AuthEnable: {},
  AuthDisable: {},
  Authenticate: { name: "u", password: "p" },
  UserList: {},
  RoleList: {},
  UserGet: { name: "u" },
  UserDelete: { name: "u" },
  UserChangePassword: { name: "u", password: "p" },
  UserGrantRole: { user: "u", role: "r" },
  UserRevokeRole: { name: "u", role: "r" },
  RoleGet: { role: "r" },
  RoleDelete: { role: "r" },
  RoleGrantPermission: { name: "r", perm: { key: a } },
  RoleRevokePermission: { role: "r", key: a },
  UserAdd: { name: "u", password: "p" },
  RoleAdd: { name: "r" },
})) {
  unary("etcdserverpb.Auth", method, "", request, method === "AuthStatus" ? { differs: "supported, as in 3.5 and later" } : {});
}
unary("grpc.health.v1.Health", "Check", "", {});
unary("grpc.health.v1.Health", "Check", "a service that does not exist", { service: "x" });
streamed("grpc.health.v1.Health", "Watch", "", {}, { count: 1 });
streamed("grpc.health.v1.Health", "Watch", "a service that does not exist", { service: "x" }, { count: 1 });

function shapeOfMembers(outcome: unknown): unknown {
  const members = (outcome as { members?: { ID: string; name: string; peerURLs?: string[]; clientURLs?: string[] }[] }).members;
  return members?.map(({ name, peerURLs, clientURLs }) => [name, peerURLs?.length, clientURLs?.length]) ?? outcome;
}

/** All rows, in execution order. */
export const ROWS: readonly Row[] = rows;
