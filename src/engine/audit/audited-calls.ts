/**
 * Reports call outcomes to the audit log. Every change to data or to the auth store is a command,
 * whichever API it arrived through, so changes are described here by decoding their commands.
 */
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { mapKey } from "../../core/bytes.ts";
import { readAuthChange, type AuthChange } from "../../core/kv/auth/auth-change.ts";
import { prefixInterval } from "../../core/kv/auth/usage-limits.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import * as command from "../../core/kv/commands/command.ts";
import { txnPermissions } from "../../core/kv/commands/command-permissions.ts";
import { decodeText } from "../../host/text.ts";
import { readTxn } from "../../core/kv/commands/txn-codec.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import { EngineError } from "../../errors.ts";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { AUDIT_KEY_BYTES_MAX } from "../limits.ts";
import type { AuditEvent, AuditKey } from "./audit-line.ts";
import type { AuditLog } from "./audit-log.ts";
import type { WriteWaiter } from "../../client/calls/call-sender.ts";
import { rejectionError } from "../../client/calls/rejection-errors.ts";
import { OP_AUTH, OP_COMPACT, OP_TXN, FLAG_COMMAND_LEASE, OP_COMPARE_AND_SWAP } from "../../core/kv/commands/command-header.ts";
import { commandSetOf } from "../../core/kv/commands/command-table.ts";

/** Description of a call, captured before it completes. */
interface CallDescription extends Pick<AuditEvent, "operation" | "keys" | "about"> {
  /** Keys written if the comparisons succeed or fail. An empty list means no change. */
  readonly writtenKeys?: { readonly success: readonly AuditKey[]; readonly failure: readonly AuditKey[] };
  /** The call changes neither keys nor the auth store, and is logged only if denied. */
  readonly isRoutine?: boolean;
}

/** Operations use etcd's method names where one exists. */
const AUTH_CHANGE_NAMES: Readonly<Record<AuthChange["kind"], string>> = {
  enable: "AuthEnable",
  initSecret: "AuthInitSecret",
  disable: "AuthDisable",
  addUser: "UserAdd",
  changePassword: "UserChangePassword",
  deleteUser: "UserDelete",
  grantRole: "UserGrantRole",
  revokeRole: "UserRevokeRole",
  addRole: "RoleAdd",
  deleteRole: "RoleDelete",
  grantPermission: "RoleGrantPermission",
  revokePermission: "RoleRevokePermission",
  setLimits: "LimitSet",
  logIn: "Authenticate",
  logOut: "LogOut",
  requestLogOut: "LogOut",
  revokeIssuerToken: "LogOut",
};

const CLUSTER_NAMES: Readonly<Record<ClusterChange["what"], string>> = {
  add: "MemberAdd",
  remove: "MemberRemove",
  leave: "MemberRemove",
  update: "MemberUpdate",
  promote: "MemberPromote",
  demote: "MemberDemote",
  replace: "MemberReplace",
  repair: "MemberRepair",
  finishUpgrade: "FinishUpgrade",
};

const REQUEST_NAMES: Readonly<Partial<Record<ToNode["kind"], string>>> = {
  read: "Range",
  range: "Range",
  readTxn: "Txn",
  listing: "Inspect",
  lookup: "Lookup",
  publish: "Publish",
  subscribe: "Subscribe",
  receive: "Subscribe",
  lease: "LeaseTimeToLive",
  leases: "LeaseLeases",
  members: "MemberList",
  inspect: "Status",
  diagnostics: "Diagnostics",
  hash: "HashKV",
  snapshot: "Snapshot",
  authInfo: "UserList",
  revisions: "History",
  revisionAt: "History",
};

/** Records the error if it is a denial. Other errors are skipped because the call changed nothing. */
export function auditDenial(
  audit: AuditLog | undefined,
  call: { readonly caller: Caller; readonly operation: string; readonly required: readonly RequiredPermission[] },
  error: unknown,
): void {
  if (audit !== undefined && EngineError.is(error))
    recordError(audit, call.caller, { operation: call.operation, keys: toAuditKeys(call.required), isRoutine: true }, error);
}

/**
 * Wraps a waiter to also record the result of the batch's last command. For the application's own
 * commands, only auth changes are recorded.
 */
