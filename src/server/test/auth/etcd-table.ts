/**
 * etcd 3.7's response to each call for each kind of user. The rows run in order on one server, each
 * from left to right, so a lease that one user revokes is gone for the next.
 */
import { bytes } from "../wire.ts";
import { idOf, keys, READ, READ_WRITE, WRITE, type AuthFixture } from "./auth-fixture.ts";
import { DENIED, failed, inBand, invalid, NO_USER, OK, asUnknownError } from "./outcomes.ts";
import { call, type Call, type RequestOf } from "./transports.ts";

/** The columns. "nobody" sends no token, and "plain" has no role. */
export const USERS = ["nobody", "plain", "u", "w", "root"] as const;
type Cells = readonly [nobody: string, plain: string, u: string, w: string, root: string];

export interface TableRow {
  readonly rpc: Call;
  readonly cells: Cells;
  /** Extracts the detail to append to "OK" from a response. */
  readonly detail?: (response: any) => unknown;
  /** What root gets from this server instead, and how the documentation describes the difference. */
  readonly ours?: readonly [outcome: string, documentedAs: string];
  /** The request is invalid, and too large for this server to decode without credentials. */
  readonly isLarge?: boolean;
}

/** Creates the users, keys and leases that the table starts with. */
export async function prepareTable(fixture: AuthFixture): Promise<void> {
  await fixture.addLeases(1, 2, 3, 9);
  await Promise.all([fixture.put("a"), fixture.put("b"), fixture.put("b1", 1), fixture.put("c"), fixture.put("z1", 2)]);
  await fixture.addUser("plain");
  await fixture.addUser("u", [READ, "a"], [READ_WRITE, "b", "d"]);
  await fixture.addUser("w", [WRITE, "a"], [WRITE, "w"]);
  await fixture.enable("plain", "u", "w");
}

const all = (outcome: string): Cells => [outcome, outcome, outcome, outcome, outcome];
const anyUser = (outcome = OK): Cells => [NO_USER, outcome, outcome, outcome, outcome];
const root = (outcome = OK): Cells => [NO_USER, DENIED, DENIED, DENIED, outcome];
const uAndRoot = (outcome = OK): Cells => [NO_USER, DENIED, outcome, DENIED, outcome];
const wAndRoot = (outcome = OK): Cells => [NO_USER, DENIED, DENIED, outcome, outcome];

const NO_LEASE = "NOT_FOUND etcdserver: requested lease not found";
const NO_MEMBER = "NOT_FOUND etcdserver: member not found";
const INVALID_AUTH_MANAGEMENT = invalid("invalid auth management");

const row = (rpc: Call, cells: Cells, extra: Pick<TableRow, "detail" | "ours"> = {}): TableRow => ({ rpc, cells, ...extra });
const concurrency = (rpc: Call, cells: Cells, extra?: Pick<TableRow, "detail">): TableRow =>
  row(rpc, cells.map(asUnknownError) as unknown as Cells, extra);
const watch = (request: RequestOf<"Watch.Watch">["create_request"], cells: Cells): TableRow =>
  row(call("Watch.Watch", { create_request: request }), cells.map(inBand) as unknown as Cells);

type Txn = RequestOf<"KV.Txn">;
type Op = NonNullable<Txn["success"]>[number];
const txn = (request: Txn): Call => call("KV.Txn", request);
const put = (key: string, extra: RequestOf<"KV.Put"> = {}): Op => ({ request_put: { key: bytes(key), ...extra } });
const absent = (key: string, end?: string): Txn["compare"] => [{ ...keys(key, end), version: 0 }];
const timeToLive = (lease: number, withKeys: boolean): Call => call("Lease.LeaseTimeToLive", { ID: idOf(lease), keys: withKeys });
const lock = (name: string, lease = 9): Call => call("Lock.Lock", { name: bytes(name), lease: idOf(lease) });
const campaign = (name: string): Call => call("Election.Campaign", { name: bytes(name), lease: idOf(9) });

const succeeded = { detail: (response: { succeeded: boolean }) => response.succeeded };
const ttl = { detail: (response: { TTL: number }) => response.TTL };
const roles = { detail: (response: { roles: string[] }) => response.roles };
const lockKey = { detail: (response: { key: Uint8Array }) => Buffer.from(response.key) };
const version = (response: { version: string }): string => response.version;

