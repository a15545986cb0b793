/** Derives the permissions that commands and transactions require (accounts/judge.ts). */
import type { KeyInterval } from "../../bytes.ts";
import { readAccountChange } from "../accounts/account-change.ts";
import { NEEDS_ADMIN, NEEDS_NOTHING, NEEDS_USER, type Need } from "../accounts/judge.ts";
import * as command from "./command.ts";
import { leaseIdAt, LEASE_ID_BYTES } from "./lease-commands.ts";
import { readTxn } from "./txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "./txn-command.ts";
import { puts } from "./no-space.ts";

/** Returns the permissions that a write requires. `isRead` means that it reveals the previous data. */
export function needsOfWrite(where: Uint8Array | KeyInterval, isRead: boolean, lease?: string): readonly Need[] {
  const needs: Need[] = [{ kind: "write", where }];
  if (isRead) needs.push({ kind: "read", where });
  if (lease !== undefined) needs.push({ kind: "lease", id: lease });
  return needs;
}

/** Returns the permissions that the reader's current command requires. They alias its bytes. */
export function needsOfCommand(reader: command.CommandReader): readonly Need[] {
  const { op, flags } = reader;
  const wantsPrevious = (flags & command.FLAG_PREV_KV) !== 0;
  const lease = (flags & command.FLAG_COMMAND_LEASE) === 0 ? undefined : reader.lease;
  switch (op) {
    case command.OP_PUT:
    case command.OP_DELETE_KEY:
      return needsOfWrite(reader.key(), wantsPrevious, lease);
    case command.OP_COMPARE_AND_SWAP:
    case command.OP_INCREMENT:
      return needsOfWrite(reader.key(), true, lease);
    case command.OP_DELETE_RANGE:
      return needsOfWrite(
        { start: reader.key(), end: (flags & command.FLAG_NO_END) === 0 ? reader.value() : undefined },
        wantsPrevious,
      );
    case command.OP_TXN: {
      const txn = readTxn(reader.value());
      return typeof txn === "string" ? NEEDS_ADMIN : needsOfTxn(txn);
    }
    case command.OP_LEASE_REVOKE:
      return [{ kind: "lease", id: lease! }];
    case command.OP_LEASE_RENEW: {
      const ids = reader.value();
      return Array.from({ length: ids.length / LEASE_ID_BYTES }, (_, at) => ({ kind: "lease", id: leaseIdAt(ids, at) ?? "" }));
    }
    case command.OP_LEASE_GRANT:
    case command.OP_SESSION_OPEN:
    case command.OP_SESSION_CLOSE:
      return NEEDS_USER;
    case command.OP_NO_SPACE:
      return NEEDS_NOTHING;
    case command.OP_ACCOUNTS: {
      const change = readAccountChange(reader.value());
      if (change?.kind === "logOut") return [{ kind: "self", name: change.user }];
      // A server derives both from the caller's own token, and clients cannot send them.
      return change?.kind === "logIn" || change?.kind === "revokeIssuerToken" ? NEEDS_USER : NEEDS_ADMIN;
    }
    default:
      return NEEDS_ADMIN;
  }
}

/** Returns the permissions required by the comparisons and by both branches, taken or not. */
export function needsOfTxn(txn: TxnCommand, needs: Need[] = []): readonly Need[] {
  for (const { where } of txn.compare) needs.push({ kind: "read", where });
  for (const op of txn.success) addNeeds(op, needs);
  for (const op of txn.failure) addNeeds(op, needs);
  return needs;
}

function addNeeds(op: TxnCommandOp, needs: Need[]): unknown {
  switch (op.kind) {
    case "put":
      return needs.push(...needsOfWrite(op.key, op.prevKv, op.lease));
    case "increment":
      return needs.push(...needsOfWrite(op.key, true, op.lease));
    case "delete":
      return needs.push(...needsOfWrite(op.where, op.prevKv));
    case "get":
      return needs.push({ kind: "read", where: op.key });
    case "range":
      return needs.push({ kind: "read", where: op.request.interval });
    case "txn":
      // Even an empty nested transaction goes through the log, so it requires authentication.
      needs.push(...NEEDS_USER);
      return needsOfTxn(op.txn, needs);
  }
}

/** Returns whether the command counts toward operation limits. Deletions and renewals never do. */
export function isOperation(reader: command.CommandReader): boolean {
  const { op } = reader;
  if (op !== command.OP_TXN)
    return (
      op === command.OP_PUT || op === command.OP_COMPARE_AND_SWAP || op === command.OP_INCREMENT || op === command.OP_LEASE_GRANT
    );
  const txn = readTxn(reader.value());
  return typeof txn === "string" || !isDeletion(txn);
}

/** Returns whether a transaction can delete keys but cannot put any. */
export function isDeletion(txn: TxnCommand): boolean {
  return deletes(txn) && !puts(txn);
}

function deletes({ success, failure }: TxnCommand): boolean {
  return [success, failure].some((ops) => ops.some((op) => op.kind === "delete" || (op.kind === "txn" && deletes(op.txn))));
}
