/**
 * Reads and validates all server settings. Shared by `config check` and `serve`, so that both
 * report the same errors.
 *
 * Nothing is opened and no port is bound. The only network access is DNS, if discovery-srv is set.
 * Port availability is not checked, because it can change at any moment.
 */
import { existsSync, lstatSync, readdirSync } from "node:fs";
import path from "node:path";
import { readMemberIdentity, hasJoined, isRemoved } from "../../member/member-identity.ts";
import { resolveOptions } from "../../engine/options/resolve-options.ts";
import { SettingError, type Config, type Notice } from "../../engine/settings/setting.ts";
import { resolveServeOptions } from "../../server/serve-options.ts";
import { SELF_SIGNED_DIRECTORY } from "../certificates/self-signed-certificate.ts";
import type { CommandLine, ProcessIo } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { toStartupError } from "../start-error.ts";
import { discoverMembers } from "./discovery.ts";
import { DEFAULT_SOURCE, loadConfig, withGivenNames, withSettings, type NoticedConfig } from "./load-config.ts";
import { buildNodeConfig, type NodeConfig, withOwnCertificates } from "./node-config.ts";
import type { MemberAddressList } from "../../engine/settings/peer-settings.ts";
import { GITIGNORE_FILE } from "../../member/gitignore.ts";

interface ValidatedConfig extends NoticedConfig {
  readonly settings: NodeConfig;
  /** Whether the data directory was produced by `etcdutl snapshot restore` and has yet to be imported. */
  readonly importsEtcd: boolean;
}

/**
 * Rejects with the ExitError that `serve` would exit with. If `isServing`, auto-tls certificates
 * are generated and stored.
 */
export async function readConfig(line: CommandLine, { environment }: ProcessIo, isServing: boolean): Promise<ValidatedConfig> {
  const loaded = withEtcdDefaultDir(loadConfig(line, environment));
  try {
    const validated = await validateConfig(loaded, isServing);
    const notices = validated.notices.map(({ level, text }) => ({ level, text: withGivenNames(text, loaded.config) }));
    return { ...validated, notices: [...loaded.notices, ...notices] };
  } catch (error) {
    if (error instanceof ExitError || error instanceof SettingError) error.message = withGivenNames(error.message, loaded.config);
    throw error;
  }
}

async function validateConfig(loaded: NoticedConfig, isServing: boolean): Promise<ValidatedConfig> {
  const dataDir = String(loaded.config.get("data-dir")?.value);
  const existing = readMemberIdentity(dataDir);
  const importsEtcd = dataDir !== "memory:" && isEtcdDataDir(dataDir);
  const config = importsEtcd
    ? await withRestoredMembers(loaded.config, path.resolve(dataDir))
    : withStoredName(loaded.config, existing?.name);
  const discovered = await discoverMembers(config, existing);
  // The peers' addresses are still needed by a node that has no cluster yet, and by a removed one
  // that may rejoin.
  const mayRejoin = isRemoved(existing) && config.get("if-wiped")?.value === "replace";
  const hasCluster = existing !== undefined && existing.phase !== "joining" && existing.phase !== "bootstrapping";
  const requested = buildNodeConfig(discovered.config, hasCluster && !mayRejoin);
  const { directory, isExistingCluster, engine } = requested;
  if (directory !== undefined && isExistingCluster && (engine.join ?? engine.discovery) === undefined && !hasData(directory))
    throw new ExitError(
      EXIT.rejected,
      "initial-cluster-state is existing, " +
        `but ${directory} is empty and neither join nor bootstrap lists another member to join`,
    );
  const settings = await withOwnCertificates(requested, isServing);
  try {
    resolveOptions(settings.engine);
    resolveServeOptions(settings.serve);
  } catch (error) {
    throw toStartupError(error);
  }
  const mismatch = !hasCluster || hasJoined(existing) ? [] : checkInitialCluster(existing.bootstrap, settings);
  return { config, settings, importsEtcd, notices: [...discovered.notices, ...settings.notices, ...mismatch] };
}

/**
 * Without data-dir, etcd keeps its data in NAME.etcd. If that directory exists, it is treated as if data-dir named it, so that
 * the server does not start empty beside it. A member in our own default directory takes precedence.
 */