export const TABLE: readonly TableRow[] = [
  row(call("KV.Range", keys("a")), uAndRoot()),
  row(call("KV.Range", { ...keys("a"), serializable: true }), uAndRoot()),
  row(call("KV.Range", keys("a", "d")), root()),
  row(call("KV.Range", keys("b", "d")), uAndRoot("OK 3"), { detail: (response) => response.count }),
  row(call("KV.Range", keys("bb")), uAndRoot()),
  row(call("KV.Range", keys("d", "a")), root()),
  row(call("KV.Range"), all(invalid("key is not provided"))),
  row(
    call("KV.Range", { ...keys("z"), revision: 9_999 }),
    root("OUT_OF_RANGE etcdserver: mvcc: required revision is a future revision"),
  ),
  row(call("KV.RangeStream", keys("a")), uAndRoot()),
  row(call("KV.RangeStream", keys("z")), root()),

  row(call("KV.Put", { key: bytes("b") }), uAndRoot()),
  row(call("KV.Put", { key: bytes("a") }), wAndRoot()),
  row(call("KV.Put", { key: bytes("a"), prev_kv: true }), root()),
  row(call("KV.Put", { key: bytes("a"), ignore_value: true }), wAndRoot()),
  row(call("KV.Put", { key: bytes("a"), ignore_lease: true }), wAndRoot()),
  row(call("KV.Put", { key: bytes("b"), lease: idOf(1) }), uAndRoot()),
  row(call("KV.Put", { key: bytes("b"), lease: idOf(2) }), root()),
  row(call("KV.Put", { key: bytes("b"), lease: idOf(77) }), uAndRoot(NO_LEASE)),
  row(call("KV.DeleteRange", keys("bx")), uAndRoot()),
  row(call("KV.DeleteRange", keys("ax")), root()),
  row(call("KV.DeleteRange", { ...keys("a"), prev_kv: true }), root()),

  row(txn({}), all("OK true"), succeeded),
  row(txn({ compare: absent("z") }), root("OK true"), succeeded),
  row(txn({ compare: absent("a"), success: [put("b")] }), uAndRoot()),
  row(txn({ compare: absent("a", "d") }), root()),
  row(txn({ success: [put("b")], failure: [put("z")] }), root()),
  row(txn({ success: [put("b")], failure: [{ request_range: keys("z") }] }), root()),
  row(txn({ success: [put("b")], failure: [{ request_txn: { success: [put("z")] } }] }), root()),
  row(txn({ success: [put("b", { lease: idOf(2) })] }), root()),
  row(txn({ success: [{ request_delete_range: { ...keys("a"), prev_kv: true } }] }), root()),
  row(txn({ success: [put("a", { prev_kv: true })] }), root()),
  {
    ...row(
      txn({ success: Array.from({ length: 129 }, (_, i) => put(`z${i}`)) }),
      all(invalid("too many operations in txn request")),
    ),
    isLarge: true,
  },
  row(call("KV.Compact", { revision: 2 }), root()),

  row(call("Lease.LeaseGrant", { TTL: 100 }), anyUser("OK 100"), ttl),
  row(timeToLive(1, true), uAndRoot()),
  row(timeToLive(2, true), root()),
  row(timeToLive(2, false), anyUser()),
  row(timeToLive(9, true), anyUser()),
  row(timeToLive(77, true), anyUser("OK -1"), ttl),
  row(call("Lease.LeaseLeases"), root()),
  row(call("Lease.LeaseKeepAlive", { ID: idOf(1) }), uAndRoot()),
  row(call("Lease.LeaseKeepAlive", { ID: idOf(2) }), root()),
  row(call("Lease.LeaseKeepAlive", { ID: idOf(3) }), anyUser()),
  row(call("Lease.LeaseRevoke", { ID: idOf(2) }), root()),
  row(call("Lease.LeaseRevoke", { ID: idOf(3) }), [NO_USER, OK, NO_LEASE, NO_LEASE, NO_LEASE]),
  row(call("Lease.LeaseRevoke", { ID: idOf(77) }), anyUser(NO_LEASE)),

  row(call("Cluster.MemberList"), anyUser()),
  row(call("Cluster.MemberList", { linearizable: true }), anyUser()),
  row(call("Cluster.MemberAdd", { peerURLs: ["nowhere"] }), all(invalid("given member URLs are invalid"))),
  row(call("Cluster.MemberRemove", { ID: idOf(5) }), root(NO_MEMBER)),
  row(call("Cluster.MemberUpdate", { ID: idOf(5), peerURLs: ["http://127.0.0.1:1"] }), root(NO_MEMBER)),
  row(call("Cluster.MemberPromote", { ID: idOf(5) }), root(NO_MEMBER)),
  row(call("Maintenance.Status"), anyUser()),
  row(call("Maintenance.Alarm"), anyUser()),
  row(call("Maintenance.Alarm", { action: 2, alarm: 1 }), root()),
  row(call("Maintenance.Hash"), root()),
  row(call("Maintenance.HashKV"), root()),
  row(call("Maintenance.Defragment"), root()),
  row(call("Maintenance.MoveLeader", { targetID: idOf(5) }), root(failed("bad leader transferee"))),
  row(call("Maintenance.Downgrade", { action: 0, version: "3.6" }), root("OK 3.7"), {
    detail: version,
    ours: [invalid("invalid downgrade target version"), "identifies itself as etcd 3.6.0"],
  }),
  row(call("Maintenance.Downgrade", { action: 2 }), root("OK 3.7"), {
    detail: version,
    ours: ["OK 3.6", "identifies itself as etcd 3.6.0"],
  }),
  row(call("Maintenance.Snapshot"), root()),

  row(call("Auth.AuthStatus"), all(OK)),
  row(call("Auth.AuthEnable"), root()),
  row(call("Auth.UserGet", { name: "u" }), uAndRoot("OK u"), roles),
  row(call("Auth.UserGet", { name: "w" }), wAndRoot("OK w"), roles),
  row(call("Auth.UserGet", { name: "root" }), root("OK root"), roles),
  row(call("Auth.UserList"), root()),
  row(call("Auth.RoleList"), root()),
  row(call("Auth.RoleGet", { role: "u" }), uAndRoot()),
  row(call("Auth.RoleGet", { role: "w" }), wAndRoot()),
  row(call("Auth.RoleGet", { role: "missing" }), root(failed("role name not found"))),
  row(call("Auth.UserAdd", { name: "root", password: "p" }), root(failed("user name already exists"))),
  row(call("Auth.UserAdd", { name: "", password: "p" }), root(NO_USER)),
  row(call("Auth.RoleAdd", { name: "u" }), root(failed("role name already exists"))),
  row(call("Auth.UserDelete", { name: "root" }), root(INVALID_AUTH_MANAGEMENT)),
  row(call("Auth.RoleDelete", { role: "root" }), root(INVALID_AUTH_MANAGEMENT)),
  row(call("Auth.UserRevokeRole", { name: "root", role: "root" }), root(INVALID_AUTH_MANAGEMENT)),

  concurrency(lock("b/l"), uAndRoot("OK b/l/9"), lockKey),
  concurrency(call("Lock.Unlock", { key: bytes("b/l/9") }), uAndRoot()),
  concurrency(lock("z"), root("OK z/9"), lockKey),
  // Root may request this lock, but u holds it by then.
  concurrency(lock("b/m", 0), [NO_USER, DENIED, OK, DENIED, "DEADLINE_EXCEEDED"]),
  concurrency(call("Election.Leader", { name: bytes("b/e") }), uAndRoot("UNKNOWN election: no leader")),
  concurrency(call("Election.Leader", { name: bytes("z") }), root()),
  // The lease now holds z/9, so u may no longer use it.
  concurrency(campaign("b/e"), root()),
  concurrency(campaign("z"), root()),

  watch(keys("a"), uAndRoot()),
  watch(keys("a", "d"), root()),
  watch(keys("b", "d"), uAndRoot()),
  watch({ ...keys("b", "c"), prev_kv: true }, uAndRoot()),
  watch(keys("z"), root()),
  watch(keys("", "\0"), root()),

  // This row must be last because it invalidates the token of "plain".
  row(call("Auth.UserChangePassword", { name: "plain", password: "new" }), root()),
];
