/**
 * Declares each command once. Validation, authorization, the audit log, the quota, operation limits and diagnostics all read
 * this table. machine/entry-applier.ts applies the kernel's commands, and the features' machines apply theirs.
 */
import { assert } from "../../assert.ts";
import * as header from "./command-header.ts";
import { readAuthChange } from "../auth/auth-change.ts";
import { REQUIRES_ADMIN, REQUIRES_USER, REQUIRES_NOTHING, type RequiredPermission } from "../auth/authorizer.ts";
import {
  valueLayout,
  keyLayout,
  leaseLayout,
  DRAIN_LAYOUT,
  sessionLayout,
  RECORD_LAYOUT,
  type CommandLayout,
} from "./command-layouts.ts";
import {
  writePermissions,
  countingPutPermissions,
  txnPermissions,
  isDeleteOnlyTxn,
  recordPermissions,
} from "./command-permissions.ts";
import { readTxn } from "./txn-codec.ts";
import type { CommandTraits, CommandSet } from "../declarations/command-set.ts";
import type { RejectionCode } from "../rejections.ts";
import { RENEWED_LEASES_MAX } from "../../limits.ts";
import { COMMAND_SETS } from "../../../features/commands.ts";
import { LEASE_ID_BYTES, leaseIdAt } from "../table/lease-id.ts";

/** The `OP_` constants of command-header.ts. The other opcodes belong to features (features/commands.ts), starting at 19. */
export type KernelOpcode = (typeof header)[Extract<keyof typeof header, `OP_${string}`>];

export interface CommandDeclaration extends CommandTraits {
  /** Its name in the slow-request log. */
  readonly name: string;
  readonly layout: CommandLayout;
  /** What follows the header of its result (results/result.ts). */
  readonly result: "none" | "previous" | "deletion" | "counter" | "index" | "renewal" | "session" | "txn" | "record";
  /** Returns the required permissions, whose keys may be views of the command's bytes. */
  readonly permissions: (command: header.CommandView) => readonly RequiredPermission[];
  /**
   * What it can add to the store. A full store rejects commands that add anything. "operations" depends on a
   * transaction's content.
   */
  readonly growth: "none" | "key" | "record" | "operations";
  /** Whether it counts toward the operation limits of users and prefixes. Deletions and renewals never do. */
  readonly countsTowardRate: boolean | ((command: header.CommandView) => boolean);
  /** Whether clients may send it. If not, only members propose it, and a server rejects it. */
  readonly fromClients: boolean;
}

const { FLAG_PREV_KV, FLAG_EXPECTED, FLAG_TTL, FLAG_COMMAND_LEASE, FLAG_NO_END, FLAG_COUNT_SIBLINGS } = header;
const EXPIRY_FLAGS = FLAG_TTL | FLAG_COMMAND_LEASE;
const NUMBER_LAYOUT = valueLayout((bytes) => bytes === 8);

const ADDS_KEY = { growth: "key", countsTowardRate: true, fromClients: true } as const;
const ADDS_NOTHING = { growth: "none", countsTowardRate: false, fromClients: true } as const;
const FROM_LEADER = { ...ADDS_NOTHING, result: "none", permissions: () => REQUIRES_ADMIN, fromClients: false } as const;

