/** Validates the `discovery` option, and fills in the defaults that let every replica have the same options. */
import { hostname, networkInterfaces, type NetworkInterfaceInfo } from "node:os";
import { findBucketProblem, isObjectStore, isPortableBucket } from "../backup/options.ts";
import { describeValue } from "../client/validation.ts";
import { MEMBER_NAME_LENGTH_MAX } from "../core/limits.ts";
import { isMemberId } from "../core/raft/configuration-codec.ts";
import { invalidArgument, type Spell } from "../errors.ts";
import { formatMemberEndpoints, isWildcard, parseAddress } from "../host/network/address.ts";
import type { HostingPlatform } from "../host/hosting-platform.ts";
import type { EngineOptions } from "./engine-options.ts";
import { isPostgresUrl } from "../postgres/connection.ts";
import type { StoreSource } from "../client/backup-access.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { parsePastTime } from "../host/time/time-text.ts";
import { DISCOVERY_PEER_PORT } from "./limits.ts";

/** Maximum number of addresses that a replica advertises per IP family. The list must fit in the name of a file. */
const DISCOVERY_FAMILY_ADDRESSES_MAX = 2;

export interface ResolvedDiscovery {
  /** Exactly one of the two is set. `dnsAddress` is "name:port". */
  readonly storeSource: StoreSource | undefined;
  readonly dnsAddress: string | undefined;
  readonly defaultName: string;
  readonly abandonCluster: string | undefined;
  readonly restoreToMs: number | undefined;
  /** Whether `ifQuorumLost` is "recover". */
  readonly recoversAutomatically: boolean;
  /** Whether this process has run a node before. */
  readonly isRejoining?: boolean | undefined;
  /** Whether discovery aborts unless the directory's member can simply be run again (sharing/exit-takeover.ts). */
  readonly onlyResumes?: boolean;
  /** Called before a generation is claimed. From then on, a cluster may exist that only this process can seal. */
  readonly onClaiming?: () => void;
  readonly signal: AbortSignal | undefined;
  readonly platform: HostingPlatform | undefined;
}

/** Throws INVALID_ARGUMENT. Without `discovery`, the options are returned as they are. */
export function resolveDiscovery(
  options: EngineOptions,
  platform: HostingPlatform | undefined,
): { readonly options: EngineOptions; readonly discovery: ResolvedDiscovery | undefined } {
  const { discovery: url, abandonCluster, restoreTo, ifQuorumLost, signal, peer = {} } = options;
  if (abandonCluster !== undefined && (url === undefined || !isMemberId(abandonCluster)))
    throw invalidArgument(
      "abandonCluster",
      (spell) => `requires ${spell("discovery")}, and must be a cluster ID of 16 hexadecimal digits`,
    );
  const recoversAutomatically = ifQuorumLost === "recover";
  if (recoversAutomatically && (url === undefined || options.backup === undefined))
    throw invalidArgument(
      "ifQuorumLost",
      (spell) => `"recover" requires ${spell("discovery")} and ${spell("backup")}, because it restores from the bucket`,
    );
  // The time identifies the restore, so it must be the same on every replica and at every start.
  if (restoreTo !== undefined && !(url && options.backup && /^\d{4}-.*:\d\d.*(?:z|[+-]\d\d:?\d\d)$/i.test(restoreTo)))
    throw invalidArgument(
      "restoreTo",
      (spell) => `requires ${spell("discovery")} and ${spell("backup")}, and a time with its zone: "2026-03-01T14:02:00Z"`,
    );
  if (url === undefined) return { options, discovery: undefined };
  checkCombination(options);
  const onlyDials = platform?.network === "dial-only" && peer.advertise === undefined;
  const listen = peer.listen ?? (onlyDials ? false : `0.0.0.0:${DISCOVERY_PEER_PORT}`);
  const advertise = listen === false ? peer.advertise : (peer.advertise ?? withMachineAddresses(listen, platform));
  const address =
    listen === false ? { host: "learner", port: DISCOVERY_PEER_PORT } : parseAddress(String(advertise).split(",")[0]!);
  if (address === undefined || address.port === 0)
    throw invalidArgument(
      peer.advertise === undefined ? "peer.listen" : "peer.advertise",
      (spell) => `must be "host:port" with a fixed port for ${spell("discovery")}, got ${describeValue(advertise)}`,
    );
  // Some platforms call every container "localhost", and replicas on one machine differ only in their ports.
  const host = /^(localhost\b.*)?$/.test(hostname()) ? address.host : hostname();
  const defaultName = (address.port === DISCOVERY_PEER_PORT ? host : `${host}-${address.port}`).slice(-MEMBER_NAME_LENGTH_MAX);
  return {
    options: { ...options, peer: { ...peer, listen, advertise } },
    discovery: {
      ...parseDiscoveryUrl(url, address.port),
      defaultName,
      abandonCluster,
      restoreToMs: restoreTo === undefined ? undefined : parsePastTime(restoreTo, "restoreTo", createNodeClock().wallNow()),
      recoversAutomatically,
      signal,
      platform,
    },
  };
}

