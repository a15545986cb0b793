/**
 * The authorization rules of all methods. A new method does not compile until it has an entry here.
 * docs/auth.md documents the same table.
 */
import { prefixEnd } from "../core/bytes.ts";
import { REQUIRES_ADMIN, REQUIRES_NOTHING, REQUIRES_USER, type RequiredPermission } from "../core/kv/auth/authorizer.ts";
import { isDeleteOnlyTxn, txnPermissions, writePermissions } from "../core/kv/commands/command-permissions.ts";
import { etcdError } from "./grpc/etcd-errors.ts";
import { readInterval } from "./grpc/intervals.ts";
import { NO_ID, type MessageName, type ProtoMessage } from "../wire/schema/messages.ts";
import type { ServiceName } from "../wire/schema/services.ts";
import type { SERVICES } from "../wire/schema/tables.ts";
import { parsePeerUrls } from "./services/cluster.ts";
import { READ_KEYS_MAX } from "../wire/limits.ts";
import { checkPutRequest, checkRangeRequest } from "./services/kv-requests.ts";
import { candidateInterval } from "../features/locks/server/lock-queue.ts";
import { parseTxnRequest } from "./services/txn.ts";
import { queueRule } from "../features/queues/server/queue-services.ts";
import type { AuthorizationMode, Rule } from "./auth/rule.ts";

/**
 * How long a connect() stream stays open after it loses its permission, so that responses to
 * in-flight writes arrive.
 */
const REMOTE_STREAM_AUTH_GRACE_MS = 800;

type RuleOf<Row> = Row extends readonly [infer Kind, infer Request extends MessageName, unknown]
  ? Rule<Kind extends "bidi" ? unknown : ProtoMessage<Request>>
  : never;

type Rules = {
  readonly [Service in ServiceName]: {
    readonly [Name in keyof (typeof SERVICES)[Service]]: RuleOf<(typeof SERVICES)[Service][Name]>;
  };
};

const OPEN: Rule<unknown> = { mode: "open", requiredPermissions: () => REQUIRES_NOTHING };
const IN_BAND: Rule<unknown> = { mode: "inBand", requiredPermissions: () => REQUIRES_NOTHING };
const anyUser = (mode: AuthorizationMode): Rule<unknown> => ({ mode, requiredPermissions: () => REQUIRES_USER });
const admin = (mode: AuthorizationMode): Rule<unknown> => ({ mode, requiredPermissions: () => REQUIRES_ADMIN });
const isOperation = (): boolean => true;
const requireRead = (where: Parameters<typeof writePermissions>[0]): readonly RequiredPermission[] => [{ kind: "read", where }];

function toKeyOrInterval({ key, range_end: end }: Record<"key" | "range_end", Uint8Array>): Parameters<typeof requireRead>[0] {
  if (key.length === 0) throw etcdError("emptyKey");
  return end.length === 0 ? key : readInterval(key, end);
}

function requiredForRange(request: ProtoMessage<"etcdserverpb.RangeRequest">): readonly RequiredPermission[] {
  checkRangeRequest(request);
  return requireRead(toKeyOrInterval(request));
}

const CANDIDATE: Rule<{ readonly name: Uint8Array }> = {
  mode: "continuous",
  isOperation,
  isRecipe: true,
  requiredPermissions: ({ name }) => writePermissions(candidateInterval(name), true),
};

const LEADER_KEY: Rule<{ readonly leader?: { readonly key: Uint8Array } | undefined }> = {
  mode: "write",
  isRecipe: true,
  requiredPermissions: ({ leader }) => {
    if (leader === undefined) throw etcdError("leaderFieldMissing");
    return writePermissions(leader.key, true);
  },
};

const WORKER = queueRule("read", "write");