export function auditedWaiter(audit: AuditLog, batch: command.CommandBatch, waiter: WriteWaiter, caller?: Caller): WriteWaiter {
  if (caller === undefined && batch.lastOp !== OP_AUTH) return waiter;
  const [description] = describeCommands(batch.lastCommand());
  let isRecorded = false;
  return {
    outlet: waiter.outlet,
    onResult: (reader) => {
      isRecorded = true;
      recordResult(audit, caller, description!, reader);
      waiter.onResult(reader);
    },
    reject: (error) => {
      // reject() is also called when onResult() throws, even though the command was applied.
      if (!isRecorded) recordError(audit, caller, description!, error);
      waiter.reject(error);
    },
  };
}

/** An audited call that is sent as its own message. Exactly one of its methods must be called, once. */
export class AuditedCall {
  readonly #audit: AuditLog;
  readonly #caller: Caller;
  readonly #descriptions: readonly CallDescription[];

  /** Must be constructed before the message is sent, which transfers its bytes to the node. */
  constructor(audit: AuditLog, caller: Caller, message: ToNode, required: readonly RequiredPermission[]) {
    this.#audit = audit;
    this.#caller = caller;
    this.#descriptions = describeCall(message, required);
  }

  onResponse(response: FromNode): void {
    const reader = response.kind === "written" ? new ResultReader(response.results) : undefined;
    for (const description of this.#descriptions)
      if (reader?.next() !== false) recordResult(this.#audit, this.#caller, description, reader);
  }

  onError(error: EngineError): void {
    for (const description of this.#descriptions) recordError(this.#audit, this.#caller, description, error);
  }

  /** The caller stopped waiting, which must not hide a change from the audit log. */
  onCancel(): void {
    this.onError(new EngineError("ABORTED", "call was cancelled", { reason: undefined }, { mayHaveApplied: true }));
  }
}

function recordResult(audit: AuditLog, caller: Caller | undefined, call: CallDescription, reader?: ResultReader): void {
  if (reader?.rejection !== undefined) return recordError(audit, caller, call, rejectionError(reader.rejection));
  const keys = call.writtenKeys?.[reader?.succeeded === true ? "success" : "failure"];
  if (call.isRoutine === true || keys?.length === 0) return;
  const { operation, about } = call;
  const user = caller?.user || undefined;
  const address = caller?.address;
  audit.record({ user, address, operation, keys: keys ?? call.keys, about, revision: reader?.revision, outcome: "ok" });
}

function recordError(audit: AuditLog, caller: Caller | undefined, call: CallDescription, error: EngineError): void {
  const { code, mayHaveApplied } = error;
  const denial = code === "PERMISSION_DENIED" ? "denied" : code === "UNAUTHENTICATED" ? "unauthenticated" : undefined;
  if (call.isRoutine === true && denial === undefined) return;
  const { operation, keys, about } = call;
  const outcome = denial ?? (mayHaveApplied ? "unknown" : "failed");
  audit.record({ user: caller?.user || undefined, address: caller?.address, operation, keys, about, outcome, code });
}

function describeCall(message: ToNode, required: readonly RequiredPermission[]): readonly CallDescription[] {
  if (message.kind === "write") return describeCommands(message.record.subarray(BATCH_PREFIX_BYTES));
  if (message.kind === "moveLeader")
    return [{ operation: "MoveLeader", about: message.to === undefined ? undefined : { member: message.to } }];
  if (message.kind !== "changeMember")
    return [{ operation: REQUEST_NAMES[message.kind] ?? message.kind, keys: toAuditKeys(required), isRoutine: true }];
  const { change } = message;
  const about = {
    ...("id" in change ? { member: change.id } : {}),
    ...("by" in change ? { by: change.by } : {}),
    ...("peerAddress" in change ? { peerAddress: change.peerAddress } : {}),
  };
  return [{ operation: CLUSTER_NAMES[change.what], about }];
}

/** Reused across batches; retains only the most recent one. */
const commandReader = new command.CommandReader();

/** The commands were already validated when packed or received. */
function describeCommands(commands: Uint8Array): readonly CallDescription[] {
  const descriptions: CallDescription[] = [];
  commandReader.open(commands, FEATURE_LEVEL);
  while (commandReader.next() !== "end") descriptions.push(describeCommand(commandReader));
  return descriptions;
}

function describeCommand(reader: command.CommandReader): CallDescription {
  const { op } = reader;
  const change = op === OP_AUTH ? readAuthChange(reader.value()) : undefined;
  if (change !== undefined) return describeChange(change);
  const { operation, isRoutine, fields = {} } = reader.declaration.audit;
  if (isRoutine) return { operation, isRoutine };
  const commandSet = commandSetOf(op);
  if (commandSet !== undefined) {
    const about = describeFields(reader.record(commandSet), fields);
    return { operation, keys: toAuditKeys(reader.declaration.permissions(reader)), about };
  }
  if (op === OP_COMPACT) return { operation, about: { before: String(reader.number(0)) } };
  const txn = op === OP_TXN ? readTxn(reader.value()) : undefined;
  if (typeof txn === "object") {
    const [success, failure] = [txn.success, txn.failure].map((ops) =>
      toAuditKeys(txnPermissions({ ...txn, compare: [], success: ops, failure: [] }).filter(({ kind }) => kind === "write")),
    );
    return { operation, keys: toAuditKeys(txnPermissions(txn)), writtenKeys: { success: success!, failure: failure! } };
  }
  // A lock's put also reads its whole queue, which it does not change.
  const keys = toAuditKeys(reader.declaration.permissions(reader).filter(({ kind }) => kind === "write"));
  const about = (reader.flags & FLAG_COMMAND_LEASE) === 0 ? undefined : { lease: reader.lease! };
  if (op === OP_COMPARE_AND_SWAP) return { operation, keys, about, writtenKeys: { success: keys, failure: [] } };
  return { operation, keys, about };
}

/** Records only the fields that the command's declaration names. */
function describeFields(decoded: object | undefined, labels: Readonly<Record<string, string>>): CallDescription["about"] {
  const entries = Object.entries(decoded === undefined ? {} : labels).map(([field, label]) => {
    const value = (decoded as Record<string, string | Uint8Array | undefined>)[field] ?? "";
    return [label, typeof value === "string" ? value : (decodeText(value) ?? "")] as const;
  });
  return entries.length === 0 ? undefined : Object.fromEntries(entries);
}

/** Copies fields explicitly so that no hash or digest can leak. */
function describeChange(change: AuthChange): CallDescription {
  if (change.kind === "setLimits") {
    const { of } = change;
    const values = Object.fromEntries(Object.entries(change.values).map(([name, max]) => [name, String(max)]));
    const keys = "prefix" in of ? toAuditKeys([{ kind: "write", where: prefixInterval(of.prefix) }]) : [];
    return { operation: AUTH_CHANGE_NAMES.setLimits, keys, about: { ...("user" in of ? of : {}), ...values } };
  }
  const grants = "grant" in change ? [change.grant] : "grants" in change ? change.grants : [];
  const ranges = "key" in change ? [[change.key, change.end] as const] : grants.map(([, key, end]) => [key, end] as const);
  const about = {
    ...("user" in change ? { user: change.user } : {}),
    ...("role" in change ? { role: change.role } : {}),
    ...("roles" in change && change.roles.length > 0 ? { roles: change.roles.join(",") } : {}),
    ...(grants.length > 0 ? { access: grants.map(([access]) => access).join(",") } : {}),
  };
  return {
    operation: AUTH_CHANGE_NAMES[change.kind],
    keys: ranges.map(([key, end]) => ({ key, end: end === "" ? undefined : end })),
    about: Object.keys(about).length === 0 ? undefined : about,
    // The authentication itself is recorded by the service that verified the password.
    isRoutine: change.kind === "logIn",
  };
}

const NO_END = Uint8Array.of(0);

/** Copies the keys, because the required permissions hold views of bytes that are transferred to the node. */
function toAuditKeys(required: readonly RequiredPermission[]): readonly AuditKey[] {
  const keys: AuditKey[] = [];
  let lastTarget: unknown;
  for (const permission of required) {
    // A write that also reads requires two permissions on the same key.
    if (!("where" in permission) || permission.where === lastTarget) continue;
    const { where } = permission;
    lastTarget = where;
    keys.push("length" in where ? { key: copyKey(where) } : { key: copyKey(where.start), end: copyKey(where.end ?? NO_END) });
  }
  return keys;
}

/** Keeps one byte more than a line shows, so that truncation is detectable. */
function copyKey(key: Uint8Array): string {
  return mapKey(key.length > AUDIT_KEY_BYTES_MAX ? key.subarray(0, AUDIT_KEY_BYTES_MAX + 1) : key);
}