function checkCombination({ dataDir, bootstrap, join, ifWiped }: EngineOptions): void {
  const conflicts: readonly (readonly [isSet: boolean, describe: (spell: Spell) => string])[] = [
    [bootstrap !== undefined, (spell) => spell("bootstrap")],
    [join !== undefined, (spell) => spell("join")],
    [ifWiped !== undefined && ifWiped !== "replace", (spell) => `an ${spell("ifWiped")} other than "replace"`],
    [dataDir === "memory:", (spell) => `${spell("dataDir")} "memory:"`],
  ];
  for (const [isSet, describe] of conflicts)
    if (isSet) throw invalidArgument("discovery", (spell) => `cannot be combined with ${describe(spell)}`);
}

/** Omits what may change while the deployment stays the same: credentials, endpoints, and the address of a database. */
export function toDiscoveryLocation(source: StoreSource): string {
  const url = typeof source === "string" ? source : isObjectStore(source) ? source.url : "postgres:";
  return isPostgresUrl(url) ? `postgres:${/[?&]prefix=([^&]*)/.exec(url)?.[1] ?? ""}` : url.replace(/\/?(?:\?.*)?$/, "");
}

function parseDiscoveryUrl(url: StoreSource, port: number): Pick<ResolvedDiscovery, "storeSource" | "dnsAddress"> {
  const isBucket = typeof url !== "string" || isPortableBucket(url) || isPostgresUrl(url);
  const problem = isBucket ? findBucketProblem(url) : undefined;
  if (problem !== undefined) throw invalidArgument("discovery", problem);
  if (isBucket) return { storeSource: url, dnsAddress: undefined };
  const [, name, givenPort = port] = /^dns:([\w.-]{1,253})(?::([1-9]\d*))?$/.exec(url) ?? [];
  const dnsAddress = `${name}:${givenPort}`;
  // The value is not shown, because a URL of another scheme may contain a password.
  if (name === undefined || parseAddress(dnsAddress) === undefined)
    throw invalidArgument(
      "discovery",
      "must be s3://BUCKET/PREFIX, postgres://HOST/DATABASE, file:///DIRECTORY or dns:NAME[:PORT]",
    );
  return { storeSource: undefined, dnsAddress };
}

function withMachineAddresses(listen: string, platform: HostingPlatform | undefined): string {
  const address = typeof listen === "string" ? parseAddress(listen) : undefined;
  if (address === undefined || !isWildcard(address.host)) return listen;
  const hosts = platform?.address ? [platform.address] : chooseMachineAddresses(networkInterfaces());
  return formatMemberEndpoints(hosts.map((host) => ({ host, port: address.port })));
}

/**
 * Returns the addresses at which other machines may reach this one, IPv4 first. Only the peers can tell which of them work. It
 * skips link-local addresses, such as that of a metadata service, and bridges to local containers unless there is nothing else.
 */
export function chooseMachineAddresses(
  interfaces: Readonly<Record<string, readonly Pick<NetworkInterfaceInfo, "address" | "internal">[] | undefined>>,
): readonly string[] {
  const find = (isBridge: boolean): readonly string[] => {
    const addresses = Object.entries(interfaces)
      .flatMap(([name, entries = []]) => (/^(?:docker|br-|virbr|cni|podman)/.test(name) === isBridge ? entries : []))
      .flatMap(({ address, internal }) => (internal || /^(?:169\.254\.|fe[89ab].:)/i.test(address) ? [] : [address]));
    return [false, true].flatMap((isIPv6) =>
      [...new Set(addresses)].filter((address) => address.includes(":") === isIPv6).slice(0, DISCOVERY_FAMILY_ADDRESSES_MAX),
    );
  };
  return [find(false), find(true)].find((addresses) => addresses.length > 0) ?? ["127.0.0.1"];
}
