/** Derives the permissions that commands and transactions require (auth/authorizer.ts). */
import { prefixEnd, type KeyInterval } from "../../bytes.ts";
import { readAuthChange } from "../auth/auth-change.ts";
import { REQUIRES_ADMIN, REQUIRES_NOTHING, REQUIRES_USER, type RequiredPermission } from "../auth/authorizer.ts";
import { queueCommandKind, readQueueCommand, type QueueCommand } from "../../../features/queues/commands/queue-command.ts";
import { limiterCommandKind, type LimiterCommand } from "../../../features/rate-limits/commands/limiter-command.ts";
import { webSessionCommandKind } from "../../../features/web-sessions/commands/web-session-command.ts";
import * as command from "./command.ts";
import { leaseIdAt, LEASE_ID_BYTES } from "./lease-commands.ts";
import { readTxn } from "./txn-codec.ts";
import { hasOp, type TxnCommand, type TxnCommandOp } from "./txn-command.ts";

/** Returns the permissions that a write requires. `isRead` means that it reveals the previous data. */
export function writePermissions(
  where: Uint8Array | KeyInterval,
  isRead: boolean,
  lease?: string,
): readonly RequiredPermission[] {
  const required: RequiredPermission[] = [{ kind: "write", where }];
  if (isRead) required.push({ kind: "read", where });
  if (lease !== undefined) required.push({ kind: "lease", id: lease });
  return required;
}

export function countingPutPermissions(key: Uint8Array, lease: string | undefined): readonly RequiredPermission[] {
  return [{ kind: "read", where: command.siblingsOf(key) }, ...writePermissions(key, false, lease)];
}

/** Returns the permissions that the reader's current command requires. They alias its bytes. */
export function commandPermissions(reader: command.CommandReader): readonly RequiredPermission[] {
  const { op, flags } = reader;
  const wantsPrevious = (flags & command.FLAG_PREV_KV) !== 0;
  const lease = (flags & command.FLAG_COMMAND_LEASE) === 0 ? undefined : reader.lease;
  switch (op) {
    case command.OP_DELETE_KEY:
      return writePermissions(reader.key(), flags !== 0);
    case command.OP_PUT:
      if ((flags & command.FLAG_COUNT_SIBLINGS) !== 0) return countingPutPermissions(reader.key(), lease);
      return writePermissions(reader.key(), wantsPrevious, lease);
    case command.OP_COMPARE_AND_SWAP:
    case command.OP_INCREMENT:
      return writePermissions(reader.key(), true, lease);
    case command.OP_DELETE_RANGE:
      return writePermissions(
        { start: reader.key(), end: (flags & command.FLAG_NO_END) === 0 ? reader.value() : undefined },
        wantsPrevious,
      );
    case command.OP_TXN: {
      const txn = readTxn(reader.value());
      return typeof txn === "string" ? REQUIRES_ADMIN : txnPermissions(txn);
    }
    case command.OP_QUEUE: {
      const queueCommand = readQueueCommand(reader.value());
      return queueCommand === undefined ? REQUIRES_ADMIN : queuePermissions(reader.key(), queueCommand);
    }
    case command.OP_RATE_LIMIT:
      return limiterPermissions(reader.key(), limiterCommandKind(reader.value()));
    case command.OP_WEB_SESSION:
      return webSessionPermissions(reader.key());
    case command.OP_LEASE_DRAIN:
      return [
        { kind: "write", where: reader.key() },
        { kind: "lease", id: lease! },
      ];
    case command.OP_LEASE_REVOKE:
      return [{ kind: "lease", id: lease! }];
    case command.OP_LEASE_RENEW: {
      const ids = reader.value();
      return Array.from({ length: ids.length / LEASE_ID_BYTES }, (_, at) => ({ kind: "lease", id: leaseIdAt(ids, at) ?? "" }));
    }
    case command.OP_LEASE_GRANT:
    case command.OP_SESSION_OPEN:
    case command.OP_SESSION_CLOSE:
      return REQUIRES_USER;
    case command.OP_NO_SPACE:
      return REQUIRES_NOTHING;
    case command.OP_AUTH: {
      const change = readAuthChange(reader.value());
      if (change?.kind === "logOut") return [{ kind: "self", name: change.user }];
      // Any user may make these two changes: a server derives them from the caller's own token, and clients cannot send them.
      return change?.kind === "logIn" || change?.kind === "revokeIssuerToken" ? REQUIRES_USER : REQUIRES_ADMIN;
    }
    default:
      return REQUIRES_ADMIN;
  }
}

