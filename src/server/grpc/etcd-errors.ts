/**
 * The errors that etcd clients recognize, and the mapping from engine errors to them. Clients match
 * on both status code and message, so both must be identical to etcd's. The table lists every error
 * that is sent.
 */
import { type AnyEngineError, EngineError } from "../../errors.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import { AUTH_REASONS } from "../../client/calls/auth-errors.ts";

/** Status code and message of each error. */
export const ETCD_ERRORS = {
  emptyKey: [3, "etcdserver: key is not provided"],
  keyNotFound: [3, "etcdserver: key not found"],
  valueProvided: [3, "etcdserver: value is provided"],
  leaseProvided: [3, "etcdserver: lease is provided"],
  tooManyOps: [3, "etcdserver: too many operations in txn request"],
  duplicateKey: [3, "etcdserver: duplicate key given in txn request"],
  invalidSortOption: [3, "etcdserver: invalid sort option"],
  requestTooLarge: [3, "etcdserver: request is too large"],
  compacted: [11, "etcdserver: mvcc: required revision has been compacted"],
  futureRevision: [11, "etcdserver: mvcc: required revision is a future revision"],
  noSpace: [8, "etcdserver: mvcc: database space exceeded"],
  tooManyRequests: [8, "etcdserver: too many requests"],
  leaseNotFound: [5, "etcdserver: requested lease not found"],
  leaseExists: [9, "etcdserver: lease already exists"],
  leaseTtlTooLarge: [11, "etcdserver: too large lease TTL"],
  memberNotFound: [5, "etcdserver: member not found"],
  memberExists: [9, "etcdserver: member ID already exist"],
  peerUrlExists: [9, "etcdserver: Peer URLs already exists"],
  memberBadUrls: [3, "etcdserver: given member URLs are invalid"],
  notLearner: [9, "etcdserver: can only promote a learner member"],
  learnerNotReady: [9, "etcdserver: can only promote a learner member which is in sync with leader"],
  notEnoughMembers: [2, "etcdserver: re-configuration failed due to not enough started members"],
  unhealthy: [14, "etcdserver: unhealthy cluster"],
  noLeader: [14, "etcdserver: no leader"],
  notLeader: [9, "etcdserver: not leader"],
  badTransferee: [9, "etcdserver: bad leader transferee"],
  stopped: [14, "etcdserver: server stopped"],
  transferTimedOut: [14, "etcdserver: request timed out, leader transfer took too long"],
  timedOut: [14, "etcdserver: request timed out"],
  corrupt: [15, "etcdserver: corrupt cluster"],
  cancelled: [1, "etcdserver: request canceled"],
  authNotEnabled: [9, "etcdserver: authentication is not enabled"],
  rootUserMissing: [9, "etcdserver: root user does not exist"],
  userNotFound: [9, "etcdserver: user name not found"],
  roleNotFound: [9, "etcdserver: role name not found"],
  rootRoleMissing: [9, "etcdserver: root user does not have root role"],
  userExists: [9, "etcdserver: user name already exists"],
  roleExists: [9, "etcdserver: role name already exists"],
  roleNotGranted: [9, "etcdserver: role is not granted to the user"],
  permissionNotGranted: [9, "etcdserver: permission is not granted to the role"],
  noUser: [3, "etcdserver: user name is empty"],
  roleEmpty: [3, "etcdserver: role name is empty"],
  permissionNotGiven: [3, "etcdserver: permission not given"],
  invalidAuthManagement: [3, "etcdserver: invalid auth management"],
  authFailed: [3, "etcdserver: authentication failed, invalid user ID or password"],
  passwordTooLong: [2, "bcrypt: password length exceeds 72 bytes"],
  // etcd has no such errors, because it accepts these requests.
  passwordEmpty: [3, "etcdserver: password is empty: provide one, or set no_password"],
  passwordNotAllowed: [3, "etcdserver: password is not allowed with no_password"],
  passwordZeroByte: [3, "etcdserver: password contains a NUL byte"],
  badPasswordHash: [3, "etcdserver: hashedPassword must be a bcrypt hash and cannot be combined with password"],
  nameTooLong: [3, "etcdserver: name is longer than 256 characters"],
  rootHasNoPassword: [
    9,
    "etcdserver: no administrator would be able to authenticate: set a password for one, or use a client certificate",
  ],
  tokenExpired: [14, "etcdserver: auth token of this stream has expired"],
  permissionDenied: [7, "etcdserver: permission denied"],
  invalidAuthToken: [16, "etcdserver: invalid auth token"],
  wrongDowngradeVersion: [3, "etcdserver: wrong downgrade target version format"],
  invalidDowngradeVersion: [3, "etcdserver: invalid downgrade target version"],
  // etcd has no such error, because it does not limit response size.
  responseTooLarge: [8, "etcdserver: request was applied, but the requested values exceed the maximum response size"],
  // etcd sends these with status UNKNOWN, and clients rely on that.
  concurrencyLeaseNotFound: [2, "etcdserver: requested lease not found"],
  concurrencyEmptyKey: [2, "etcdserver: key is not provided"],
  verifyOnly: [2, "auth: token signing attempted with verify-only key"],
  electionNoLeader: [2, "election: no leader"],
  electionNotLeader: [2, "election: not leader"],
  leaderFieldMissing: [2, '"leader" field must be provided'],
  sessionExpired: [2, "mutex: session is expired"],
  unknownMethod: [2, "etcdserver: unknown method"],
  streamSort: [12, "RangeStream does not support custom sort orders"],
  streamFilters: [12, "RangeStream does not support revision filters"],
} as const;

