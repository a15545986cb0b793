/** Maps settings to the `peer` option of Engine.open. */
import { readFileSync } from "node:fs";
import { messageOf } from "../../errors.ts";
import type { PeerOptions } from "../../client/options/engine-options.ts";
import { formatAddress, isWildcard, parseAddress } from "../../host/address.ts";
import type { OwnCertificate } from "../certificates/own-certificate.ts";
import { usageError } from "../exit.ts";
import { parseListenUrl, warnOfOpen, type ListenUrl } from "./listen-urls.ts";
import { isOwnWanted, ownCertificateOf, TO_BE_MADE } from "./auto-tls.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Member addresses by name, in the format that Engine.open expects. */
export type MemberAddressList = Readonly<Record<string, string>>;

/** `peer` is undefined if the member does not listen for peers. Throws ExitError (usage). */
export function peerOf(
  settings: SettingsReader,
  members: MemberAddressList | undefined,
): { readonly peer: PeerOptions | undefined; readonly ownCertificate: OwnCertificate | undefined } {
  const urls = settings.list("listen-peer-urls")?.map((url) => parseListenUrl(url, "listen-peer-urls"));
  if (urls === undefined || urls.length === 0) return { peer: undefined, ownCertificate: undefined };
  const advertised = (settings.list("initial-advertise-peer-urls") ?? []).map((url) =>
    parseListenUrl(url, "initial-advertise-peer-urls"),
  );
  const cert = settings.text("peer-cert-file");
  const key = settings.text("peer-key-file");
  const ca = settings.text("peer-trusted-ca-file");
  checkPair("peer-cert-file", cert, "peer-key-file", key);
  const client = clientOf(settings, cert);
  const rules = rulesOf(settings);
  const [rule] = Object.entries(rules).find(([, value]) => value !== undefined) ?? [];
  const isSecure = urls.some((url) => url.isSecure);
  if (isSecure && !urls.every((url) => url.isSecure))
    throw usageError("listen-peer-urls: cannot mix https with other schemes. With peer-cert-file, an http URL also accepts TLS");
  const joinKey = joinKeysOf(settings);
  // As with etcd, a member with a certificate and an http URL can reach members that have switched to https.
  const optional =
    !isSecure && joinKey === undefined && [...urls, ...advertised].every(({ scheme }) => scheme.startsWith("http"));
  const usesTls = isSecure || optional;
  const isOwn = usesTls && isOwnWanted(settings, "peer-auto-tls", "peer-cert-file");
  checkOneOf("join-key-file", joinKey, "peer-cert-file", cert);
  if (isSecure && cert === undefined && !isOwn && joinKey === undefined)
    throw usageError("https in listen-peer-urls requires peer-cert-file, peer-key-file and peer-trusted-ca-file");
  // These settings require more than a valid signature. Fail rather than silently verify less.
  if (rule !== undefined && (!isSecure || cert === undefined))
    throw usageError(`${SETTING_OF_RULE[rule]} requires peer-cert-file and https in listen-peer-urls`);
  if (isOwn && ca !== undefined)
    throw usageError(
      "peer-auto-tls generates a self-signed certificate, which no CA can verify: remove peer-trusted-ca-file, or set peer-cert-file and peer-key-file",
    );
  if (isOwn && isSecure && !settings.flag("insecure"))
    settings.warn(
      "peer-auto-tls encrypts peer connections but does not authenticate peers: any machine that can reach listen-peer-urls can overwrite all data. Use `d-engine certs create` to issue certificates for mutual TLS",
    );
  if (!isSecure && cert !== undefined)
    settings.warn("peer-cert-file is not enforced yet: the peer port accepts plaintext until listen-peer-urls uses https");
  if (joinKey === undefined) warnOfOpen(settings, "listen-peer-urls", urls);
  const isAlone = members === undefined || Object.keys(members).length === 1;
  const migrating = optional ? { optional } : {};
  const peer: PeerOptions = {
    listen: addressesOf(urls),
    advertise: advertised.length === 0 ? undefined : isAlone ? dialable(addressesOf(advertised)) : addressesOf(advertised),
    tls: isOwn
      ? { cert: TO_BE_MADE, key: TO_BE_MADE, rejectUnauthorized: false, ...migrating }
      : usesTls && cert !== undefined && key !== undefined
        ? { cert, key, ca, client, ...rules, ...migrating }
        : undefined,
    joinKey,
    // A warning has already been logged for this URL.
    insecure: isSecure && !isOwn ? undefined : true,
    replaceAfterMs: timeOrNever(settings, "replace-after"),
    removeAfterMs: timeOrNever(settings, "remove-after"),
    priority: settings.number("priority"),
  };
  return { peer, ownCertificate: isOwn ? ownCertificateOf(settings, "peer", [...urls, ...advertised]) : undefined };
}

/** Reads the keys in join-key-file, one per line. Throws ExitError (usage). */
function joinKeysOf(settings: SettingsReader): readonly string[] | undefined {
  const file = settings.text("join-key-file");
  if (file === undefined) return undefined;
  try {
    return readFileSync(file, "utf8")
      .trim()
      .split(/\s*\n\s*/);
  } catch (error) {
    throw usageError(`failed to read join-key-file: ${messageOf(error)}`);
  }
}

/** Returns a duration in milliseconds. A setting of 0 means never. */
export function timeOrNever(settings: SettingsReader, name: string): number | undefined {
  const ms = settings.number(name);
  return ms === 0 ? Number.POSITIVE_INFINITY : ms;
}