/** Returns the permissions required by the comparisons and by both branches, taken or not. */
export function txnPermissions(txn: TxnCommand, required: RequiredPermission[] = []): readonly RequiredPermission[] {
  for (const { where } of txn.compare) required.push({ kind: "read", where });
  for (const op of txn.success) addOpPermissions(op, required);
  for (const op of txn.failure) addOpPermissions(op, required);
  return required;
}

function addOpPermissions(op: TxnCommandOp, required: RequiredPermission[]): unknown {
  switch (op.kind) {
    case "put":
      return required.push(...writePermissions(op.key, op.prevKv, op.lease));
    case "increment":
      return required.push(...writePermissions(op.key, true, op.lease));
    case "delete":
      return required.push(...writePermissions(op.where, op.prevKv));
    case "get":
      return required.push({ kind: "read", where: op.key });
    case "range":
      return required.push({ kind: "read", where: op.request.interval });
    case "queue":
      return required.push(...queuePermissions(op.key, op.command));
    case "txn":
      // Even an empty nested transaction goes through the log, so it requires authentication.
      required.push(...REQUIRES_USER);
      return txnPermissions(op.txn, required);
  }
}

/** Changing a queue requires permission on its whole prefix, so that the user's limits cover its records. Only a claim reveals jobs. */
export function queuePermissions(prefix: Uint8Array, queueCommand: QueueCommand): readonly RequiredPermission[] {
  // Only the leader has a reason to send it.
  if (queueCommand.kind === "advanceSchedule") return REQUIRES_ADMIN;
  const where = { start: prefix, end: prefixEnd(prefix) };
  return writePermissions(where, queueCommand.kind === "exchange", "lease" in queueCommand ? queueCommand.lease : undefined);
}

/** A rate limiter is authorized like a queue. All commands but resets reveal a counter. */
export function limiterPermissions(prefix: Uint8Array, kind: LimiterCommand["kind"] | undefined): readonly RequiredPermission[] {
  return writePermissions({ start: prefix, end: prefixEnd(prefix) }, !isReset(kind), undefined);
}

/** No command reveals a session. */
export function webSessionPermissions(prefix: Uint8Array): readonly RequiredPermission[] {
  return writePermissions({ start: prefix, end: prefixEnd(prefix) }, false);
}

function isReset(kind: LimiterCommand["kind"] | undefined): boolean {
  return kind === "reset" || kind === "resetAll";
}

/** Returns whether the command counts toward operation limits. Deletions, renewals and the registrations of workers never do. */
export function isRateLimitedCommand(reader: command.CommandReader): boolean {
  const { op } = reader;
  if (op === command.OP_QUEUE) return !["remove", "delete", "register"].includes(queueCommandKind(reader.value()) ?? "");
  if (op === command.OP_RATE_LIMIT) return !isReset(limiterCommandKind(reader.value()));
  if (op === command.OP_WEB_SESSION) return !["destroy", "clear"].includes(webSessionCommandKind(reader.value()) ?? "");
  if (op !== command.OP_TXN)
    return (
      op === command.OP_PUT || op === command.OP_COMPARE_AND_SWAP || op === command.OP_INCREMENT || op === command.OP_LEASE_GRANT
    );
  const txn = readTxn(reader.value());
  return typeof txn === "string" || !isDeleteOnlyTxn(txn);
}

/** Returns whether a transaction can delete keys but cannot put any. */
export function isDeleteOnlyTxn(txn: TxnCommand): boolean {
  return (
    hasOp(txn, ({ kind }) => kind === "delete") &&
    !hasOp(txn, ({ kind }) => kind === "put" || kind === "increment" || kind === "queue")
  );
}
