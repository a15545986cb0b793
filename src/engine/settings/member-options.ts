/** Maps settings to the options of Engine.open, except for those in peer-settings.ts. */
import { resolve } from "node:path";
import { COMMAND_BYTES_MAX, DATA_BYTES_MAX, TXN_OPS_CEILING } from "../../core/limits.ts";
import { HOUR_MS } from "../../host/time/time-units.ts";
import { HISTORY_REVISIONS_MIN_DEFAULT, WATCHERS_CEILING, AUDIT_BUFFER_BYTES_MIN, AUDIT_BUFFER_BYTES_MAX } from "../limits.ts";
import type { EngineOptions, HistoryOptions } from "../options/engine-options.ts";
import { parseDurationMs, SettingError } from "./setting.ts";
import type { SettingsReader } from "./settings-reader.ts";
import type { BackupOptions } from "../../backup/options.ts";
import type { AuditRule, AuditOptions } from "../audit/audit-options.ts";

/** An option is undefined if its setting is unset. Throws SettingError. */
export function parseMemberOptions(
  settings: SettingsReader,
): Omit<EngineOptions, "dataDir"> & { readonly dataDir: string | undefined } {
  return {
    dataDir: settings.text("data-dir"),
    name: settings.text("name"),
    bootstrapToken: settings.text("bootstrap-token") || undefined,
    discovery: settings.text("discovery"),
    abandonCluster: settings.text("abandon-cluster"),
    restoreTo: settings.text("restore-to"),
    ifQuorumLost: settings.text("if-quorum-lost") === "recover" ? "recover" : undefined,
    role: settings.text("role") as EngineOptions["role"],
    ifWiped: settings.text("if-wiped") as EngineOptions["ifWiped"],
    heartbeatMs: settings.number("heartbeat"),
    electionTimeoutMs: settings.number("election-timeout"),
    history: parseHistoryOptions(settings),
    finishUpgradeAfterMs: settings.durationOrNever("finish-upgrade-after"),
    slowRequestMs: settings.number("slow-request") || undefined,
    waitForDirMs: settings.number("wait-for-dir", { max: HOUR_MS }) || undefined,
    closeTimeoutMs: settings.number("close-timeout", { max: HOUR_MS }),
    unsafeNoFsync: settings.flag("unsafe-no-fsync") || undefined,
    recordStore: parseRecordStore(settings),
    audit: parseAuditOptions(settings),
    backup: parseBackupOptions(settings),
    limits: {
      maxDataBytes: parseQuota(settings),
      maxKeys: settings.number("limits-max-keys"),
      maxPendingCalls: settings.number("limits-max-pending-calls"),
      maxTxnOps: settings.number("limits-max-txn-ops", { max: TXN_OPS_CEILING }),
      maxRequestBytes: settings.number("limits-max-request-bytes", { max: COMMAND_BYTES_MAX }),
      maxWatches: settings.number("limits-max-watches", { max: WATCHERS_CEILING }),
    },
  };
}

/** A module must look like a file, so that a mistyped name is not imported as a package. */
function parseRecordStore(settings: SettingsReader): EngineOptions["recordStore"] {
  const text = settings.text("record-store") || undefined;
  if (text === undefined || text === "segments" || text === "sqlite") return text;
  if (text.startsWith("file:")) return { module: text };
  if (/\.[cm]?[jt]s$/.test(text)) return { module: resolve(text) };
  throw new SettingError(`record-store must be segments, sqlite or the path of a JavaScript file, not ${JSON.stringify(text)}`);
}

/** As in etcd, 0 means the default and a negative number disables the quota. */
function parseQuota(settings: SettingsReader): number | undefined {
  const quota = settings.number("limits-max-data-bytes", { min: Number.MIN_SAFE_INTEGER, max: DATA_BYTES_MAX }) ?? 0;
  return quota === 0 ? undefined : quota < 0 ? DATA_BYTES_MAX : quota;
}

