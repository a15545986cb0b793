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
import { parseListenUrl } from "./listen-urls.ts";
import type { Config, Given, Remark } from "./load-config.ts";
import { SettingsReader } from "./settings-reader.ts";

/** An SRV record's target, without the trailing dot. */
interface Target {
  readonly host: string;
  readonly port: number;
}

export interface Discovered {
  readonly config: Config;
  readonly remarks: readonly Remark[];
}

/** The member that owns a data directory, and the member list that it was bootstrapped with. */
export interface Founded {
  readonly phase: string;
  readonly name: string;
  readonly bootstrap: Readonly<Record<string, string>> | undefined;
}

/**
 * Returns the settings with the members discovered through DNS. As in etcd, discovery is skipped if
 * the data directory already belongs to a member, which keeps its identity. Rejects with an
 * ExitError.
 */
export async function withDiscovered(config: Config, founded: Founded | undefined): Promise<Discovered> {
  const settings = new SettingsReader(config);
  const domain = settings.text("discovery-srv");
  if (domain === undefined) return { config, remarks: [] };
  if (settings.text("initial-cluster") !== undefined)
    throw usageError("initial-cluster and discovery-srv are mutually exclusive");
  const scheme = settings.list("listen-peer-urls")?.some((url) => url.startsWith("https")) === true ? "https" : "http";
  if (founded !== undefined && founded.phase !== "founding") {
    const { name, bootstrap } = founded;
    const address = bootstrap?.[name];
    const advertised = address === undefined ? {} : { "initial-advertise-peer-urls": [`${scheme}://${address}`] };
    return { config: changed(config, { name, ...advertised }), remarks: [] };
  }
  const suffix = settings.text("discovery-srv-name");
  const record = `_etcd-server${scheme === "https" ? "-ssl" : ""}${suffix === undefined ? "" : `-${suffix}`}._tcp.${domain}`;
  const targets = await targetsOf(record);
  const names = namesOf(targets);
  const urls = targets.map(({ host, port }) => `${scheme}://${host}:${port}`);
  const own = await ownPlace(settings, targets);
  if (own === undefined) {
    const reason = `none of ${urls.join(", ")} matches initial-advertise-peer-urls`;
    throw new ExitError(EXIT.usage, `discovery-srv: this member is not listed in ${record}: ${reason}`);
  }
  const name = names[own]!;
  const asked = config.get("name");
  const isRenamed = asked !== undefined && asked.source !== "default" && asked.value !== name;
  return {
    config: changed(config, {
      name,
      "initial-cluster": urls.map((url, i) => `${names[i]}=${url}`).join(","),
      "initial-advertise-peer-urls": [urls[own]!],
    }),
    remarks: [
      {
        level: "info",
        text: `discovered ${names.length === 1 ? "1 member" : `${names.length} members`} in ${record}: ${urls.join(", ")}`,
      },
      ...(isRenamed
        ? [
            {
              level: "warn",
              text: `using member name ${name} from DNS instead of the configured name ${String(asked.value)}`,
            } as const,
          ]
        : []),
    ],
  };
}

function changed(config: Config, values: Readonly<Record<string, Given["value"]>>): Config {
  return new Map([
    ...config,
    ...Object.entries(values).map(([name, value]) => [name, { value, source: "discovery-srv" }] as const),
  ]);
}

/** Returns the targets sorted, so that all members agree whatever order the name server uses. */
async function targetsOf(record: string): Promise<readonly Target[]> {
  try {
    const found = await resolveSrv(record);
    const targets = found.map(({ name, port }) => ({ host: name.toLowerCase().replace(/\.$/, ""), port }));
    const wrong = targets.find(({ host, port }) => parseAddress(`${host}:${port}`) === undefined);
    if (wrong !== undefined) throw new Error(`invalid host ${JSON.stringify(wrong.host)}`);
    const different = [...new Map(targets.map((target) => [`${target.host}:${target.port}`, target])).values()];
    return different.toSorted((one, other) => (one.host < other.host ? -1 : one.host > other.host ? 1 : one.port - other.port));
  } catch (cause) {
    const reason = (cause as NodeJS.ErrnoException).code ?? (cause as Error).message;
    throw new ExitError(EXIT.unavailable, `discovery-srv: failed to resolve SRV records of ${record}: ${reason}`, { cause });
  }
}

/**
 * Names each target by its first label (infra0 for infra0.example.com) if those are unique, and
 * otherwise by its host, or host and port.
 */
function namesOf(targets: readonly Target[]): readonly string[] {
  const kinds: readonly ((target: Target) => string)[] = [({ host }) => host.split(".")[0]!, ({ host }) => host];
  for (const kind of kinds) {
    const names = targets.map(kind);
    if (new Set(names).size === names.length) return names;
  }
  return targets.map(({ host, port }) => `${host}:${port}`);
}

/**
 * Returns this member's index among the targets, matched by host name and port or else by resolved
 * address.
 */
async function ownPlace(settings: SettingsReader, targets: readonly Target[]): Promise<number | undefined> {
  const [setting, urls] = ["initial-advertise-peer-urls", "listen-peer-urls"]
    .map((name) => [name, settings.list(name) ?? []] as const)
    .find(([, each]) => each.length > 0) ?? ["listen-peer-urls", []];
  const own = urls.map((url) => parseAddress(parseListenUrl(url, setting).place)).filter((address) => address !== undefined);
  const named = targets.findIndex(({ host, port }) => own.some((address) => address.host === host && address.port === port));
  if (named >= 0) return named;
  const addresses = new Set((await Promise.all(own.map(({ host, port }) => addressesOf({ host, port })))).flat());
  const theirs = await Promise.all(targets.map(addressesOf));
  const found = theirs.findIndex((each) => each.some((address) => addresses.has(address)));
  return found < 0 ? undefined : found;
}

/** Returns an empty list if the name does not resolve yet. */
async function addressesOf({ host, port }: Target): Promise<readonly string[]> {
  try {
    return (await lookup(host, { all: true })).map(({ address }) => `${address} ${port}`);
  } catch {
    return [];
  }
}
