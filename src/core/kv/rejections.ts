/** The reasons for rejecting a command, from which both logged results and callers' errors are derived. */
import * as limits from "../limits.ts";
import type { RejectionDeclaration } from "./declarations/command-set.ts";
import { COMMAND_SETS, type FeatureRejectionCode } from "../../features/commands.ts";

/** Each is encoded as its 1-based position among the numbers that no feature has taken, so the list is append-only. */
const KERNEL_CODES = [
  "malformed",
  "unsupported",
  "keyBytes",
  "requestBytes",
  "ttlMs",
  "leaseAndTtl",
  "leaseId",
  "leaseNotFound",
  "maxLeases",
  "maxKeys",
  "maxDataBytes",
  "leaseExists",
  "keyNotFound",
  "txnOps",
  "txnDepth",
  "duplicateKey",
  "compacted",
  "future",
  "quotaFull",
  "keysFull",
  "diskFull",
  "sessionNotFound",
  "sessionWindow",
  "resultNotCached",
  "maxSessions",
  "maxSessionSlots",
  "keptBytes",
  "txnKeys",
  "notCounter",
  "counterRange",
  "noUser",
  "badToken",
  "readDenied",
  "writeDenied",
  "adminDenied",
  "authDisabled",
  "userNotFound",
  "userExists",
  "roleNotFound",
  "roleExists",
  "roleNotGranted",
  "permissionNotFound",
  "rootMissing",
  "rootRoleMissing",
  "rootRequired",
  "authStoreFull",
  "limitsFull",
  "keysLimit",
  "bytesLimit",
  "operationsLimit",
  "maxUserLeases",
  "maxUserSessions",
] as const;

export type RejectionCode = (typeof KERNEL_CODES)[number] | FeatureRejectionCode;

/** The features' rejections, by code. */
export const FEATURE_REJECTIONS: ReadonlyMap<string, RejectionDeclaration & { readonly noun: string }> = new Map(
  Object.values(COMMAND_SETS).flatMap(({ declaration: { rejections, noun } }) =>
    Object.entries<RejectionDeclaration>(rejections).map(([code, rejection]) => [code, { ...rejection, noun }] as const),
  ),
);

/** All codes, in the order of their numbers. */
export const REJECTION_CODES: readonly RejectionCode[] = [...FEATURE_REJECTIONS]
  .toSorted(([, a], [, b]) => a.number - b.number)
  .reduce<RejectionCode[]>(
    (codes, [code, { number }]) => codes.toSpliced(number - 1, 0, code as RejectionCode),
    [...KERNEL_CODES],
  );

/** Why a command was rejected. */
export interface Rejection {
  readonly code: RejectionCode;
  /** The limit that was exceeded, or 0 if the code has none. */
  readonly max: number;
  /** The lease that was not found or already exists. */
  readonly lease: string | undefined;
  /**
   * The oldest readable revision for "compacted", the current revision for "future", and the revision at which the command
   * was first applied for "resultNotCached".
   */
  readonly revision?: number;
  /** For an out-of-space rejection, how much of `max` is in use. */
  readonly used?: number;
  /** For "operationsLimit". */
  readonly retryAfterMs?: number;
  /** For a rejection by a user or prefix limit, whose limit it is. */
  readonly of?: LimitSubject | undefined;
}

/** A rejection while a command is checked. `max` is undefined if the code has a fixed limit (limitForCode). */
export interface CommandRejection {
  readonly code: RejectionCode;
  readonly max?: number | undefined;
  readonly lease?: string | undefined;
  /** As in Rejection. */
  readonly revision?: number | undefined;
}

/** The user or prefix that a limit applies to. A prefix has one character per byte (mapKey). */
export type LimitSubject = { readonly user: string } | { readonly prefix: string };

/** The key or byte limit that a write would exceed. */
export interface LimitExcess {
  readonly code: "keysLimit" | "bytesLimit";
  readonly used: number;
  readonly max: number;
  readonly of: LimitSubject;
}

/** The limit on operations per second that a call would exceed. */
export interface RateExcess {
  readonly retryAfterMs: number;
  readonly max: number;
  readonly of: LimitSubject;
}

export function isFeatureRejection(code: RejectionCode): code is FeatureRejectionCode {
  return FEATURE_REJECTIONS.has(code);
}

export function isRevisionRejection(code: RejectionCode): boolean {
  return code === "compacted" || code === "future" || code === "resultNotCached";
}

export function isLimitRejection(code: RejectionCode): code is LimitExcess["code"] | "operationsLimit" {
  return code === "keysLimit" || code === "bytesLimit" || code === "operationsLimit";
}

/** Thrown by a builder for a command that no member would apply. The batch is left unchanged. */
export class CommandError extends Error {
  readonly rejection: Rejection;

  constructor(code: RejectionCode, max: number = limitForCode(code)) {
    super(`command rejected: ${code}`);
    this.name = "CommandError";
    this.rejection = { code, max, lease: undefined };
  }
}

const FIXED_LIMITS: Partial<Record<RejectionCode, number>> = {
  keyBytes: limits.KEY_BYTES_MAX,
  requestBytes: limits.COMMAND_BYTES_MAX,
  ttlMs: limits.TTL_MS_MAX,
  maxLeases: limits.LEASES_MAX,
  maxKeys: limits.KEYS_MAX,
  maxDataBytes: limits.DATA_BYTES_MAX,
  txnOps: limits.TXN_OPS_CEILING,
  txnDepth: limits.TXN_DEPTH_MAX,
  maxSessions: limits.SESSIONS_MAX,
  maxSessionSlots: limits.SESSION_SLOTS_MAX,
  keptBytes: limits.KEPT_BYTES_MAX,
  txnKeys: limits.TXN_KEYS_MAX,
};

/** Returns the fixed limit that this rejection code refers to, or 0 if there is none. */
export function limitForCode(code: RejectionCode): number {
  return FIXED_LIMITS[code] ?? 0;
}
