/** Maps settings to the `peer`, `bootstrap` and `join` options of Engine.open. */
import { formatAddress, isWildcard, parseAddress } from "../../host/network/address.ts";
import type { PeerOptions } from "../options/engine-options.ts";
import { parseListenUrl, type ListenUrl } from "./listen-urls.ts";
import { SettingError } from "./setting.ts";
import type { SettingsReader } from "./settings-reader.ts";
import type { PeerTlsOptions } from "../certificates/peer-certificate.ts";

/** Member addresses by name, in the format that Engine.open expects. */
export type MemberAddressList = Readonly<Record<string, string>>;

export interface PeerSettings {
  /** Only what the settings specify. The caller supplies the rest. */
  readonly peer: Omit<PeerOptions, "listen" | "insecure"> & { readonly listen: string | undefined };
  readonly listenUrls: readonly ListenUrl[];
  readonly advertisedUrls: readonly ListenUrl[];
  /** Whether the listen URLs require encryption. */
  readonly isSecure: boolean;
  /** Whether a member with a certificate also accepts plaintext. */
  readonly isTlsOptional: boolean;
}

/** Throws SettingError. */
export function parsePeerSettings(settings: SettingsReader, members: MemberAddressList | undefined): PeerSettings {
  const listenUrls = readPeerUrls(settings, "peer-listen");
  const advertisedUrls = readPeerUrls(settings, "peer-advertise");
  const cert = settings.text("peer-tls-cert-file");
  const key = settings.text("peer-tls-key-file");
  checkBothOrNeither(settings, "peer-tls-cert-file", "peer-tls-key-file");
  const client = parsePeerClientCert(settings, cert);
  const rules = parseCertRules(settings);
  const [rule] = Object.entries(rules).find(([, value]) => value !== undefined) ?? [];
  const isSecure = listenUrls.some((url) => url.isSecure);
  if (isSecure && !listenUrls.every((url) => url.isSecure))
    throw new SettingError(
      "peer-listen: cannot mix https with other schemes. With peer-tls-cert-file, an http URL also accepts TLS",
    );
  // One key per line.
  const joinKey = settings
    .secret("peer-join-key")
    ?.trim()
    .split(/\s*\n\s*/);
  checkMutuallyExclusive("peer-join-key-file", joinKey, "peer-tls-cert-file", cert);
  // Without listen URLs, no scheme asks for plaintext.
  const enforcesTls = isSecure || listenUrls.length === 0;
  // As with etcd, a member with a certificate and an http URL can reach members that have switched to https.
  const isTlsOptional =
    !enforcesTls && joinKey === undefined && [...listenUrls, ...advertisedUrls].every(({ scheme }) => scheme.startsWith("http"));
  // Certificate rules cannot be enforced without TLS and a configured certificate. Fail rather than silently ignore them.
  if (rule !== undefined && (!enforcesTls || cert === undefined))
    throw new SettingError(`${SETTING_BY_RULE[rule]} requires peer-tls-cert-file and https in peer-listen`);
  /**
   * @message is not enforced yet: the peer port accepts plaintext
   * This is expected midway through enabling TLS. The port is unprotected until you change its URL to `https`.
   */
  if (!enforcesTls && cert !== undefined)
    settings.warn("peer-tls-cert-file is not enforced yet: the peer port accepts plaintext until peer-listen uses https");
  const advertise = toAddressList(advertisedUrls) || undefined;
  const isSingleMember = settings.text("discovery") === undefined && Object.keys(members ?? {}).length <= 1;
  const ca = settings.text("peer-tls-ca-file");
  const peer = {
    listen: toAddressList(listenUrls) || undefined,
    advertise: advertise !== undefined && isSingleMember ? toDialable(advertise) : advertise,
    tls:
      (enforcesTls || isTlsOptional) && cert !== undefined && key !== undefined
        ? { cert, key, ca, client, ...rules, ...(isTlsOptional ? { optional: true } : {}) }
        : undefined,
    joinKey,
    replaceAfterMs: settings.durationOrNever("peer-replace-after"),
    removeAfterMs: settings.durationOrNever("peer-remove-after"),
    priority: settings.number("peer-priority"),
    zone: settings.text("peer-zone"),
  };
  return { peer, listenUrls, advertisedUrls, isSecure, isTlsOptional };
}

/** As with the `peer` option, an address without a scheme requires TLS if the member has a certificate. */
export function readPeerUrls(settings: SettingsReader, setting: string): readonly ListenUrl[] {
  const hasCertificate = settings.text("peer-tls-cert-file") !== undefined || settings.flag("peer-auto-tls");
  return (settings.list(setting) ?? []).map((text) => parsePeerUrl(text, setting, hasCertificate ? "https" : "http"));
}

/** Accepts etcd's URLs, and the "host:port" and "unix:PATH" of our options. */
function parsePeerUrl(text: string, setting: string, scheme = "http"): ListenUrl {
  if (text.includes("://")) return parseListenUrl(text, setting);
  return parseListenUrl(text.startsWith("unix:") ? text.replace(":", "://") : `${scheme}://${text}`, setting);
}