export type EtcdErrorName = keyof typeof ETCD_ERRORS;

const AUTH_REJECTIONS = new Map<string, EtcdErrorName>([
  [AUTH_REASONS.authDisabled, "authNotEnabled"],
  [AUTH_REASONS.roleNotGranted, "roleNotGranted"],
  [AUTH_REASONS.rootMissing, "rootUserMissing"],
  [AUTH_REASONS.rootRoleMissing, "rootRoleMissing"],
  [AUTH_REASONS.rootRequired, "invalidAuthManagement"],
]);

export function etcdError(name: EtcdErrorName): RpcError {
  const [code, text] = ETCD_ERRORS[name];
  return new RpcError(code, text);
}

/**
 * Returns whether an error is this one of the table. Like etcd's clients, it compares the text, which is part of the protocol.
 */
export function isEtcdError(error: unknown, name: EtcdErrorName): boolean {
  return RpcError.is(error) && error.message === ETCD_ERRORS[name][1];
}

/**
 * Maps an engine error to its gRPC error. Other errors are returned unchanged, and the rpc layer
 * reports them and responds with UNKNOWN.
 */
export function toWireError(error: unknown): unknown {
  return EngineError.is(error) ? engineErrorToRpc(error) : error;
}

/** Like toWireError(), as a rejection handler. */
export function throwWireError(error: unknown): never {
  throw toWireError(error);
}

/**
 * Formats a denial as a watch's cancel reason. The Go client matches this text to decide whether to
 * reauthenticate.
 */
export function formatCancelReason(error: AnyEngineError): string {
  const { code, message } = engineErrorToRpc(error);
  const isTokenError = code === GrpcStatus.UNAUTHENTICATED;
  const name = isTokenError ? "Unauthenticated" : code === GrpcStatus.PERMISSION_DENIED ? "PermissionDenied" : "InvalidArgument";
  return `rpc error: code = ${name} desc = ${message}`;
}

function engineErrorToRpc(error: AnyEngineError): RpcError {
  const withOwnText = (code: number): RpcError => new RpcError(code, `etcdserver: ${error.message}`);
  switch (error.code) {
    case "INVALID_ARGUMENT":
      if (error.details.argument === "key" || error.details.argument === "value") return etcdError("requestTooLarge");
      return withOwnText(GrpcStatus.INVALID_ARGUMENT);
    case "UNAVAILABLE":
      return etcdError(["failed", "removed", "corrupt"].includes(error.details.reason) ? "stopped" : "noLeader");
    case "TIMEOUT":
      return etcdError("timedOut");
    case "ABORTED":
      return etcdError("cancelled");
    case "CLOSED":
      return etcdError("stopped");
    case "OVERLOADED":
      // etcd does not limit response size, so it has no message for this.
      if (error.details.limit === "rangeBytes") {
        const text = `etcdserver: response exceeds ${error.details.max} bytes: set a limit, or use RangeStream`;
        return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, text);
      }
      if (error.details.limit === "responseBytes" || error.details.limit.startsWith("user."))
        return withOwnText(GrpcStatus.RESOURCE_EXHAUSTED);
      return etcdError("tooManyRequests");
    case "NO_SPACE":
      // etcd's message would send an operator looking for an alarm that does not exist.
      if ((error.details.user ?? error.details.prefix) === undefined) return etcdError("noSpace");
      return withOwnText(GrpcStatus.RESOURCE_EXHAUSTED);
    case "DISK_FAILED":
    case "CORRUPT":
      return etcdError("corrupt");
    case "COMPACTED":
      return etcdError("compacted");
    case "FUTURE_REVISION":
      return etcdError("futureRevision");
    case "NOT_FOUND":
      if (
        error.details.resource === "machine" ||
        error.details.resource === "job" ||
        error.details.resource === "schedule" ||
        error.details.resource === "backup"
      )
        return withOwnText(GrpcStatus.NOT_FOUND);
      return etcdError(error.details.resource === "permission" ? "permissionNotGranted" : `${error.details.resource}NotFound`);
    case "ALREADY_EXISTS":
      if (error.details.resource === "key") return withOwnText(GrpcStatus.ALREADY_EXISTS);
      return etcdError(`${error.details.resource}Exists`);
    case "REJECTED": {
      const name = AUTH_REJECTIONS.get(error.details.reason);
      return name === undefined ? withOwnText(GrpcStatus.FAILED_PRECONDITION) : etcdError(name);
    }
    case "UNAUTHENTICATED":
      return etcdError(error.details.reason === AUTH_REASONS.noUser ? "noUser" : "invalidAuthToken");
    case "PERMISSION_DENIED":
      return etcdError("permissionDenied");
    case "UNSUPPORTED":
      return withOwnText(GrpcStatus.UNIMPLEMENTED);
    default:
      return withOwnText(GrpcStatus.INTERNAL);
  }
}
