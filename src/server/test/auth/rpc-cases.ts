/**
 * At least one request for each RPC in the schema, with its required permissions. This file does
 * not compile until a new RPC is added here. It is maintained separately from the server's rule
 * table so that it catches mistakes in that table.
 */
import { bytes } from "../wire.ts";
import { grant, idOf, keys, passwordOf, READ } from "./auth-fixture.ts";
import {
  CANDIDATE_LEASE,
  EMPTY_LEASE,
  SECRET_LEASE,
  ENDED_CLAIM,
  KEY,
  reseed,
  type Expectation,
  type SeededServer,
} from "./permission-matrix.ts";
import { failed } from "./outcomes.ts";
import { call, type Call, type RequestOf, type RpcName } from "./transports.ts";

type Case<Name extends RpcName> = readonly [
  required: Expectation["required"],
  request: RequestOf<Name>,
  extra?: Omit<Expectation, "required">,
];
/** The connect() protocol has its own table, in remote-request-cases.ts. */
type Cases = { readonly [Name in Exclude<RpcName, "Remote.Calls">]: readonly [Case<Name>, ...Case<Name>[]] };

const key = bytes(KEY);
const PREFIX = keys("s/", "s0");
const ALL_KEYS = keys("\0", "\0");
const ELECTION = bytes("s/e");
const UNKNOWN_MEMBER_ID = idOf(5);
const reveals = { reveals: true };
const revealsAndChanges = { ...reveals, ...reseed };
const noMember = { served: "NOT_FOUND etcdserver: member not found" };
/** The revision is deliberately wrong, so that the leader stays. */
const LEADER = { name: ELECTION, key: bytes("s/e/2"), lease: CANDIDATE_LEASE, rev: 1 };

function undoneBy(...calls: readonly Call[]): Pick<Expectation, "undo"> {
  return {
    undo: async (server) => {
      for (const rpc of calls) await server.mustCall(rpc);
    },
  };
}

async function reenableAuth(server: SeededServer): Promise<void> {
  await server.mustCall(call("Auth.AuthEnable"));
  await server.authenticateAll();
}

async function removeLearners({ engine }: SeededServer): Promise<void> {
  const { members } = await engine.listMembers();
  for (const { id, role } of members) if (role === "learner") await engine.cluster.remove(id);
}

const QUEUE = { namespace: "s/", queue: "q" };
const RUN = { ...QUEUE, claim: ENDED_CLAIM };
const ended = { served: /^FAILED_PRECONDITION claim: / };

const GRANT_SPARE = call("Auth.UserGrantRole", { user: "spare", role: "spare" });

