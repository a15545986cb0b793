/**
 * The authorization rules of all methods. A new method does not compile until it has an entry here.
 * docs/auth.md documents the same table.
 */
import { prefixEnd } from "../../core/bytes.ts";
import { NEEDS_ADMIN, NEEDS_NOTHING, NEEDS_USER, type Need } from "../../core/kv/accounts/judge.ts";
import { isDeletion, needsOfTxn, needsOfWrite } from "../../core/kv/commands/command-needs.ts";
import { etcdError } from "../etcd-errors.ts";
import { readInterval } from "../intervals.ts";
import { NO_ID, type MessageName, type ProtoMessage } from "../schema/messages.ts";
import type { ServiceName } from "../schema/services.ts";
import type { SERVICES } from "../schema/tables.ts";
import { peerAddressOf } from "../services/cluster.ts";
import { READ_KEYS_MAX } from "../codec/request-limits.ts";
import { checkPutRequest, checkRangeRequest } from "../services/kv-requests.ts";
import { candidatesOf } from "../services/lock-queue.ts";
import { txnCommand } from "../services/txn.ts";
import type { Judging, Rule } from "./rule.ts";

/** How long a connect() stream stays open after it loses its permission, so that responses to in-flight writes arrive. */
const REMOTE_STREAM_AUTH_GRACE_MS = 800;

type RuleOf<Row> = Row extends readonly [infer Kind, infer Request extends MessageName, unknown]
  ? Rule<Kind extends "bidi" ? unknown : ProtoMessage<Request>>
  : never;

type Rules = {
  readonly [Service in ServiceName]: {
    readonly [Name in keyof (typeof SERVICES)[Service]]: RuleOf<(typeof SERVICES)[Service][Name]>;
  };
};

const OPEN: Rule<unknown> = { judging: "open", needs: () => NEEDS_NOTHING };
const IN_BAND: Rule<unknown> = { judging: "inBand", needs: () => NEEDS_NOTHING };
const anyUser = (judging: Judging): Rule<unknown> => ({ judging, needs: () => NEEDS_USER });
const admin = (judging: Judging): Rule<unknown> => ({ judging, needs: () => NEEDS_ADMIN });
const isOperation = (): boolean => true;
const read = (where: Parameters<typeof needsOfWrite>[0]): readonly Need[] => [{ kind: "read", where }];

function keysOf({
  key,
  range_end: end,
}: {
  readonly key: Uint8Array;
  readonly range_end: Uint8Array;
}): Parameters<typeof read>[0] {
  if (key.length === 0) throw etcdError("emptyKey");
  return end.length === 0 ? key : readInterval(key, end);
}

function needsOfRange(request: ProtoMessage<"etcdserverpb.RangeRequest">): readonly Need[] {
  checkRangeRequest(request);
  return read(keysOf(request));
}

const CANDIDATE: Rule<{ readonly name: Uint8Array }> = {
  judging: "held",
  isOperation,
  isRecipe: true,
  needs: ({ name }) => needsOfWrite(candidatesOf(name), true),
};

const LEADER_KEY: Rule<{ readonly leader?: { readonly key: Uint8Array } | undefined }> = {
  judging: "write",
  isRecipe: true,
  needs: ({ leader }) => {
    if (leader === undefined) throw etcdError("leaderFieldMissing");
    return needsOfWrite(leader.key, true);
  },
};

