/** Merges `D_ENGINE_*` variables into the options of Engine.open. Loaded only if there are any. */
import { EngineError, invalidArgument } from "../../errors.ts";
import { closestMatch } from "../../host/closest-match.ts";
import { emitProcessWarning } from "../../host/process/node-process.ts";
import { OPTION_NAMES, resolveDirectory } from "../options/resolve-options.ts";
import { parseMemberOptions } from "./member-options.ts";
import { MEMBER_SETTINGS } from "./member-settings.ts";
import { parseInitialCluster, parseJoinAddresses, parsePeerSettings } from "./peer-settings.ts";
import {
  isServiceLink,
  parseBooleanFlag,
  parseSettingValue,
  SettingError,
  settingName,
  spellingsOf,
  variableName,
  type ConfigEntry,
  type Setting,
} from "./setting.ts";
import { SettingsReader } from "./settings-reader.ts";
import { isLogOption } from "../../client/logger.ts";
import { callLogger } from "../../client/settings.ts";
import { isPlainRecord } from "../../client/validation.ts";
import type { OpenOptions } from "../options/engine-options.ts";

/** The edit distance up to which an unknown variable counts as mistyped. The server's own variables are further away. */
const VARIABLE_TYPOS_MAX = 2;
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
  for (const name of SERVER_ONLY.map((setting) => variableName(setting)))
    if (variables.has(name) && parseBooleanFlag(variables.get(name)!) !== false)
      throw invalidArgument("env", `${name} applies only to \`d-engine serve\`; unset it`);
  const used = MEMBER_SETTINGS.flatMap((setting) => findVariable(setting, variables) ?? []);
  const ignored = [...variables.keys()].filter((name) => !used.includes(name) && !isServiceLink(name));
  for (const name of ignored) warnIfMistaken(name, options.log);
  if (used.length === 0) return open(options);
  const { merged, settings } = mergeVariables(options, variables);
  const fields = { used: used.join(), ignored: ignored.join() };
  callLogger(options.log, { level: "info", message: "read options from the environment", fields });
  for (const { level, text } of settings.notices)
    callLogger(options.log, { level, message: withVariableNames(text, variables), fields: {} });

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

function findVariable(setting: Setting, variables: ReadonlyMap<string, string>): string | undefined {
  return spellingsOf(setting)
    .map((name) => variableName(name))
    .findLast((name) => variables.has(name));
}

/** Other variables may be meant for the server, the CLI or the application, so only a near miss counts as a mistake. */
function describeMistake(variable: string): string | undefined {
  const input = variable.slice(variableName("").length).toLowerCase().replaceAll("_", "-");
  if (SERVER_ONLY.includes(input) || input === "insecure") return undefined;
  const overriding = MEMBER_SETTINGS.find(({ aliases }) => aliases?.includes(input));
  /**
   * @message is ignored, because ... is set too
   * A setting is given under both d-engine's name and etcd's, and d-engine's applies. Remove the other.
   */
  if (overriding !== undefined) return `${variable} is ignored, because ${variableName(overriding.name)} is set too`;
  const names = MEMBER_SETTINGS.flatMap(spellingsOf);
  const option = [...OPTION_NAMES, "handleSignals"].find((name) => settingName(name) === input);
  const longer = MEMBER_SETTINGS.find(({ name }) => name.startsWith(`${input}-`))?.name;
  /**
   * @message there is no variable
   * That option cannot be set in the environment, so the variable has no effect. Pass the option to `Engine.open`.
   */
  if (option !== undefined && longer === undefined)
    return `there is no variable ${variable}; pass the option ${option} to Engine.open`;
  const match =
    MEMBER_SETTINGS.find(({ name }) => MERGED_OPTIONS.some((group) => name === `${group}-${input}`))?.name ??
    longer ??
    closestMatch(input, names, VARIABLE_TYPOS_MAX) ??
    names.findLast((name) => input.startsWith(`${name}-`));
  return match && `unrecognized environment variable ${variable}; did you mean ${variableName(match)}?`;
}

function warnIfMistaken(variable: string, log: OpenOptions["log"]): void {
  const message = describeMistake(variable);
  if (message === undefined) return;
  // The mistake could start a separate cluster, so it is reported even without a logger.
  if (!isLogOption(log)) return emitProcessWarning(invalidArgument("env", message));
  callLogger(log, { level: "warn", message, fields: {} });
}

function mergeVariables(
  options: OpenOptions,
  variables: ReadonlyMap<string, string>,
): { readonly merged: OpenOptions; readonly settings: SettingsReader } {
  try {
    const config = new Map<string, ConfigEntry>();
    for (const setting of MEMBER_SETTINGS) {
      const source = findVariable(setting, variables);
      if (source !== undefined)
        config.set(setting.name, { value: parseSettingValue(setting, variables.get(source)!, source), source });
    }
    // A placeholder for a setting that the options provide. The option replaces it when the two are merged.
    const present = { value: "option", source: "options" };
    if (options.discovery !== undefined) config.set("discovery", present);
    // The other backup and audit variables are rejected unless backup-url and audit-to are set.
    if ((options.backup?.url ?? options.backup?.store) !== undefined) config.set("backup-url", present);
    if (options.audit?.to !== undefined) config.set("audit-to", { value: String(options.audit.to), source: "options" });
    const settings = new SettingsReader(config);
    return { merged: mergeSettings(options, settings), settings };
  } catch (error) {
    throw error instanceof SettingError ? invalidArgument("env", withVariableNames(error.message, variables)) : error;
  }
}

function mergeSettings(options: OpenOptions, settings: SettingsReader): OpenOptions {
  const member = parseMemberOptions(settings);
  checkSameDirectory(options.dataDir, member.dataDir);
  const members = parseInitialCluster(settings.text("bootstrap"));
  const isExisting = settings.text("initial-cluster-state") === "existing";
  const join = parseJoinAddresses(settings, isExisting ? members : undefined, options.name ?? member.name ?? "");
  if (isExisting && (options.join ?? join ?? options.discovery ?? member.discovery) === undefined)
    throw new SettingError(
      "initial-cluster-state is existing, but neither D_ENGINE_JOIN nor D_ENGINE_BOOTSTRAP lists another member",
    );
  const { peer: peerFields, isSecure } = parsePeerSettings(settings, members);
  const hasPeer =
    (options.peer ?? member.discovery) !== undefined || Object.values(peerFields).some((value) => value !== undefined);
  const peer = hasPeer ? { ...peerFields, insecure: settings.flag("peer-insecure") || undefined } : undefined;
  const base: OpenOptions = { ...member, peer, join, bootstrap: join === undefined ? members : undefined };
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
    throw new SettingError("https in peer-listen requires peer-tls-cert-file, peer-join-key or peer-join-key-file");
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

/** Replaces the names of settings in a message, outside quoted values, with those of their variables. */
function withVariableNames(text: string, variables: ReadonlyMap<string, string>): string {
  return text.replaceAll(/"[^"]*"|^[a-z]+(?=:| must)|[a-z]+(?:-[a-z]+)+/g, (word) => {
    const setting = MEMBER_SETTINGS.find(({ name }) => name === word);
    return setting === undefined ? word : (findVariable(setting, variables) ?? variableName(word));
  });
}