function withEtcdDefaultDir({ config, notices }: NoticedConfig): NoticedConfig {
  const { value, source } = config.get("data-dir")!;
  const etcdDir = `${String(config.get("name")?.value ?? "default")}.etcd`;
  if (source !== DEFAULT_SOURCE || !hasData(etcdDir)) return { config, notices };
  if (readMemberIdentity(String(value)) !== undefined) {
    /**
     * @message set data-dir to the one that has your data
     * Both d-engine's and etcd's default directories exist, and etcd's is not used. Choose one with `--data-dir`.
     */
    const text = `using ./${String(value)} and ignoring etcd's ./${etcdDir}; set data-dir to the one that has your data`;
    return { config, notices: [...notices, { level: "warn", text }] };
  }
  return {
    config: withSettings(config, DEFAULT_SOURCE, { "data-dir": etcdDir }),
    notices: [...notices, { level: "info", text: `data-dir is not set; using ./${etcdDir}, as etcd would` }],
  };
}

/** An existing member keeps its name unless one is set explicitly. */
function withStoredName(config: Config, name: string | undefined): Config {
  if (name === undefined || config.get("name")?.source !== DEFAULT_SOURCE) return config;
  return withSettings(config, "data-dir", { name });
}

/**
 * Takes the membership from a directory that etcdutl restored. As in etcd, it overrides the bootstrap
 * settings. Throws if etcd has run there, because its database may then lack entries that are only in its WAL.
 */
async function withRestoredMembers(config: Config, dataDir: string): Promise<Config> {
  const { readRestoredMembers } = await import("../../recovery/etcd-import.ts");
  const members = readRestoredMembers(dataDir);
  if (members === undefined)
    throw new ExitError(
      EXIT.rejected,
      `${dataDir} contains the data of an etcd that has run, which d-engine cannot import: use a separate data directory. ` +
        "While etcd is running, run `etcdctl snapshot save snapshot.db`, " +
        "then `d-engine snapshot restore snapshot.db --data-dir NEW_DIRECTORY`, and start with --data-dir NEW_DIRECTORY",
    );
  const restored = new Map(config);
  for (const setting of ["bootstrap", "initial-cluster-state", "join", "discovery-srv"]) restored.delete(setting);
  if (members.length === 1) return restored;
  const { name } = members.find(({ isSelf }) => isSelf)!;
  const value = members.flatMap((member) => member.peerUrls.map((url) => `${member.name}=${url}`)).join(",");
  const result = withStoredName(restored.set("bootstrap", { value, source: "data-dir" }), name);
  if (result.get("name")?.value !== name)
    throw new ExitError(EXIT.rejected, `${dataDir} was restored for member ${name}: start with --name ${name}`);
  return result;
}

function hasData(directory: string): boolean {
  try {
    return readdirSync(directory).some((name) => name !== SELF_SIGNED_DIRECTORY && name !== GITIGNORE_FILE);
  } catch (error) {
    // An unreadable directory is not an empty one, nor is a link to a volume that is not mounted. Opening it reports why.
    return (error as NodeJS.ErrnoException).code !== "ENOENT" || lstatSync(directory, { throwIfNoEntry: false }) !== undefined;
  }
}

/**
 * Returns whether a directory holds etcd data. If this server started there with an empty store,
 * the operator could think that the data was lost.
 */
function isEtcdDataDir(directory: string): boolean {
  const has = (...names: readonly string[]): boolean => existsSync(path.join(directory, ...names));
  return !has("identity") && (has("member", "wal") || has("member", "snap"));
}

/** Warns if bootstrap differs from the list that this member was bootstrapped with. As in etcd, the stored list wins. */
function checkInitialCluster(stored: MemberAddressList | undefined, { engine, members }: NodeConfig): readonly Notice[] {
  if (members === undefined) return [];
  const storedMembers = stored ?? { [engine.name ?? ""]: "" };
  const names = Object.keys(members);
  // A member that was bootstrapped alone had no peer address.
  const isSame =
    names.length === Object.keys(storedMembers).length &&
    names.every((name) => (stored === undefined ? name in storedMembers : members[name] === storedMembers[name]));
  if (isSame) return [];
  const bootstrappedWith = stored === undefined ? "this member alone" : formatMembers(stored);
  const text =
    `bootstrap ${formatMembers(members)} is ignored: ` +
    `it applies only to new data directories, and this member was bootstrapped with ${bootstrappedWith}`;
  return [{ level: "warn", text }];
}

function formatMembers(members: MemberAddressList): string {
  return Object.entries(members)
    .map(([name, address]) => `${name}=${address}`)
    .join(",");
}