const KERNEL_COMMANDS: Readonly<Record<KernelOpcode, CommandDeclaration>> = {
  [header.OP_PUT]: {
    ...ADDS_KEY,
    name: "put",
    featureLevel: 1,
    layout: keyLayout(EXPIRY_FLAGS | FLAG_PREV_KV | header.FLAG_IGNORE_VALUE | header.FLAG_IGNORE_LEASE | FLAG_COUNT_SIBLINGS),
    result: "previous",
    permissions: (command) =>
      (command.flags & FLAG_COUNT_SIBLINGS) === 0
        ? writePermissions(command.key(), (command.flags & FLAG_PREV_KV) !== 0, leaseOf(command))
        : countingPutPermissions(command.key(), leaseOf(command)),
    audit: { operation: "Put" },
  },
  [header.OP_DELETE_KEY]: {
    ...ADDS_NOTHING,
    name: "delete",
    featureLevel: 1,
    layout: keyLayout(FLAG_PREV_KV | FLAG_EXPECTED | FLAG_COMMAND_LEASE),
    result: "deletion",
    permissions: (command) => writePermissions(command.key(), command.flags !== 0),
    audit: { operation: "DeleteRange" },
  },
  [header.OP_DELETE_RANGE]: {
    ...ADDS_NOTHING,
    name: "deleteRange",
    featureLevel: 1,
    layout: keyLayout(FLAG_PREV_KV | FLAG_NO_END),
    result: "deletion",
    permissions: (command) => {
      const end = (command.flags & FLAG_NO_END) === 0 ? command.value() : undefined;
      return writePermissions({ start: command.key(), end }, (command.flags & FLAG_PREV_KV) !== 0);
    },
    audit: { operation: "DeleteRange" },
  },
  [header.OP_COMPARE_AND_SWAP]: {
    ...ADDS_KEY,
    name: "compareAndSwap",
    featureLevel: 1,
    layout: keyLayout(EXPIRY_FLAGS | FLAG_EXPECTED),
    result: "none",
    permissions: (command) => writePermissions(command.key(), true, leaseOf(command)),
    audit: { operation: "CompareAndSwap" },
  },
  [header.OP_INCREMENT]: {
    ...ADDS_KEY,
    name: "increment",
    featureLevel: 1,
    layout: keyLayout(EXPIRY_FLAGS),
    result: "counter",
    permissions: (command) => writePermissions(command.key(), true, leaseOf(command)),
    audit: { operation: "Increment" },
  },
  [header.OP_TXN]: {
    name: "txn",
    featureLevel: 1,
    layout: valueLayout(),
    result: "txn",
    permissions: (command) => {
      const txn = readTxn(command.value(), command.featureLevel);
      return typeof txn === "string" ? REQUIRES_ADMIN : txnPermissions(txn);
    },
    audit: { operation: "Txn" },
    growth: "operations",
    countsTowardRate: (command) => {
      const txn = readTxn(command.value());
      return typeof txn === "string" || !isDeleteOnlyTxn(txn);
    },
    fromClients: true,
  },
  [header.OP_COMPACT]: {
    ...ADDS_NOTHING,
    name: "compact",
    featureLevel: 1,
    layout: NUMBER_LAYOUT,
    result: "none",
    permissions: () => REQUIRES_ADMIN,
    audit: { operation: "Compact" },
  },
  [header.OP_LEASE_GRANT]: {
    ...ADDS_NOTHING,
    name: "leaseGrant",
    featureLevel: 1,
    layout: leaseLayout(EXPIRY_FLAGS, header.FLAG_COUNTS_OUTAGES),
    result: "none",
    permissions: () => REQUIRES_USER,
    audit: { operation: "LeaseGrant" },
    countsTowardRate: true,
  },
  [header.OP_LEASE_RENEW]: {
    ...ADDS_NOTHING,
    name: "leaseRenew",
    featureLevel: 1,
    // An ID of 0 is allowed, but matches no lease.
    layout: valueLayout((bytes) => bytes > 0 && bytes % LEASE_ID_BYTES === 0 && bytes <= RENEWED_LEASES_MAX * LEASE_ID_BYTES),
    result: "renewal",
    permissions: (command) => {
      const ids = command.value();
      return Array.from({ length: ids.length / LEASE_ID_BYTES }, (_, at) => ({ kind: "lease", id: leaseIdAt(ids, at) ?? "" }));
    },
    audit: { operation: "LeaseKeepAlive", isRoutine: true },
  },
  [header.OP_LEASE_REVOKE]: {
    ...ADDS_NOTHING,
    name: "leaseRevoke",
    featureLevel: 1,
    layout: leaseLayout(FLAG_COMMAND_LEASE),
    result: "none",
    permissions: ({ lease }) => [{ kind: "lease", id: lease! }],
    audit: { operation: "LeaseRevoke" },
  },
  [header.OP_LEASE_DRAIN]: {
    ...ADDS_NOTHING,
    name: "leaseDrain",
    featureLevel: 1,
    layout: DRAIN_LAYOUT,
    result: "none",
    permissions: (command) => writePermissions(command.key(), false, command.lease),
    audit: { operation: "ForceRelease" },
  },
  [header.OP_SESSION_OPEN]: {
    ...ADDS_NOTHING,
    name: "sessionOpen",
    featureLevel: 1,
    layout: sessionLayout(16),
    result: "session",
    permissions: () => REQUIRES_USER,
    audit: { operation: "Session", isRoutine: true },
  },
  [header.OP_SESSION_CLOSE]: {
    ...ADDS_NOTHING,
    name: "sessionClose",
    featureLevel: 1,
    layout: sessionLayout(8),
    result: "none",
    permissions: () => REQUIRES_USER,
    audit: { operation: "Session", isRoutine: true },
  },
  [header.OP_AUTH]: {
    ...ADDS_NOTHING,
    name: "auth",
    featureLevel: 1,
    layout: valueLayout(),
    result: "index",
    permissions: (command) => {
      const change = readAuthChange(command.value());
      if (change?.kind === "logOut") return [{ kind: "self", name: change.user }];
      // Any user may make these two changes: a server derives them from the caller's own token, and clients cannot send them.
      return change?.kind === "logIn" || change?.kind === "revokeIssuerToken" ? REQUIRES_USER : REQUIRES_ADMIN;
    },
    // A valid change is recorded under its own name.
    audit: { operation: "Auth", isRoutine: true },
  },
  [header.OP_NO_SPACE]: {
    ...FROM_LEADER,
    name: "write",
    featureLevel: 1,
    layout: valueLayout((bytes) => bytes >= header.NO_SPACE_BYTES),
    permissions: () => REQUIRES_NOTHING,
    audit: { operation: "NoSpace", isRoutine: true },
  },
  [header.OP_HISTORY_LIMITS]: {
    ...FROM_LEADER,
    name: "historyLimits",
    featureLevel: 1,
    layout: valueLayout((bytes) => bytes === 16),
    audit: { operation: "HistoryLimits", isRoutine: true },
  },
  [header.OP_FREE_HISTORY]: {
    ...FROM_LEADER,
    name: "freeHistory",
    featureLevel: 1,
    layout: NUMBER_LAYOUT,
    audit: { operation: "FreeHistory", isRoutine: true },
  },
  [header.OP_STORAGE_QUOTA]: {
    ...FROM_LEADER,
    name: "storageQuota",
    featureLevel: 1,
    layout: NUMBER_LAYOUT,
    audit: { operation: "StorageQuota", isRoutine: true },
  },
};