export const RPC_CASES: Cases = {
  "KV.Range": [
    ["read", { key }, reveals],
    ["read", { key, serializable: true }, reveals],
    ["read", { ...PREFIX, keys_only: true }, reveals],
    ["read", { ...PREFIX, count_only: true }],
    ["read", { ...PREFIX, sort_order: 2, sort_target: 4 }, reveals],
    ["root", keys("s/", "\0"), reveals],
    ["root", ALL_KEYS, reveals],
  ],
  "KV.RangeStream": [["read", PREFIX, reveals]],
  "KV.Put": [
    ["write", { key }, reseed],
    ["read and write", { key, prev_kv: true }, revealsAndChanges],
    ["write", { key, ignore_value: true, ignore_lease: true }],
  ],
  "KV.DeleteRange": [
    ["write", PREFIX, reseed],
    ["read and write", { key, prev_kv: true }, revealsAndChanges],
    ["root", ALL_KEYS, reseed],
  ],
  "KV.Txn": [
    ["no bad token", {}],
    ["read", { compare: [{ key, target: 3, value: bytes("guess") }] }],
    ["read", { success: [{ request_range: PREFIX }] }, reveals],
    ["read", { success: [{ request_range: { key, serializable: true } }] }, reveals],
    ["read", { failure: [{ request_txn: { compare: [{ ...PREFIX, version: 0 }] } }] }],
    ["write", { failure: [{ request_txn: { failure: [{ request_delete_range: { key } }] } }] }],
    ["read and write", { success: [{ request_put: { key, prev_kv: true } }] }, revealsAndChanges],
    ["read and write", { success: [{ request_range: { key } }, { request_put: { key } }] }, revealsAndChanges],
    [
      "root",
      { success: [{ request_put: { key: bytes("o/k"), lease: SECRET_LEASE } }] },
      undoneBy(call("KV.DeleteRange", keys("o/k"))),
    ],
  ],
  "KV.Compact": [["root", { revision: 2 }, { served: /^OK$|has been compacted/ }]],
  "Watch.Watch": [
    ["read", { create_request: { ...PREFIX, prev_kv: true } }],
    ["root", { create_request: ALL_KEYS }],
  ],

  "Lease.LeaseGrant": [["any user", { TTL: 600 }]],
  "Lease.LeaseRevoke": [
    ["write", { ID: SECRET_LEASE }, reseed],
    ["any user", { ID: EMPTY_LEASE }, reseed],
  ],
  "Lease.LeaseKeepAlive": [
    ["write", { ID: SECRET_LEASE }],
    ["any user", { ID: EMPTY_LEASE }],
  ],
  "Lease.LeaseTimeToLive": [
    ["read", { ID: SECRET_LEASE, keys: true }, reveals],
    ["any user", { ID: SECRET_LEASE }],
  ],
  "Lease.LeaseLeases": [["read", {}]],

  "Cluster.MemberAdd": [["root", { peerURLs: ["http://127.0.0.1:1"], isLearner: true }, { undo: removeLearners }]],
  "Cluster.MemberRemove": [["root", { ID: UNKNOWN_MEMBER_ID }, noMember]],
  "Cluster.MemberUpdate": [["root", { ID: UNKNOWN_MEMBER_ID, peerURLs: ["http://127.0.0.1:1"] }, noMember]],
  "Cluster.MemberPromote": [["root", { ID: UNKNOWN_MEMBER_ID }, noMember]],
  "Cluster.MemberList": [["any user", {}]],
  "Maintenance.Alarm": [
    ["any user", {}],
    ["root", { action: 1, alarm: 1 }, { served: /^UNIMPLEMENTED/ }],
    ["root", { action: 2, alarm: 1 }],
  ],
  "Maintenance.Status": [["any user", {}]],
  "Maintenance.Defragment": [["root", {}]],
  "Maintenance.Hash": [["root", {}]],
  "Maintenance.HashKV": [["root", {}]],
  "Maintenance.Snapshot": [["root", {}, reveals]],
  "Maintenance.MoveLeader": [["root", { targetID: UNKNOWN_MEMBER_ID }, { served: failed("bad leader transferee") }]],
  "Maintenance.Downgrade": [["root", { action: 2 }]],

  "Auth.AuthEnable": [["root", {}]],
  "Auth.AuthDisable": [["root", {}, { undo: reenableAuth }]],
  "Auth.AuthStatus": [["no bad token", {}]],
  "Auth.Authenticate": [["nothing", { name: "plain", password: passwordOf("plain") }]],
  "Auth.UserAdd": [["root", { name: "new", password: "p" }, undoneBy(call("Auth.UserDelete", { name: "new" }))]],
  "Auth.UserGet": [["to be the reader", { name: "reader" }]],
  "Auth.UserList": [["root", {}, reveals]],
  "Auth.UserDelete": [["root", { name: "spare" }, undoneBy(call("Auth.UserAdd", { name: "spare", password: "p" }), GRANT_SPARE)]],
  "Auth.UserChangePassword": [
    ["root", { name: "reader", password: passwordOf("reader") }, { undo: (server) => server.authenticate("reader") }],
  ],
  "Auth.UserGrantRole": [
    ["root", { user: "plain", role: "root" }, undoneBy(call("Auth.UserRevokeRole", { name: "plain", role: "root" }))],
  ],
  "Auth.UserRevokeRole": [["root", { name: "spare", role: "spare" }, undoneBy(GRANT_SPARE)]],
  "Auth.RoleAdd": [["root", { name: "new" }, undoneBy(call("Auth.RoleDelete", { role: "new" }))]],
  "Auth.RoleGet": [["to be the reader", { role: "reader" }]],
  "Auth.RoleList": [["root", {}, reveals]],
  "Auth.RoleDelete": [
    ["root", { role: "spare" }, undoneBy(call("Auth.RoleAdd", { name: "spare" }), grant("spare", [READ, "spare"]), GRANT_SPARE)],
  ],
  "Auth.RoleGrantPermission": [["root", { name: "other", perm: keys("o/more") }]],
  "Auth.RoleRevokePermission": [["root", { role: "spare", ...keys("spare") }, undoneBy(grant("spare", [READ, "spare"]))]],

  "Lock.Lock": [["read and write", { name: bytes("s/l"), lease: EMPTY_LEASE }, undoneBy(call("KV.DeleteRange", keys("s/l/3")))]],
  "Lock.Unlock": [["write", { key: LEADER.key }, reseed]],
  "Election.Campaign": [["read and write", { name: ELECTION, lease: CANDIDATE_LEASE, value: bytes("mine") }, reseed]],
  "Election.Proclaim": [["read and write", { leader: LEADER }, { served: "UNKNOWN election: not leader" }]],
  "Election.Resign": [["read and write", { leader: LEADER }]],
  "Election.Leader": [["read", { name: ELECTION }, reveals]],
  "Election.Observe": [["read", { name: ELECTION }, reveals]],

  "RaftClientService.HandleClientWrite": [
    ["write", { command: { insert: { key } } }, reseed],
    ["write", { command: { delete: { key } } }, reseed],
    ["read and write", { command: { compare_and_swap: { key, expected_value: bytes("guess") } } }],
  ],
  "RaftClientService.HandleClientRead": [
    ["read", { keys: [key], consistency_policy: 0 }, reveals],
    ["read", { keys: [key], consistency_policy: 1 }, reveals],
    ["read", { keys: [key], consistency_policy: 2 }, reveals],
    ["root", { keys: [bytes("o/k"), key] }, reveals],
  ],
  "RaftClientService.HandleClientScan": [
    ["read", { prefix: PREFIX.key }, reveals],
    ["root", { prefix: bytes("s") }, reveals],
  ],
  "RaftClientService.Watch": [["read", { key }, { ...reveals, waitsForEvent: true }]],
  "RaftClientService.WatchMembership": [["any user", {}]],
  "ClusterManagementService.GetClusterMetadata": [["any user", {}]],
  "ClusterManagementService.FinishUpgrade": [["root", {}]],
  "ClusterManagementService.ChangeMember": [["root", { change: "remove", id: UNKNOWN_MEMBER_ID }, noMember]],

  "Queues.Add": [
    ["write", { ...QUEUE, data: "1" }],
    ["root", { queue: "q", data: "1" }],
  ],
  "Queues.GetJob": [["read", { ...QUEUE, id: "j" }, reveals]],
  "Queues.Cancel": [["write", { ...QUEUE, id: "none" }]],
  "Queues.Retry": [["write", { ...QUEUE, id: "none", data: "1" }]],
  "Queues.RunSchedule": [["write", { ...QUEUE, schedule: "none" }, { served: /^NOT_FOUND schedule/ }]],
  "Queues.PauseSchedule": [["write", { ...QUEUE, schedule: "none" }, { served: /^NOT_FOUND schedule/ }]],
  "Queues.ResumeSchedule": [["write", { ...QUEUE, schedule: "none" }, { served: /^NOT_FOUND schedule/ }]],
  "Queues.Claim": [["read and write", { ...QUEUE, queue: "empty", wait_ms: 0 }]],
  "Queues.Heartbeat": [["read and write", RUN, ended]],
  "Queues.SetProgress": [["read and write", { ...RUN, progress: "1" }, ended]],
  "Queues.Complete": [["read and write", RUN, ended]],
  "Queues.Fail": [["read and write", RUN, ended]],
  "Queues.Snooze": [["read and write", { ...RUN, delay_ms: 1 }, ended]],
  "RateLimiters.Consume": [["read and write", { namespace: "s/", name: "l", key: "k", max: 100, window_ms: 1_000 }]],
  "Machines.GetState": [["read", { namespace: "s/", machine: "none" }, { served: /^NOT_FOUND machine/ }]],
  "Machines.Execute": [["read and write", { namespace: "s/", machine: "none", command: "c" }, { served: /^NOT_FOUND machine/ }]],

  "Health.Check": [["nothing", {}]],
  "Health.Watch": [["nothing", {}]],
  "ServerReflection.ServerReflectionInfo": [["any user", { list_services: "*" }]],
};