/** The certificate for outgoing peer connections may be valid for client authentication only. */
function parsePeerClientCert(settings: SettingsReader, peerCertFile: string | undefined): PeerTlsOptions["client"] {
  const cert = settings.text("peer-tls-client-cert-file");
  const key = settings.text("peer-tls-client-key-file");
  checkBothOrNeither(settings, "peer-tls-client-cert-file", "peer-tls-client-key-file");
  if (cert === undefined || key === undefined) return undefined;
  if (peerCertFile === undefined)
    throw new SettingError(
      "peer-tls-client-cert-file requires peer-tls-cert-file, which this member presents on incoming peer connections",
    );
  const ca = settings.text("peer-tls-ca-file");
  const isRestricted = ["names", "hosts", "uris"].some((kind) => readAllowList(settings, `peer-tls-cert-${kind}`) !== undefined);
  if (ca !== undefined && ca === settings.text("trusted-ca-file") && !isRestricted)
    settings.warn(
      "with peer-tls-client-cert-file, any client certificate from this CA is accepted as a peer, " +
        "so your clients could overwrite all data. Set peer-tls-cert-names, or use a separate CA for members",
    );
  return { cert, key };
}

const SETTING_BY_RULE: Readonly<Record<string, string>> = {
  certHosts: "peer-tls-cert-hosts",
  certNames: "peer-tls-cert-names",
  certUris: "peer-tls-cert-uris",
  crl: "peer-tls-crl-file",
};

function parseCertRules(settings: SettingsReader): Pick<PeerTlsOptions, "certHosts" | "certNames" | "certUris" | "crl"> {
  const certHosts = readAllowList(settings, "peer-tls-cert-hosts");
  const certNames = readAllowList(settings, "peer-tls-cert-names");
  checkMutuallyExclusive("peer-tls-cert-names", certNames, "peer-tls-cert-hosts", certHosts);
  const certUris = readAllowList(settings, "peer-tls-cert-uris");
  return { certHosts, certNames, certUris, crl: settings.text("peer-tls-crl-file") };
}

/** Returns undefined if every name is allowed. */
export function readAllowList(settings: SettingsReader, setting: string): readonly string[] | undefined {
  const names = settings.list(setting) ?? [];
  return names.length === 0 ? undefined : names;
}

/** Throws SettingError if both settings are given. They are mutually exclusive in etcd too. */
export function checkMutuallyExclusive(firstName: string, firstValue: unknown, secondName: string, secondValue: unknown): void {
  if (firstValue !== undefined && secondValue !== undefined)
    throw new SettingError(`${firstName} and ${secondName} are mutually exclusive`);
}

/** Throws SettingError if only one file of a pair is given. */
export function checkBothOrNeither(settings: SettingsReader, first: string, second: string): void {
  const [hasFirst, hasSecond] = [first, second].map((name) => settings.text(name) !== undefined);
  if (hasFirst !== hasSecond) throw new SettingError(hasFirst ? `${first} requires ${second}` : `${second} requires ${first}`);
}

/**
 * Parses "NAME=URL,...", in which a member with several URLs appears once for each. Throws
 * SettingError.
 */
export function parseInitialCluster(list: string | undefined): MemberAddressList | undefined {
  if (list === undefined) return undefined;
  const urls = new Map<string, ListenUrl[]>();
  for (const entry of list.split(",")) {
    const [, member, url] = /^\s*([^=]+)=(.+?)\s*$/.exec(entry) ?? [];
    if (member === undefined || url === undefined)
      throw new SettingError(`bootstrap: invalid entry ${JSON.stringify(entry)}; expected NAME=URL`);
    urls.getOrInsert(member, []).push(parsePeerUrl(url, "bootstrap"));
  }
  const members = [...urls].map(([name, memberUrls]) => [name, toAddressList(memberUrls)] as const);
  return Object.fromEntries(members.length === 1 ? members.map(([name, address]) => [name, toDialable(address)]) : members);
}

/** Like parseInitialCluster(), but also throws SettingError if `name` is not among the members. */
export function parseBootstrapMembers(list: string | undefined, name: string): MemberAddressList | undefined {
  const members = parseInitialCluster(list);
  if (members !== undefined && !Object.hasOwn(members, name))
    throw new SettingError(`bootstrap does not include this member, ${name}`);
  return members;
}

/** Returns undefined if this node joins no cluster. `existing` lists the members of an existing one. */
export function parseJoinAddresses(
  settings: SettingsReader,
  existing: MemberAddressList | undefined,
  name: string,
): readonly string[] | undefined {
  const urls = settings.list("join");
  if (urls !== undefined) return urls.map((url) => toAddressList([parsePeerUrl(url, "join")]));
  const peers = Object.entries(existing ?? {}).flatMap(([member, address]) => (member === name ? [] : [address]));
  return peers.length === 0 ? undefined : peers;
}

function toAddressList(urls: readonly ListenUrl[]): string {
  return urls.map(({ scheme, address }) => (scheme.startsWith("unix") ? `unix:${address}` : address)).join(",");
}

/**
 * Replaces a wildcard such as 0.0.0.0 with 127.0.0.1 in a single-member cluster. etcd's own
 * examples use such addresses. No peer needs to reach this member, but the recorded address must be
 * dialable.
 */
function toDialable(addresses: string): string {
  return addresses
    .split(",")
    .map((text) => {
      const address = parseAddress(text);
      return address !== undefined && isWildcard(address.host) ? formatAddress({ host: "127.0.0.1", port: address.port }) : text;
    })
    .join(",");
}