export const RULES: Rules = {
  "etcdserverpb.KV": {
    Range: { mode: "read", isOperation, requiredPermissions: requiredForRange },
    RangeStream: { mode: "continuous", isOperation, requiredPermissions: requiredForRange },
    Put: {
      mode: "write",
      isOperation,
      requiredPermissions: (request) => {
        checkPutRequest(request);
        return writePermissions(request.key, request.prev_kv, request.lease === NO_ID ? undefined : request.lease);
      },
    },
    DeleteRange: { mode: "write", requiredPermissions: (request) => writePermissions(toKeyOrInterval(request), request.prev_kv) },
    // The handler reauthorizes a read-only transaction when its response is ready.
    Txn: {
      mode: "write",
      isOperation: (request, maxTxnOps) => !isDeleteOnlyTxn(parseTxnRequest(request, maxTxnOps)),
      requiredPermissions: (request, maxTxnOps) => txnPermissions(parseTxnRequest(request, maxTxnOps)),
    },
    Compact: admin("write"),
  },
  "etcdserverpb.Watch": { Watch: IN_BAND },
  // A lease's keys are authorized where they are known: in the state machine, or on the response.
  "etcdserverpb.Lease": {
    LeaseGrant: { ...anyUser("write"), isOperation },
    LeaseRevoke: anyUser("write"),
    LeaseKeepAlive: anyUser("continuous"),
    LeaseTimeToLive: anyUser("read"),
    LeaseLeases: anyUser("read"),
  },
  "etcdserverpb.Cluster": {
    MemberAdd: {
      mode: "linearizable",
      requiredPermissions: ({ peerURLs }) => {
        parsePeerUrls(peerURLs);
        return REQUIRES_ADMIN;
      },
    },
    MemberRemove: admin("linearizable"),
    MemberUpdate: admin("linearizable"),
    MemberPromote: admin("linearizable"),
    MemberList: anyUser("read"),
  },
  "etcdserverpb.Maintenance": {
    Alarm: { mode: "read", requiredPermissions: ({ action }) => (action === 0 ? REQUIRES_USER : REQUIRES_ADMIN) },
    Status: anyUser("read"),
    Defragment: admin("read"),
    Hash: admin("read"),
    HashKV: admin("read"),
    Snapshot: admin("continuous"),
    // Only the leader accepts this call, and its auth store is up to date.
    MoveLeader: admin("write"),
    Downgrade: admin("read"),
  },
  "etcdserverpb.Auth": {
    Authenticate: OPEN,
    AuthStatus: { mode: "linearizable", requiredPermissions: () => REQUIRES_NOTHING },
    AuthEnable: admin("linearizable"),
    AuthDisable: admin("write"),
    UserAdd: admin("write"),
    UserGet: { mode: "linearizable", requiredPermissions: ({ name }) => [{ kind: "self", name }] },
    UserList: admin("linearizable"),
    UserDelete: admin("write"),
    UserChangePassword: admin("write"),
    UserGrantRole: admin("write"),
    UserRevokeRole: admin("write"),
    RoleAdd: admin("write"),
    RoleGet: { mode: "linearizable", requiredPermissions: ({ role }) => [{ kind: "role", name: role }] },
    RoleList: admin("linearizable"),
    RoleDelete: admin("write"),
    RoleGrantPermission: admin("write"),
    RoleRevokePermission: admin("write"),
  },
  "v3lockpb.Lock": {
    Lock: CANDIDATE,
    Unlock: {
      mode: "write",
      isRecipe: true,
      requiredPermissions: ({ key }) => {
        if (key.length === 0) throw etcdError("recipeEmptyKey");
        return writePermissions(key, false);
      },
    },
  },
  "v3electionpb.Election": {
    Campaign: CANDIDATE,
    Proclaim: { ...LEADER_KEY, isOperation },
    Resign: LEADER_KEY,
    Leader: {
      mode: "read",
      isOperation,
      isRecipe: true,
      requiredPermissions: ({ name }) => requireRead(candidateInterval(name)),
    },
    Observe: {
      mode: "continuous",
      isWatch: true,
      isRecipe: true,
      requiredPermissions: ({ name }) => requireRead(candidateInterval(name)),
    },
  },
  "d_engine.client.RaftClientService": {
    HandleClientWrite: {
      mode: "write",
      requiredPermissions: ({ command }) => {
        const key = (command?.insert ?? command?.delete ?? command?.compare_and_swap)?.key;
        return key === undefined ? REQUIRES_USER : writePermissions(key, command?.compare_and_swap !== undefined);
      },
    },
    // The handler rejects a request with too many keys.
    HandleClientRead: {
      mode: "read",
      isOperation,
      requiredPermissions: ({ keys }) =>
        keys.length > READ_KEYS_MAX ? REQUIRES_USER : [...REQUIRES_USER, ...keys.flatMap(requireRead)],
    },
    HandleClientScan: {
      mode: "read",
      isOperation,
      requiredPermissions: ({ prefix }) => requireRead({ start: prefix, end: prefixEnd(prefix) }),
    },
    // The watch authorizes its own keys.
    Watch: anyUser("continuous"),
    WatchMembership: anyUser("continuous"),
  },
  "d_engine.server.cluster.ClusterManagementService": {
    GetClusterMetadata: anyUser("read"),
    FinishUpgrade: admin("linearizable"),
    ChangeMember: admin("linearizable"),
  },
  // The caller's own client authorizes each step again, and counts it against the caller's limits.
  "d_engine.queues.Queues": {
    Add: queueRule("write"),
    GetJob: queueRule("read"),
    Cancel: queueRule("write"),
    Claim: { ...WORKER, mode: "continuous" },
    Heartbeat: WORKER,
    SetProgress: WORKER,
    Complete: WORKER,
    Fail: WORKER,
    Snooze: WORKER,
  },
  "d_engine.queues.RateLimiters": { Consume: anyUser("write") },
  "d_engine.remote.Remote": {
    // Each request on the stream is authorized by protocol/call-permissions.ts. The grace period lets
    // the client receive responses to in-flight writes, such as the one that enabled auth.
    Calls: { ...anyUser("continuous"), graceMs: REMOTE_STREAM_AUTH_GRACE_MS },
  },
  "grpc.health.v1.Health": { Check: OPEN, Watch: OPEN },
  "grpc.reflection.v1.ServerReflection": { ServerReflectionInfo: anyUser("continuous") },
};