export const RULES: Rules = {
  "etcdserverpb.KV": {
    Range: { judging: "read", isOperation, needs: needsOfRange },
    RangeStream: { judging: "held", isOperation, needs: needsOfRange },
    Put: {
      judging: "write",
      isOperation,
      needs: (request) => {
        checkPutRequest(request);
        return needsOfWrite(request.key, request.prev_kv, request.lease === NO_ID ? undefined : request.lease);
      },
    },
    DeleteRange: { judging: "write", needs: (request) => needsOfWrite(keysOf(request), request.prev_kv) },
    // The handler reauthorizes a read-only transaction when its response is ready.
    Txn: {
      judging: "write",
      isOperation: (request, txnOpsMax) => !isDeletion(txnCommand(request, txnOpsMax)),
      needs: (request, txnOpsMax) => needsOfTxn(txnCommand(request, txnOpsMax)),
    },
    Compact: admin("write"),
  },
  "etcdserverpb.Watch": { Watch: IN_BAND },
  // A lease's keys are authorized where they are known: in the state machine, or on the response.
  "etcdserverpb.Lease": {
    LeaseGrant: { ...anyUser("write"), isOperation },
    LeaseRevoke: anyUser("write"),
    LeaseKeepAlive: anyUser("held"),
    LeaseTimeToLive: anyUser("read"),
    LeaseLeases: anyUser("read"),
  },
  "etcdserverpb.Cluster": {
    MemberAdd: {
      judging: "settled",
      needs: ({ peerURLs }) => {
        peerAddressOf(peerURLs);
        return NEEDS_ADMIN;
      },
    },
    MemberRemove: admin("settled"),
    MemberUpdate: admin("settled"),
    MemberPromote: admin("settled"),
    MemberList: anyUser("read"),
  },
  "etcdserverpb.Maintenance": {
    Alarm: { judging: "read", needs: ({ action }) => (action === 0 ? NEEDS_USER : NEEDS_ADMIN) },
    Status: anyUser("read"),
    Defragment: admin("read"),
    Hash: admin("read"),
    HashKV: admin("read"),
    Snapshot: admin("held"),
    // Only the leader accepts this call, and its auth store is up to date.
    MoveLeader: admin("write"),
    Downgrade: admin("read"),
  },
  "etcdserverpb.Auth": {
    Authenticate: OPEN,
    AuthStatus: { judging: "settled", needs: () => NEEDS_NOTHING },
    AuthEnable: admin("settled"),
    AuthDisable: admin("write"),
    UserAdd: admin("write"),
    UserGet: { judging: "settled", needs: ({ name }) => [{ kind: "self", name }] },
    UserList: admin("settled"),
    UserDelete: admin("write"),
    UserChangePassword: admin("write"),
    UserGrantRole: admin("write"),
    UserRevokeRole: admin("write"),
    RoleAdd: admin("write"),
    RoleGet: { judging: "settled", needs: ({ role }) => [{ kind: "role", name: role }] },
    RoleList: admin("settled"),
    RoleDelete: admin("write"),
    RoleGrantPermission: admin("write"),
    RoleRevokePermission: admin("write"),
  },
  "v3lockpb.Lock": {
    Lock: CANDIDATE,
    Unlock: {
      judging: "write",
      isRecipe: true,
      needs: ({ key }) => {
        if (key.length === 0) throw etcdError("recipeEmptyKey");
        return needsOfWrite(key, false);
      },
    },
  },
  "v3electionpb.Election": {
    Campaign: CANDIDATE,
    Proclaim: { ...LEADER_KEY, isOperation },
    Resign: LEADER_KEY,
    Leader: { judging: "read", isOperation, isRecipe: true, needs: ({ name }) => read(candidatesOf(name)) },
    Observe: { judging: "held", isWatch: true, isRecipe: true, needs: ({ name }) => read(candidatesOf(name)) },
  },
  "d_engine.client.RaftClientService": {
    HandleClientWrite: {
      judging: "write",
      needs: ({ command }) => {
        const key = (command?.insert ?? command?.delete ?? command?.compare_and_swap)?.key;
        return key === undefined ? NEEDS_USER : needsOfWrite(key, command?.compare_and_swap !== undefined);
      },
    },
    // The handler rejects a request with too many keys.
    HandleClientRead: {
      judging: "read",
      isOperation,
      needs: ({ keys }) => (keys.length > READ_KEYS_MAX ? NEEDS_USER : [...NEEDS_USER, ...keys.flatMap(read)]),
    },
    HandleClientScan: { judging: "read", isOperation, needs: ({ prefix }) => read({ start: prefix, end: prefixEnd(prefix) }) },
    // The watch authorizes its own keys.
    Watch: anyUser("held"),
    WatchMembership: anyUser("held"),
  },
  "d_engine.server.cluster.ClusterManagementService": {
    GetClusterMetadata: anyUser("read"),
    FinishUpgrade: admin("settled"),
    ChangeMember: admin("settled"),
  },
  "d_engine.remote.Remote": {
    // Each request on the stream is authorized by client/auth/call-needs.ts. The grace period lets
    // the client receive responses to in-flight writes, such as the one that enabled auth.
    Calls: { ...anyUser("held"), graceMs: REMOTE_STREAM_AUTH_GRACE_MS },
    History: {
      judging: "read",
      isOperation: ({ from_revision: from }) => from === 0,
      needs: ({ key }) => read(keysOf({ key, range_end: new Uint8Array(0) })),
    },
  },
  "grpc.health.v1.Health": { Check: OPEN, Watch: OPEN },
  "grpc.reflection.v1.ServerReflection": { ServerReflectionInfo: anyUser("held") },
};
