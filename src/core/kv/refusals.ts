/**
 * The reasons why a command is refused. The results in the log and the errors of callers are made
 * from them.
 */
import {
  KEY_BYTES_MAX,
  COMMAND_BYTES_MAX,
  TTL_MS_MAX,
  LEASES_MAX,
  KEYS_MAX,
  DATA_BYTES_MAX,
  TXN_OPS_CEILING,
  TXN_DEPTH_MAX,
  TXN_KEYS_MAX,
  KEPT_BYTES_MAX,
  SESSIONS_MAX,
  SESSION_SLOTS_MAX,
} from "./limits.ts";

/**
 * The codes of refusals. The number in the encoding is the position in this list, counted from 1.
 * New codes may only be added at the end.
 */
export const REFUSALS = [
  "malformed",
  "unsupported",
  "keyBytes",
  "requestBytes",
  "ttlMs",
  "leaseAndTtl",
  "leaseId",
  "leaseNotFound",
  "leasesMax",
  "keysMax",
  "dataBytesMax",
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
  "sessionGone",
  "sessionWindow",
  "answerNotKept",
  "sessionsMax",
  "sessionSlotsMax",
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
  "rootNeeded",
  "accountsFull",
  "limitsFull",
  "keysLimit",
  "bytesLimit",
  "operationsLimit",
  "userLeasesMax",
  "userSessionsMax",
] as const;

export type RefusalCode = (typeof REFUSALS)[number];
/**
 * Why a command was refused.
 *
 * `max` is the limit that was exceeded, or 0 if the code has none. For "compacted" it is the first
 * readable revision, and for "future" the present one. For "answerNotKept" it is the revision at
 * which the command was first applied. `lease` is the lease that was not found, or the one that
 * exists already.
 */
export interface Refusal {
  readonly code: RefusalCode;
  readonly max: number;
  readonly lease: string | undefined;
  /** For a refusal because of missing space: how much of `max` is in use. */
  readonly used?: number;
  /** For a refusal because of a limit: whose limit it is. */
  readonly of?: LimitSubject | undefined;
}

/**
 * Names the user or the prefix that has a limit. A prefix has one character for each byte
 * (mapKey).
 */
export type LimitSubject = { readonly user: string } | { readonly prefix: string };

/** Why a limit refuses a call. For "operationsLimit", `used` is the time to wait in milliseconds. */
export interface LimitExcess {
  readonly code: "keysLimit" | "bytesLimit" | "operationsLimit";
  readonly used: number;
  readonly max: number;
  readonly of: LimitSubject;
}

export function isLimitRefusal(code: RefusalCode): code is LimitExcess["code"] {
  return code === "keysLimit" || code === "bytesLimit" || code === "operationsLimit";
}

/**
 * Thrown by a builder for a command that no member would apply. Nothing was added to the batch.
 */
export class CommandError extends Error {
  readonly refusal: Refusal;

  constructor(refusal: Refusal) {
    super(`refused: ${refusal.code}`);
    this.name = "CommandError";
    this.refusal = refusal;
  }
}

/** Returns the constant that a refusal with this code is about, or 0 if there is none. */
export function limitOf(code: RefusalCode): number {
  switch (code) {
    case "keyBytes":
      return KEY_BYTES_MAX;
    case "requestBytes":
      return COMMAND_BYTES_MAX;
    case "ttlMs":
      return TTL_MS_MAX;
    case "leasesMax":
      return LEASES_MAX;
    case "keysMax":
      return KEYS_MAX;
    case "dataBytesMax":
      return DATA_BYTES_MAX;
    case "txnOps":
      return TXN_OPS_CEILING;
    case "txnDepth":
      return TXN_DEPTH_MAX;
    case "sessionsMax":
      return SESSIONS_MAX;
    case "sessionSlotsMax":
      return SESSION_SLOTS_MAX;
    case "keptBytes":
      return KEPT_BYTES_MAX;
    case "txnKeys":
      return TXN_KEYS_MAX;
    default:
      return 0;
  }
}