/** By opcode. A command set's item stands for the codes that it does not know. */
const DECLARATIONS: (CommandDeclaration | undefined)[] = Object.assign(Array.from({ length: 256 }), KERNEL_COMMANDS) as never;
/** By opcode, the command set and its declarations by code. */
const COMMAND_SETS_BY_OPCODE = DECLARATIONS.map(
  () => undefined as { commandSet: CommandSet; byCode: CommandDeclaration[] } | undefined,
);

for (const commandSet of Object.values(COMMAND_SETS) as CommandSet[]) {
  assert(DECLARATIONS[commandSet.opcode] === undefined, "no two commands have the same opcode");
  const { name } = commandSet.declaration;
  const permissions = (command: header.CommandView): readonly RequiredPermission[] => {
    const decoded = commandSet.read(command.value(), command.featureLevel);
    return decoded === undefined ? REQUIRES_ADMIN : recordPermissions(commandSet, command.key(), decoded);
  };
  const shared = { name, layout: RECORD_LAYOUT, result: "record", permissions, fromClients: true } as const;
  const byCode: CommandDeclaration[] = [];
  for (const { code, featureLevel, audit, growth, countsTowardRate } of commandSet.declarations)
    byCode[code] = { ...shared, featureLevel, audit, growth, countsTowardRate };
  const featureLevel = Math.min(...commandSet.declarations.map((each) => each.featureLevel));
  const audit = { operation: name.replace(/^./, (first) => first.toUpperCase()) };
  DECLARATIONS[commandSet.opcode] = { ...shared, featureLevel, audit, growth: "none", countsTowardRate: true };
  COMMAND_SETS_BY_OPCODE[commandSet.opcode] = { commandSet, byCode };
}

function leaseOf({ flags, lease }: header.CommandView): string | undefined {
  return (flags & FLAG_COMMAND_LEASE) === 0 ? undefined : lease;
}

/** Returns undefined for an unknown opcode. `code` is the first byte of the value, which matters only for a feature's opcode. */
export function declarationOf(op: number, code?: number): CommandDeclaration | undefined {
  return (code === undefined ? undefined : COMMAND_SETS_BY_OPCODE[op]?.byCode[code]) ?? DECLARATIONS[op];
}

/** Returns undefined unless the opcode is a feature's. */
export function commandSetOf(op: number): CommandSet | undefined {
  return COMMAND_SETS_BY_OPCODE[op]?.commandSet;
}

/** Returns whether the opcode's commands change only evictable records, which count toward no quota. */
export function isEvictableOp(op: number): boolean {
  return commandSetOf(op)?.declaration.placeholder !== undefined;
}

/**
 * Validates a command at the given feature level, as far as is possible without the data. Returns why it is rejected, if it is.
 */
export function checkCommand(shape: Readonly<header.CommandShape>, featureLevel: number): RejectionCode | undefined {
  const declaration = DECLARATIONS[shape.op];
  return declaration === undefined || declaration.featureLevel > featureLevel ? "unsupported" : declaration.layout(shape);
}
