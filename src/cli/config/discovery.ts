/**
 * DNS discovery of a new cluster's members, as in etcd. `discovery-srv` is the domain whose SRV
 * records list them, and the result takes the place of `bootstrap`.
 *
 * All members must arrive at the same list, so each member's name is derived from its DNS host
 * name, regardless of its configured name.
 */
import { lookup, resolveSrv } from "node:dns/promises";
import { parseAddress, type Address } from "../../host/network/address.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { readPeerUrls } from "../../options/peer-settings.ts";
import type { Config, Notice } from "../../options/setting.ts";
import { SettingsReader } from "../../options/settings-reader.ts";
import { withSettings, DEFAULT_SOURCE, type NoticedConfig } from "./load-config.ts";
import { formatCountOf } from "../output.ts";
import type { readMemberIdentity } from "../../member/member-identity.ts";

/**
 * Returns the settings with the members discovered through DNS. As in etcd, discovery is skipped if
 * the data directory already belongs to a member, which keeps its identity. Rejects with an
 * ExitError.
 */
export async function discoverMembers(config: Config, existing: ReturnType<typeof readMemberIdentity>): Promise<NoticedConfig> {
  const settings = new SettingsReader(config);
  const domain = settings.text("discovery-srv");
  if (domain === undefined) return { config, notices: [] };
  settings.checkMutuallyExclusive("bootstrap", "discovery-srv");
  const scheme = readPeerUrls(settings, "peer-listen").some((url) => url.scheme === "https") ? "https" : "http";
  if (existing !== undefined && existing.phase !== "bootstrapping") {
    const { name, bootstrap } = existing;
    const address = bootstrap?.[name];
    const advertised = address === undefined ? {} : { "peer-advertise": [`${scheme}://${address}`] };
    return { config: withSettings(config, "discovery-srv", { name, ...advertised }), notices: [] };
  }
  const suffix = settings.text("discovery-srv-name");
  const record = `_etcd-server${scheme === "https" ? "-ssl" : ""}${suffix === undefined ? "" : `-${suffix}`}._tcp.${domain}`;
  const targets = await resolveTargets(record);
  const names = deriveMemberNames(targets);
  const urls = targets.map(({ host, port }) => `${scheme}://${host}:${port}`);
  const selfIndex = await findSelfIndex(settings, targets);
  if (selfIndex === undefined) {
    const reason = `none of ${urls.join(", ")} matches ${settings.nameOf("peer-advertise")}`;
    throw usageError(`discovery-srv: this member is not listed in ${record}: ${reason}`);
  }
  const name = names[selfIndex]!;
  const configuredName = config.get("name");
  const notices: Notice[] = [
    { level: "info", text: `discovered ${formatCountOf(names.length, "member")} in ${record}: ${urls.join(", ")}` },
  ];
  if (configuredName !== undefined && configuredName.source !== DEFAULT_SOURCE && configuredName.value !== name) {
    const text = `using member name ${name} from DNS instead of the configured name ${String(configuredName.value)}`;
    notices.push({ level: "warn", text });
  }
  return {
    config: withSettings(config, "discovery-srv", {
      name,
      bootstrap: urls.map((url, i) => `${names[i]}=${url}`).join(","),
      "peer-advertise": [urls[selfIndex]!],
    }),
    notices,
  };
}

/** Returns the targets sorted, so that all members agree whatever order the name server uses. */
async function resolveTargets(record: string): Promise<readonly Address[]> {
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
function deriveMemberNames(targets: readonly Address[]): readonly string[] {
  const strategies: readonly ((target: Address) => string)[] = [({ host }) => host.split(".")[0]!, ({ host }) => host];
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
async function findSelfIndex(settings: SettingsReader, targets: readonly Address[]): Promise<number | undefined> {
  const setting = settings.list("peer-advertise")?.length ? "peer-advertise" : "peer-listen";
  const ownAddresses = readPeerUrls(settings, setting).flatMap((url) => parseAddress(url.address) ?? []);
  const indexByName = targets.findIndex(({ host, port }) =>
    ownAddresses.some((address) => address.host === host && address.port === port),
  );
  if (indexByName >= 0) return indexByName;
  const addresses = new Set((await Promise.all(ownAddresses.map(resolveAddresses))).flat());
  const targetAddresses = await Promise.all(targets.map(resolveAddresses));
  const index = targetAddresses.findIndex((values) => values.some((address) => addresses.has(address)));
  return index < 0 ? undefined : index;
}

/** Returns an empty list if the name does not resolve yet. */
async function resolveAddresses({ host, port }: Address): Promise<readonly string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => `${address} ${port}`);
}
