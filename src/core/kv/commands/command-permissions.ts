/** Derives the permissions that commands and transactions require (auth/authorizer.ts). */
import { prefixEnd, type KeyInterval } from "../../bytes.ts";
import { REQUIRES_ADMIN, REQUIRES_USER, type RequiredPermission } from "../auth/authorizer.ts";
import { hasOp, type TxnCommand, type TxnCommandOp } from "./txn-command.ts";
import { siblingsOf } from "./command-header.ts";
import type { CommandSet, RecordCommand } from "../declarations/command-set.ts";
import { txnCommandSetOf } from "../../../features/commands.ts";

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
  return [{ kind: "read", where: siblingsOf(key) }, ...writePermissions(key, false, lease)];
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
    case "record":
      return required.push(...recordPermissions(txnCommandSetOf(op.command), op.key, op.command));
    case "txn":
      // Even an empty nested transaction goes through the log, so it requires authentication.
      required.push(...REQUIRES_USER);
      return txnPermissions(op.txn, required);
  }
}

/** Returns the permissions that a feature's command requires. */
export function recordPermissions(
  commandSet: CommandSet,
  prefix: Uint8Array,
  command: RecordCommand,
): readonly RequiredPermission[] {
  const declaration = commandSet.declarationOf(command.kind);
  const { permissions } = declaration;
  if (permissions === "admin") return REQUIRES_ADMIN;
  const { lease } = command as { readonly lease?: string };
  const linked = declaration.linkedPrefix?.(command);
  const own = writePermissions({ start: prefix, end: prefixEnd(prefix) }, permissions === "readWrite" || !!linked, lease);
  return linked === undefined ? own : [...own, ...writePermissions({ start: linked, end: prefixEnd(linked) }, true)];
}

/** Returns whether a transaction can delete keys but cannot put any. */
export function isDeleteOnlyTxn(txn: TxnCommand): boolean {
  return (
    hasOp(txn, ({ kind }) => kind === "delete") &&
    !hasOp(txn, ({ kind }) => kind === "put" || kind === "increment" || kind === "record")
  );
}
