/** Maps settings to the `audit` option of Engine.open. */
import type { AuditOptions, AuditRule } from "../audit/audit-options.ts";
import { AUDIT_BUFFER_BYTES_MIN, AUDIT_BUFFER_BYTES_MAX } from "../limits.ts";
import { SettingError } from "./setting.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Maps each key in the setting to the rule list that it appends to. */
const RULE_FIELDS: ReadonlyMap<string, keyof AuditRule> = new Map([
  ["user", "users"],
  ["operation", "operations"],
  ["prefix", "prefixes"],
  ["outcome", "outcomes"],
] as const);

/** Returns undefined unless audit-log is set. Throws SettingError. */
export function parseAuditOptions(settings: SettingsReader): AuditOptions | undefined {
  const to = settings.text("audit-log");
  const omit = settings.list("audit-omit")?.map(parseAuditRule);
  const maxBufferBytes = settings.number("audit-max-buffer-bytes", { min: AUDIT_BUFFER_BYTES_MIN, max: AUDIT_BUFFER_BYTES_MAX });
  const maxRejectionsPerSecond = settings.number("audit-max-rejections-per-second", { min: 1 });
  if (to !== undefined) return { to, omit, maxBufferBytes, maxRejectionsPerSecond };
  // Reject audit settings without audit-log, or an operator could assume that audit logging is on.
  if ((omit ?? maxBufferBytes ?? maxRejectionsPerSecond) !== undefined)
    throw new SettingError("audit log settings require audit-log");
  return undefined;
}

/** Parses a rule such as "user=a&user=b&prefix=/c/". "%26" escapes "&", and "%2C" escapes ",". */
function parseAuditRule(text: string): AuditRule {
  const rule: Record<string, string[]> = {};
  for (const [key, value] of new URLSearchParams(text.replaceAll("+", "%2B"))) {
    const field = RULE_FIELDS.get(key);
    if (field === undefined || value === "")
      throw new SettingError(
        `audit-omit: invalid rule ${JSON.stringify(text)}: expected only user=, operation=, prefix= and outcome=, each with a value`,
      );
    (rule[field] ??= []).push(value);
  }
  return rule;
}
