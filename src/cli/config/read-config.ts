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
import { resolveOptions } from "../../options/resolve-options.ts";
import { checkDefaultLocation, checkNewCluster, hasStore } from "../../options/new-store.ts";
import { type Config, type Notice } from "../../options/setting.ts";
import { resolveServeOptions } from "../../server/serve-options.ts";
import { SELF_SIGNED_DIRECTORY } from "../certificates/self-signed-certificate.ts";
import type { CommandLine, ProcessIo } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { toStartupError } from "../start-error.ts";
import { discoverMembers } from "./discovery.ts";
import { DEFAULT_SOURCE, loadConfig, withSettings, type NoticedConfig } from "./load-config.ts";
import { buildNodeConfig, type NodeConfig, withOwnCertificates } from "./node-config.ts";
import type { MemberAddressList } from "../../options/peer-settings.ts";
import { GITIGNORE_FILE } from "../../member/gitignore.ts";
import { optionNamesOf } from "./given-names.ts";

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
  const validated = await validateConfig(loaded, isServing, environment["NODE_ENV"]);
  return { ...validated, notices: [...loaded.notices, ...validated.notices] };
}

async function validateConfig(loaded: NoticedConfig, isServing: boolean, nodeEnv: string | undefined): Promise<ValidatedConfig> {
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
      `initial-cluster-state is existing, but ${directory} is empty ` +
        `and neither join nor ${config.get("bootstrap")?.alias ?? "bootstrap"} lists another member to join`,
    );
  const { settings: checked, notices } = checkInitialCluster(hasCluster ? existing : undefined, requested, config);
  const blame = (check: () => unknown): void => {
    try {
      check();
    } catch (cause) {
      throw toStartupError(cause, optionNamesOf(config));
    }
  };
  const isNew = !importsEtcd && !requested.forcesNewCluster && !hasStore(directory);
  if (isNew && config.get("data-dir")?.source === DEFAULT_SOURCE) blame(() => checkDefaultLocation(engine, nodeEnv));
  const settings = await withOwnCertificates(checked, isServing);
  blame(() => resolveOptions(settings.engine));
  blame(() => resolveServeOptions(settings.serve));
  if (isNew) blame(() => checkNewCluster(settings.engine));
  return { config, settings, importsEtcd, notices: [...discovered.notices, ...settings.notices, ...notices] };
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

/**
 * Handles a list that differs from the one that this member was bootstrapped with. Under etcd's name, the stored list wins, as in
 * etcd. Under ours, the node compares the list with its members, as for Engine.open, and rejects that of another cluster.
 */
function checkInitialCluster(
  existing: ReturnType<typeof readMemberIdentity>,
  settings: NodeConfig,
  config: Config,
): { readonly settings: NodeConfig; readonly notices: readonly Notice[] } {
  const { engine, members } = settings;
  if (members === undefined || existing === undefined || hasJoined(existing)) return { settings, notices: [] };
  const { bootstrap: stored } = existing;
  const storedMembers = stored ?? { [engine.name ?? ""]: "" };
  const names = Object.keys(members);
  // A member that was bootstrapped alone had no peer address.
  const isSame =
    names.length === Object.keys(storedMembers).length &&
    names.every((name) => (stored === undefined ? name in storedMembers : members[name] === storedMembers[name]));
  if (isSame) return { settings, notices: [] };
  const { alias } = config.get("bootstrap") ?? {};
  if (alias === undefined && engine.join === undefined)
    return { settings: { ...settings, engine: { ...engine, bootstrap: members } }, notices: [] };
  const bootstrappedWith = stored === undefined ? "this member alone" : formatMembers(stored);
  const text =
    `${alias ?? "bootstrap"} ${formatMembers(members)} is ignored: ` +
    `it applies only to new data directories, and this member was bootstrapped with ${bootstrappedWith}`;
  return { settings, notices: [{ level: "warn", text }] };
}

function formatMembers(members: MemberAddressList): string {
  return Object.entries(members)
    .map(([name, address]) => `${name}=${address}`)
    .join(",");
}
