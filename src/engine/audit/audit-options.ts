/** Types, validation and defaults for the `audit` option of Engine.open. */
import { resolve } from "node:path";
import { invalidArgument } from "../../errors.ts";
import { STANDARD_OUTPUT } from "../../host/files/node-line-output.ts";
import { checkChoice, checkNumber, checkOptions, describeValue } from "../../client/validation.ts";
import {
  AUDIT_BUFFER_BYTES_DEFAULT,
  AUDIT_BUFFER_BYTES_MIN,
  AUDIT_BUFFER_BYTES_MAX,
  AUDIT_REJECTIONS_PER_SECOND_DEFAULT,
} from "../limits.ts";

/** Maximum number of omit rules, each of which is tested against every event. */
const AUDIT_OMIT_RULES_MAX = 100;

/**
 * The outcome of a call:
 *
 *   - "ok": the change was applied.
 *   - "denied": the caller lacked permission.
 *   - "unauthenticated": the call had no valid user, or authentication failed.
 *   - "failed": the change was rejected for another reason.
 *   - "unknown": the change may have been applied.
 */
export type AuditOutcome = "ok" | "denied" | "unauthenticated" | "failed" | "unknown";

/** Selects lines to omit. A line must match every list that the rule specifies. */
export interface AuditRule {
  readonly users?: readonly string[] | undefined;
  /** Operation names as they appear in the log, such as "Put" and "LeaseGrant". */
  readonly operations?: readonly string[] | undefined;
  /** Matches a line that has keys, if each of its keys and ranges is within one of the prefixes. */
  readonly prefixes?: readonly string[] | undefined;
  readonly outcomes?: readonly AuditOutcome[] | undefined;
}

/**
 * The `audit` option. See docs/security.md for the line format.
 *
 * Lines are not synced to disk, and a write that was retried can appear twice. Denied calls may use half of the
 * buffer. The `keys` of a transaction are those of the branch that ran.
 */
export interface AuditOptions {
  /** Path of the file to append to, or "stdout". */
  readonly to: string;
  /** Lines matching any of these rules are omitted. At most 100 rules. */
  readonly omit?: readonly AuditRule[] | undefined;
  /**
   * Maximum bytes of lines waiting to be written. Excess lines are dropped and counted. From 64 KiB
   * to 256 MiB; defaults to 4 MiB.
   */
  readonly maxBufferBytes?: number | undefined;
  /**
   * Maximum denied and unauthenticated calls logged per second, per thread. The rest are only
   * counted, so that an unauthenticated client cannot quickly fill the disk. Defaults to 1,000.
   */
  readonly maxRejectionsPerSecond?: number | undefined;
}

/** The option with defaults applied, as plain data. */
export type AuditSettings = { readonly [Name in keyof AuditOptions]-?: NonNullable<AuditOptions[Name]> };

const OPTION_NAMES: ReadonlySet<string> = new Set(["to", "omit", "maxBufferBytes", "maxRejectionsPerSecond"]);
const RULE_OPTION_NAMES: ReadonlySet<string> = new Set(["users", "operations", "prefixes", "outcomes"]);
const OUTCOMES: readonly AuditOutcome[] = ["ok", "denied", "unauthenticated", "failed", "unknown"];

/** Throws INVALID_ARGUMENT. */
export function resolveAudit(options: AuditOptions | undefined): AuditSettings | undefined {
  if (options === undefined) return undefined;
  checkOptions(options, OPTION_NAMES, "audit");
  const {
    to,
    omit = [],
    maxBufferBytes = AUDIT_BUFFER_BYTES_DEFAULT,
    maxRejectionsPerSecond = AUDIT_REJECTIONS_PER_SECOND_DEFAULT,
  } = options;
  if (typeof to !== "string" || to === "")
    throw invalidArgument("audit.to", `must be a path or "${STANDARD_OUTPUT}", not ${describeValue(to)}`);
  if (!Array.isArray(omit) || omit.length > AUDIT_OMIT_RULES_MAX)
    throw invalidArgument("audit.omit", `must be an array of at most ${AUDIT_OMIT_RULES_MAX} rules`);
  checkNumber(maxBufferBytes, "audit.maxBufferBytes", { min: AUDIT_BUFFER_BYTES_MIN, max: AUDIT_BUFFER_BYTES_MAX });
  checkNumber(maxRejectionsPerSecond, "audit.maxRejectionsPerSecond", { min: 1 });
  return { to: to === STANDARD_OUTPUT ? to : resolve(to), omit: omit.map(validateRule), maxBufferBytes, maxRejectionsPerSecond };
}

function validateRule(rule: AuditRule): AuditRule {
  checkOptions(rule ?? null, RULE_OPTION_NAMES, "audit.omit");
  const lists = Object.entries(rule).filter(([, list]) => list !== undefined);
  if (lists.length === 0) throw invalidArgument("audit.omit", "an empty rule would omit every line");
  for (const [name, list] of lists) {
    if (!Array.isArray(list) || list.length === 0 || !list.every((item) => typeof item === "string"))
      throw invalidArgument("audit.omit", `${name} must be a non-empty array of strings, not ${describeValue(list)}`);
  }
  for (const outcome of rule.outcomes ?? []) checkChoice(outcome, "audit.omit", OUTCOMES);
  return Object.fromEntries(lists.map(([name, list]) => [name, [...(list as string[])]]));
}
