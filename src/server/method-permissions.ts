/** The authorization rules of the kernel's methods. Each feature has its own. docs/security.md documents them all. */
import { prefixEnd } from "../core/bytes.ts";
import { REQUIRES_ADMIN, REQUIRES_NOTHING, REQUIRES_USER, type RequiredPermission } from "../core/kv/auth/authorizer.ts";
import { isDeleteOnlyTxn, txnPermissions, writePermissions } from "../core/kv/commands/command-permissions.ts";
import { NO_ID, type ProtoMessage } from "../wire/schema/messages.ts";
import type { ServiceName } from "../wire/schema/services.ts";
import { parsePeerUrls } from "./services/cluster.ts";
import { READ_KEYS_MAX } from "../wire/limits.ts";
import { checkPutRequest, checkRangeRequest, toKeyOrInterval } from "./services/kv-requests.ts";
import { parseTxnRequest } from "./services/txn.ts";
import { anyUser, OPEN_RULE, type AuthorizationMode, type Rule } from "./auth/rule.ts";
import type { ServiceRules } from "./server-feature.ts";

/**
 * How long a connect() stream stays open after it loses its permission, so that responses to
 * in-flight writes arrive.
 */
const REMOTE_STREAM_AUTH_GRACE_MS = 800;

const admin = (mode: AuthorizationMode): Rule<unknown> => ({ mode, requiredPermissions: () => REQUIRES_ADMIN });
const isOperation = (): boolean => true;
const requireRead = (where: Parameters<typeof writePermissions>[0]): readonly RequiredPermission[] => [{ kind: "read", where }];

function requiredForRange(request: ProtoMessage<"etcdserverpb.RangeRequest">): readonly RequiredPermission[] {
  checkRangeRequest(request);
  return requireRead(toKeyOrInterval(request));
}

export type KernelServiceName = Extract<
  ServiceName,
  `${"etcdserverpb" | "grpc" | `d_engine.${"client" | "server" | "remote"}`}.${string}`
>;

export const RULES: { readonly [Name in KernelServiceName]: ServiceRules<Name> } = {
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
  "etcdserverpb.Watch": { Watch: { mode: "inBand", mayBlock: true, requiredPermissions: () => REQUIRES_NOTHING } },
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
    Authenticate: OPEN_RULE,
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
  "d_engine.remote.Remote": {
    // Each request on the stream is authorized by protocol/call-table.ts. The grace period lets
    // the client receive responses to in-flight writes, such as the one that enabled auth.
    Calls: { ...anyUser("continuous"), graceMs: REMOTE_STREAM_AUTH_GRACE_MS },
  },
  "grpc.health.v1.Health": { Check: OPEN_RULE, Watch: OPEN_RULE },
  "grpc.reflection.v1.ServerReflection": { ServerReflectionInfo: anyUser("continuous") },
};
