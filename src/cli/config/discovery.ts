/**
 * DNS discovery of a new cluster's members, as in etcd. `discovery-srv` is the domain whose SRV
 * records list them, and the result takes the place of `initial-cluster`.
 *
 * All members must arrive at the same list, so each member's name is derived from its DNS host
 * name, regardless of its configured name.
 */
import { lookup, resolveSrv } from "node:dns/promises";
import { parseAddress } from "../../host/address.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { parseListenUrl } from "../../engine/settings/listen-urls.ts";
import type { Config, ConfigEntry, Notice } from "../../engine/settings/setting.ts";
import { SettingsReader } from "../../engine/settings/settings-reader.ts";

/** An SRV record's target, without the trailing dot. */
interface SrvTarget {
  readonly host: string;
  readonly port: number;
}

export interface DiscoveryResult {
  readonly config: Config;
  readonly notices: readonly Notice[];
}

/** The member that owns a data directory, and the member list that it was bootstrapped with. */
export interface ExistingMember {
  readonly phase: string;
  readonly name: string;
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
}

/**
 * Returns the settings with the members discovered through DNS. As in etcd, discovery is skipped if
 * the data directory already belongs to a member, which keeps its identity. Rejects with an
 * ExitError.
 */
export async function discoverMembers(config: Config, existing: ExistingMember | undefined): Promise<DiscoveryResult> {
  const settings = new SettingsReader(config);
  const domain = settings.text("discovery-srv");
  if (domain === undefined) return { config, notices: [] };
  if (settings.text("initial-cluster") !== undefined)
    throw usageError("initial-cluster and discovery-srv are mutually exclusive");
  const scheme = settings.list("listen-peer-urls")?.some((url) => url.startsWith("https")) === true ? "https" : "http";
  if (existing !== undefined && existing.phase !== "bootstrapping") {
    const { name, bootstrap } = existing;
    const address = bootstrap?.[name];
    const advertised = address === undefined ? {} : { "initial-advertise-peer-urls": [`${scheme}://${address}`] };
    return { config: withOverrides(config, { name, ...advertised }), notices: [] };
  }
  const suffix = settings.text("discovery-srv-name");
  const record = `_etcd-server${scheme === "https" ? "-ssl" : ""}${suffix === undefined ? "" : `-${suffix}`}._tcp.${domain}`;
  const targets = await resolveTargets(record);
  const names = deriveMemberNames(targets);
  const urls = targets.map(({ host, port }) => `${scheme}://${host}:${port}`);
  const selfIndex = await findSelfIndex(settings, targets);
  if (selfIndex === undefined) {
    const reason = `none of ${urls.join(", ")} matches initial-advertise-peer-urls`;
    throw new ExitError(EXIT.usage, `discovery-srv: this member is not listed in ${record}: ${reason}`);
  }
  const name = names[selfIndex]!;
  const configuredName = config.get("name");
  const count = names.length === 1 ? "1 member" : `${names.length} members`;
  const notices: Notice[] = [{ level: "info", text: `discovered ${count} in ${record}: ${urls.join(", ")}` }];
  if (configuredName !== undefined && configuredName.source !== "default" && configuredName.value !== name) {
    const text = `using member name ${name} from DNS instead of the configured name ${String(configuredName.value)}`;
    notices.push({ level: "warn", text });
  }
  return {
    config: withOverrides(config, {
      name,
      "initial-cluster": urls.map((url, i) => `${names[i]}=${url}`).join(","),
      "initial-advertise-peer-urls": [urls[selfIndex]!],
    }),
    notices,
  };
}

function withOverrides(config: Config, values: Readonly<Record<string, ConfigEntry["value"]>>): Config {
  return new Map([
    ...config,
    ...Object.entries(values).map(([name, value]) => [name, { value, source: "discovery-srv" }] as const),
  ]);
}

/** Returns the targets sorted, so that all members agree whatever order the name server uses. */
async function resolveTargets(record: string): Promise<readonly SrvTarget[]> {
  try {
    const records = await resolveSrv(record);
    const targets = records.map(({ name, port }) => ({ host: name.toLowerCase().replace(/\.$/, ""), port }));
    const invalid = targets.find(({ host, port }) => parseAddress(`${host}:${port}`) === undefined);
    if (invalid !== undefined) throw new Error(`invalid host ${JSON.stringify(invalid.host)}`);
    const unique = [...new Map(targets.map((target) => [`${target.host}:${target.port}`, target])).values()];
    return unique.toSorted((a, b) => (a.host < b.host ? -1 : a.host > b.host ? 1 : a.port - b.port));
  } catch (cause) {
    const reason = (cause as NodeJS.ErrnoException).code ?? (cause as Error).message;
    throw new ExitError(EXIT.unavailable, `discovery-srv: failed to resolve SRV records of ${record}: ${reason}`, { cause });
  }
}

/**
 * Names each target by its first label (infra0 for infra0.example.com) if those are unique, and
 * otherwise by its host, or host and port.
 */
function deriveMemberNames(targets: readonly SrvTarget[]): readonly string[] {
  const strategies: readonly ((target: SrvTarget) => string)[] = [({ host }) => host.split(".")[0]!, ({ host }) => host];
  for (const strategy of strategies) {
    const names = targets.map(strategy);
    if (new Set(names).size === names.length) return names;
  }
  return targets.map(({ host, port }) => `${host}:${port}`);
}

/**
 * Returns this member's index among the targets, matched by host name and port or else by resolved
 * address.
 */
async function findSelfIndex(settings: SettingsReader, targets: readonly SrvTarget[]): Promise<number | undefined> {
  const [setting, urls] = ["initial-advertise-peer-urls", "listen-peer-urls"]
    .map((name) => [name, settings.list(name) ?? []] as const)
    .find(([, values]) => values.length > 0) ?? ["listen-peer-urls", []];
  const ownAddresses = urls
    .map((url) => parseAddress(parseListenUrl(url, setting).address))
    .filter((address) => address !== undefined);
  const indexByName = targets.findIndex(({ host, port }) =>
    ownAddresses.some((address) => address.host === host && address.port === port),
  );
  if (indexByName >= 0) return indexByName;
  const addresses = new Set((await Promise.all(ownAddresses.map(({ host, port }) => resolveAddresses({ host, port })))).flat());
  const targetAddresses = await Promise.all(targets.map(resolveAddresses));
  const index = targetAddresses.findIndex((values) => values.some((address) => addresses.has(address)));
  return index < 0 ? undefined : index;
}

/** Returns an empty list if the name does not resolve yet. */
async function resolveAddresses({ host, port }: SrvTarget): Promise<readonly string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => `${address} ${port}`);
}
