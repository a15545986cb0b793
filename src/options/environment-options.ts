/** Merges `D_ENGINE_*` variables into the options of Engine.open. Loaded only if there are any. */
import { callLogger } from "../client/settings.ts";
import { isPlainRecord } from "../client/validation.ts";
import { logOrWarn } from "../client/urgent-log.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import { resolveDirectory } from "./data-dir.ts";
import type { OpenOptions } from "./engine-options.ts";
import { parseMemberOptions } from "./member-options.ts";
import { MEMBER_SETTINGS } from "./member-settings.ts";
import { parseJoinAddresses, parsePeerSettings, readBootstrap } from "./peer-settings.ts";
import { SettingError, spellingsOf, variableName, type ConfigEntry } from "./setting.ts";
import { parseBooleanFlag, parseSettingValue } from "./setting-values.ts";
import { SettingsReader } from "./settings-reader.ts";
import { checkVariableNames } from "./variable-names.ts";

/** Settings that only `serve` implements. Ignoring one could start a separate cluster, or an unencrypted one. */
const SERVER_ONLY: readonly string[] = ["config-file", "discovery-srv", "force-new-cluster", "peer-auto-tls"];

/** Options that are merged field by field. Any other option replaces its variables as a whole. */
const MERGED_OPTIONS = ["peer", "limits", "history", "backup", "audit"] as const;

/** Calls `open` with the merged options. Rejects with INVALID_ARGUMENT, or like `open`. */
export async function openWithVariables<T>(
  options: OpenOptions,
  variables: ReadonlyMap<string, string>,
  open: (options: OpenOptions) => Promise<T>,
): Promise<T> {
  const { merged, used } = mergeVariables(options, variables);
  if (used.length === 0) return open(options);
  const fields = { used: used.join(), ignored: [...variables.keys()].filter((name) => !used.includes(name)).join() };
  callLogger(options.log, { level: "info", message: "read options from the environment", fields });
  try {
    return await open(merged);
  } catch (error) {
    if (!EngineError.is(error, "INVALID_ARGUMENT")) throw error;
    // Name the variables, because the invalid option may come from one of them and not from the application's code.
    const note = ` (the environment sets ${used.join(", ")})`;
    // The message may have advice that the reason lacks.
    const details = { ...error.details, reason: error.details.reason + note };
    throw new EngineError("INVALID_ARGUMENT", error.message + note, details, { cause: error.cause });
  }
}

/** Throws INVALID_ARGUMENT. */
function mergeVariables(
  options: OpenOptions,
  variables: ReadonlyMap<string, string>,
): { readonly merged: OpenOptions; readonly used: readonly string[] } {
  try {
    checkVariableNames(variables.keys());
    for (const name of SERVER_ONLY.map((setting) => variableName(setting)))
      if (variables.has(name) && parseBooleanFlag(variables.get(name)!.trim()) !== false)
        throw new SettingError(`${name} applies only to \`d-engine serve\`; unset it`);
    const config = new Map<string, ConfigEntry>();
    const settings = new SettingsReader(config, (name) => variableName(name));
    for (const setting of MEMBER_SETTINGS)
      for (const name of spellingsOf(setting).filter((each) => variables.has(variableName(each)))) {
        const source = variableName(name);
        /**
         * @message is ignored, because ... is set too
         * A setting is given under both d-engine's name and etcd's, and d-engine's applies. Remove the other.
         */
        if (config.has(setting.name)) settings.warn(`${settings.nameOf(setting.name)} is ignored, because ${source} is set too`);
        const value = parseSettingValue(setting, variables.get(source)!, source);
        config.set(setting.name, name === setting.name ? { value, source } : { value, source, alias: name });
      }
    const merged = mergeSettings(options, settings);
    for (const { level, text } of settings.notices) logOrWarn(options.log, { level, message: text, fields: {} }, text);
    return { merged, used: Array.from(config.values(), ({ source }) => source) };
  } catch (error) {
    throw error instanceof SettingError ? invalidArgument("env", error.message) : error;
  }
}

function mergeSettings(options: OpenOptions, settings: SettingsReader): OpenOptions {
  const member = parseMemberOptions(settings, options);
  checkSameDirectory(options.dataDir, member.dataDir);
  const isExisting = settings.text("initial-cluster-state") === "existing";
  const bootstrap = readBootstrap(settings, isExisting);
  const members = bootstrap === true ? undefined : bootstrap;
  const join = parseJoinAddresses(settings, isExisting ? members : undefined, options.name ?? member.name ?? "");
  const hasDiscovery = (options.discovery ?? member.discovery) !== undefined;
  if (isExisting && (options.join ?? join) === undefined && !hasDiscovery)
    throw new SettingError(
      "D_ENGINE_INITIAL_CLUSTER_STATE is existing, but neither D_ENGINE_JOIN nor D_ENGINE_BOOTSTRAP lists another member",
    );
  const isAlone =
    !hasDiscovery && (options.join ?? options.bootstrap ?? join) === undefined && Object.keys(members ?? {}).length <= 1;
  const { peer, isSecure } = parsePeerSettings(settings, isAlone);
  const hasPeer = member.discovery !== undefined || Object.values(peer).some((value) => value !== undefined);
  const base: OpenOptions = { ...member, peer: hasPeer ? peer : undefined, join, bootstrap: isExisting ? undefined : bootstrap };
  const merged = overlay(base, options);
  for (const name of MERGED_OPTIONS) {
    const fromVariables = base[name];
    const fromCode = options[name];
    // A value of the wrong type stays as it is, for `open` to reject.
    if (typeof fromVariables === "object" && isPlainRecord(fromCode))
      Object.assign(merged, { [name]: overlay(fromVariables, fromCode) });
  }
  // A store in the code replaces the variable's URL, as a URL in the code does.
  if (options.backup?.store !== undefined) Object.assign(merged, { backup: { ...merged.backup, url: options.backup.url } });
  if (isSecure && (merged.peer?.tls ?? merged.peer?.joinKey) === undefined)
    throw new SettingError(
      `https in ${settings.nameOf("peer-listen")} requires D_ENGINE_PEER_TLS_CERT_FILE, ` +
        "D_ENGINE_PEER_JOIN_KEY or D_ENGINE_PEER_JOIN_KEY_FILE",
    );
  return merged;
}

/**
 * The variables describe the member in D_ENGINE_DATA_DIR. With another directory, applying them would
 * clone that member, and ignoring them would silently start a separate cluster.
 */
function checkSameDirectory(fromCode: string | URL | undefined, fromVariable: string | undefined): void {
  if (fromCode === undefined || fromVariable === undefined || resolveDirectory(fromCode) === resolveDirectory(fromVariable))
    return;
  throw invalidArgument(
    "dataDir",
    `is ${String(fromCode)}, but D_ENGINE_DATA_DIR is ${fromVariable}; ` +
      "keep the one that has your data. Only for a second, separate store, pass env: false",
  );
}

/** Returns a copy of `base` with the defined fields of `overrides`. */
function overlay<T extends object>(base: T, overrides: T): T {
  return { ...base, ...Object.fromEntries(Object.entries(overrides).filter(([, value]) => value !== undefined)) };
}