function parseHistoryOptions(settings: SettingsReader): HistoryOptions | "forever" | undefined {
  const ofEtcd = parseAutoCompaction(settings);
  const fields = Object.entries({
    maxAgeMs: settings.durationOrNever("history-max-age"),
    minRevisions: settings.number("history-min-revisions"),
    maxRevisions: settings.number("history-max-revisions"),
    maxBytes: settings.number("history-max-bytes"),
  }).filter(([, value]) => value !== undefined);
  if (fields.length === 0) return ofEtcd;
  if (ofEtcd === "forever")
    throw new SettingError(
      "auto-compaction-retention 0 retains all history, so it cannot be combined with a limit on the history",
    );
  return { ...ofEtcd, ...Object.fromEntries(fields) };
}

/** As in etcd, a bare number is hours, or revisions if auto-compaction-mode says so. */
function parseAutoCompaction(settings: SettingsReader): HistoryOptions | "forever" | undefined {
  const retention = settings.text("auto-compaction-retention");
  if (retention === undefined) return undefined;
  if (/^0+[a-z]*$/.test(retention)) return "forever";
  if (settings.text("auto-compaction-mode") === "revision") {
    if (!/^\d+$/.test(retention))
      throw new SettingError(`auto-compaction-retention must be a number of revisions, not ${JSON.stringify(retention)}`);
    const revisions = Number(retention);
    if (!Number.isSafeInteger(revisions)) throw new SettingError(`auto-compaction-retention ${retention} is too large`);
    return {
      maxAgeMs: Number.POSITIVE_INFINITY,
      minRevisions: Math.min(revisions, HISTORY_REVISIONS_MIN_DEFAULT),
      maxRevisions: revisions,
    };
  }
  const maxAgeMs = /^\d+$/.test(retention)
    ? Number(retention) * HOUR_MS
    : parseDurationMs(retention, "auto-compaction-retention");
  return maxAgeMs === 0 ? "forever" : { maxAgeMs };
}

/** Maps each key in the setting to the rule list that it appends to. */
const RULE_FIELDS: ReadonlyMap<string, keyof AuditRule> = new Map([
  ["user", "users"],
  ["operation", "operations"],
  ["prefix", "prefixes"],
  ["outcome", "outcomes"],
] as const);

/** Returns undefined unless audit-to is set. */
function parseAuditOptions(settings: SettingsReader): AuditOptions | undefined {
  const to = settings.text("audit-to");
  const omit = settings.list("audit-omit")?.map(parseAuditRule);
  const maxBufferBytes = settings.number("audit-max-buffer-bytes", { min: AUDIT_BUFFER_BYTES_MIN, max: AUDIT_BUFFER_BYTES_MAX });
  const maxRejectionsPerSecond = settings.number("audit-max-rejections-per-second", { min: 1 });
  if (to !== undefined) return { to, omit, maxBufferBytes, maxRejectionsPerSecond };
  // Reject audit settings without audit-to, or an operator could assume that audit logging is on.
  if ((omit ?? maxBufferBytes ?? maxRejectionsPerSecond) !== undefined)
    throw new SettingError("audit log settings require audit-to");
  return undefined;
}

/** Parses a rule such as "user=a&user=b&prefix=/c/". "%26" escapes "&", and "%2C" escapes ",". */
function parseAuditRule(text: string): AuditRule {
  const rule: Record<string, string[]> = {};
  for (const [key, value] of new URLSearchParams(text.replaceAll("+", "%2B"))) {
    const field = RULE_FIELDS.get(key);
    if (field === undefined || value === "")
      throw new SettingError(
        `audit-omit: invalid rule ${JSON.stringify(text)}: ` +
          "expected only user=, operation=, prefix= and outcome=, each with a value",
      );
    (rule[field] ??= []).push(value);
  }
  return rule;
}

/** Returns undefined unless backup-url is set. */
function parseBackupOptions(settings: SettingsReader): BackupOptions | undefined {
  const url = settings.text("backup-url");
  const options = {
    encryptionKey: settings.secret("backup-encryption-key"),
    intervalMs: settings.number("backup-interval"),
    baseIntervalMs: settings.number("backup-base-interval"),
    retentionMs: settings.durationOrNever("backup-retention"),
    synchronousForMs: settings.number("backup-synchronous-for"),
  };
  if (url !== undefined) return { url, ...options };
  // An operator could otherwise assume that backups are on.
  if (Object.values(options).some((value) => value !== undefined)) throw new SettingError("backup settings require backup-url");
  return undefined;
}
