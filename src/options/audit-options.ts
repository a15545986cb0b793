/** The types of the `audit` option of Engine.open, and its rules. */
// oxlint-disable-next-line no-restricted-imports -- only a type
import type { MessagePort } from "node:worker_threads";
import { checkChoice, checkOptions, describeValue } from "../client/validation.ts";
import { invalidArgument } from "../errors.ts";
import { SettingError } from "./setting.ts";
import { quoteValue } from "./setting-values.ts";
import type { SettingsReader } from "./settings-reader.ts";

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

/** Connects another thread to the writer. The port must be transferred. */
export interface AuditLink {
  readonly counts: BigInt64Array;
  readonly port: MessagePort;
}

/** Per-thread settings. Only attached threads have a `link`. */
export type ThreadAuditSettings = AuditSettings & { readonly link?: AuditLink };

/** Maps each key in the setting to the rule list that it appends to. */
const RULE_FIELDS: ReadonlyMap<string, keyof AuditRule> = new Map([
  ["user", "users"],
  ["operation", "operations"],
  ["prefix", "prefixes"],
  ["outcome", "outcomes"],
] as const);
const OUTCOMES: readonly AuditOutcome[] = ["ok", "denied", "unauthenticated", "failed", "unknown"];

/** Throws INVALID_ARGUMENT. */
export function checkAuditRules(rules: readonly AuditRule[]): void {
  if (!Array.isArray(rules) || rules.length > AUDIT_OMIT_RULES_MAX)
    throw invalidArgument("audit.omit", `must be an array of at most ${AUDIT_OMIT_RULES_MAX} rules`);
  for (const rule of rules) checkRule(rule as AuditRule);
}

function checkRule(rule: AuditRule): void {
  checkOptions(rule ?? null, new Set(RULE_FIELDS.values()), "audit.omit");
  const lists = Object.entries(rule).filter(([, list]) => list !== undefined);
  if (lists.length === 0) throw invalidArgument("audit.omit", "an empty rule would omit every line");
  for (const [name, list] of lists) {
    if (!Array.isArray(list) || list.length === 0 || !list.every((item) => typeof item === "string"))
      throw invalidArgument("audit.omit", `${name} must be a non-empty array of strings, not ${describeValue(list)}`);
  }
  for (const outcome of rule.outcomes ?? []) checkChoice(outcome, "audit.omit", OUTCOMES);
}

/** Throws SettingError. */
export function readAuditRules(settings: SettingsReader, name: string): readonly AuditRule[] | undefined {
  return settings.list(name)?.map((text) => parseAuditRule(text, settings.nameOf(name)));
}

/** Parses a rule such as "user=a&user=b&prefix=/c/". "%26" escapes "&", and "%2C" escapes ",". */
function parseAuditRule(text: string, setting: string): AuditRule {
  const rule: Record<string, string[]> = {};
  for (const [key, value] of new URLSearchParams(text.replaceAll("+", "%2B"))) {
    const field = RULE_FIELDS.get(key);
    if (field === undefined || value === "")
      throw new SettingError(
        `${setting}: invalid rule ${quoteValue(text)}: ` +
          "expected only user=, operation=, prefix= and outcome=, each with a value",
      );
    (rule[field] ??= []).push(value);
  }
  return rule;
}