/**
 * Returns the certificate that this member presents on outgoing peer connections. It may be valid
 * for client authentication only.
 */
function clientOf(settings: SettingsReader, own: string | undefined): NonNullable<PeerOptions["tls"]>["client"] {
  const cert = settings.text("peer-client-cert-file");
  const key = settings.text("peer-client-key-file");
  checkPair("peer-client-cert-file", cert, "peer-client-key-file", key);
  if (cert === undefined || key === undefined) return undefined;
  if (own === undefined)
    throw usageError("peer-client-cert-file requires peer-cert-file, which this member presents on incoming peer connections");
  const ca = settings.text("peer-trusted-ca-file");
  const isLimited = ["cn", "hostname", "uri"].some((kind) => namesOf(settings, `peer-cert-allowed-${kind}`) !== undefined);
  if (ca !== undefined && ca === settings.text("trusted-ca-file") && !isLimited)
    settings.warn(
      "with peer-client-cert-file, any client certificate from this CA is accepted as a peer, so your clients could overwrite all data. Set peer-cert-allowed-cn, or use a separate CA for members",
    );
  return { cert, key };
}

const SETTING_OF_RULE: Readonly<Record<string, string>> = {
  certHosts: "peer-cert-allowed-hostname",
  certNames: "peer-cert-allowed-cn",
  certUris: "peer-cert-allowed-uri",
  crl: "peer-crl-file",
};

function rulesOf(
  settings: SettingsReader,
): Pick<NonNullable<PeerOptions["tls"]>, "certHosts" | "certNames" | "certUris" | "crl"> {
  const certHosts = namesOf(settings, "peer-cert-allowed-hostname");
  const certNames = namesOf(settings, "peer-cert-allowed-cn");
  checkOneOf("peer-cert-allowed-cn", certNames, "peer-cert-allowed-hostname", certHosts);
  return { certHosts, certNames, certUris: namesOf(settings, "peer-cert-allowed-uri"), crl: settings.text("peer-crl-file") };
}

/** Returns undefined if every name is allowed. */
export function namesOf(settings: SettingsReader, setting: string): readonly string[] | undefined {
  const names = settings.list(setting) ?? [];
  return names.length === 0 ? undefined : names;
}

/** Throws ExitError (usage) if both settings are given. They are mutually exclusive in etcd too. */
export function checkOneOf(one: string, its: unknown, other: string, others: unknown): void {
  if (its !== undefined && others !== undefined) throw usageError(`${one} and ${other} are mutually exclusive`);
}

/** Throws ExitError (usage) if only one file of a pair is given. */
export function checkPair(one: string, its: string | undefined, other: string, others: string | undefined): void {
  if ((its === undefined) !== (others === undefined))
    throw usageError(`${its === undefined ? other : one} requires ${its === undefined ? one : other}`);
}

/**
 * Parses "NAME=URL,...", in which a member with several URLs appears once for each. Throws
 * ExitError (usage).
 */
export function membersOf(list: string | undefined): MemberAddressList | undefined {
  if (list === undefined) return undefined;
  const urls = new Map<string, ListenUrl[]>();
  for (const each of list.split(",")) {
    const [, member, url] = /^\s*([^=]+)=(.+?)\s*$/.exec(each) ?? [];
    if (member === undefined || url === undefined)
      throw usageError(`initial-cluster: invalid entry ${JSON.stringify(each)}; expected NAME=URL`);
    urls.set(member, [...(urls.get(member) ?? []), parseListenUrl(url, "initial-cluster")]);
  }
  const members = [...urls].map(([name, its]) => [name, addressesOf(its)] as const);
  return Object.fromEntries(members.length === 1 ? members.map(([name, address]) => [name, dialable(address)]) : members);
}

/** Like membersOf(), but also throws ExitError (usage) if `name` is not among the members. */
export function bootstrapOf(list: string | undefined, name: string): MemberAddressList | undefined {
  const members = membersOf(list);
  if (members !== undefined && !Object.hasOwn(members, name))
    throw usageError(`initial-cluster does not include this member, ${name}`);
  return members;
}

/**
 * Returns the addresses through which this node joins a cluster, or undefined if it joins none.
 * `existing` lists the members of an existing cluster.
 */
export function joinOf(
  settings: SettingsReader,
  existing: MemberAddressList | undefined,
  name: string,
): readonly string[] | undefined {
  const urls = settings.list("join");
  if (urls !== undefined)
    return urls.map((url) => addressesOf([parseListenUrl(url.includes("://") ? url : `http://${url}`, "join")]));
  const others = Object.entries(existing ?? {}).flatMap(([other, address]) => (other === name ? [] : [address]));
  return others.length === 0 ? undefined : others;
}

function addressesOf(urls: readonly ListenUrl[]): string {
  return urls.map(({ scheme, place }) => (scheme.startsWith("unix") ? `unix:${place}` : place)).join(",");
}

/**
 * Replaces a wildcard such as 0.0.0.0 with 127.0.0.1 in a single-member cluster. etcd's own
 * examples use such addresses. No peer needs to reach this member, but the recorded address must be
 * dialable.
 */
function dialable(addresses: string): string {
  return addresses
    .split(",")
    .map((text) => {
      const address = parseAddress(text);
      return address !== undefined && isWildcard(address.host) ? formatAddress({ host: "127.0.0.1", port: address.port }) : text;
    })
    .join(",");
}
