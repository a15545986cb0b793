/** Maps settings to the `peer`, `bootstrap` and `join` options of Engine.open. */
import { formatAddress, isWildcard, parseAddress } from "../host/network/address.ts";
import type { PeerOptions } from "./engine-options.ts";
import { parseListenUrl, type ListenUrl } from "./listen-urls.ts";
import { readOptionGroup } from "./member-options.ts";
import { SettingError } from "./setting.ts";
import { parseBooleanFlag, parseList, quoteValue } from "./setting-values.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Member addresses by name, in the format that Engine.open expects. */
export type MemberAddressList = Readonly<Record<string, string>>;

export interface PeerSettings {
  /** Only what the settings specify. The caller supplies the rest. */
  readonly peer: PeerOptions;
  readonly listenUrls: readonly ListenUrl[];
  readonly advertisedUrls: readonly ListenUrl[];
  /** Whether the listen URLs require encryption. */
  readonly isSecure: boolean;
  /** Whether a member with a certificate also accepts plaintext. */
  readonly isTlsOptional: boolean;
}

const CERTIFICATE_RULES = ["peer-tls-cert-hosts", "peer-tls-cert-names", "peer-tls-cert-uris", "peer-tls-crl-file"];

/** `isAlone` means that the settings name no other member. Throws SettingError. */
export function parsePeerSettings(settings: SettingsReader, isAlone: boolean): PeerSettings {
  const listenUrls = readPeerUrls(settings, "peer-listen");
  const advertisedUrls = readPeerUrls(settings, "peer-advertise");
  checkCertificateSettings(settings);
  const { tls, ...others }: PeerOptions = readOptionGroup(settings, "peer") ?? {};
  const listen = settings.nameOf("peer-listen");
  const isSecure = listenUrls.some((url) => url.isSecure);
  if (isSecure && !listenUrls.every((url) => url.isSecure))
    throw new SettingError(
      `${listen}: cannot mix https with other schemes. ` +
        `With ${settings.nameOf("peer-tls-cert-file")}, an http URL also accepts TLS`,
    );
  // Without listen URLs, no scheme asks for plaintext.
  const enforcesTls = isSecure || listenUrls.length === 0;
  // As with etcd, a member with a certificate and an http URL can reach members that have switched to https.
  const isTlsOptional =
    !enforcesTls &&
    others.joinKey === undefined &&
    [...listenUrls, ...advertisedUrls].every(({ scheme }) => scheme.startsWith("http"));
  // Certificate rules cannot be enforced without TLS and a configured certificate. Fail rather than silently ignore them.
  const rule = CERTIFICATE_RULES.find((name) => settings.has(name));
  if (rule !== undefined && (!enforcesTls || tls?.cert === undefined))
    throw settings.requires(rule, "peer-tls-cert-file", ` and https in ${listen}`);
  /**
   * @message is not enforced yet: the peer port accepts plaintext
   * This is expected midway through enabling TLS. The port is unprotected until you change its URL to `https`.
   */
  if (!enforcesTls && tls?.cert !== undefined)
    settings.warn(
      `${settings.nameOf("peer-tls-cert-file")} is not enforced yet: the peer port accepts plaintext until ${listen} uses https`,
    );
  // A CA alone would pass for protection.
  if (tls !== undefined && tls.cert === undefined && settings.hasOwnName("peer-tls-ca-file") && !settings.flag("peer-auto-tls"))
    throw settings.requires("peer-tls-ca-file", "peer-tls-cert-file");
  const advertise = toAddressList(advertisedUrls) || undefined;
  const hasTls = (enforcesTls || isTlsOptional) && tls?.cert !== undefined;
  const peer = {
    ...others,
    listen: toAddressList(listenUrls) || undefined,
    advertise: advertise !== undefined && isAlone ? toDialable(advertise) : advertise,
    tls: hasTls ? { ...tls, ...(isTlsOptional ? { optional: true } : {}) } : undefined,
  };
  return { peer, listenUrls, advertisedUrls, isSecure, isTlsOptional };
}

/** As with the `peer` option, an address without a scheme requires TLS if the member has a certificate. */
export function readPeerUrls(settings: SettingsReader, setting: string): readonly ListenUrl[] {
  const hasCertificate = settings.text("peer-tls-cert-file") !== undefined || settings.flag("peer-auto-tls");
  const scheme = hasCertificate ? "https" : "http";
  return (settings.list(setting) ?? []).map((text) => parseListenUrl(text, settings.nameOf(setting), scheme));
}

function checkCertificateSettings(settings: SettingsReader): void {
  settings.checkBothOrNeither("peer-tls-cert-file", "peer-tls-key-file");
  settings.checkBothOrNeither("peer-tls-client-cert-file", "peer-tls-client-key-file");
  settings.checkMutuallyExclusive("peer-tls-cert-names", "peer-tls-cert-hosts");
  for (const key of ["peer-join-key", "peer-join-key-file"]) settings.checkMutuallyExclusive(key, "peer-tls-cert-file");
  if (settings.text("peer-tls-client-cert-file") === undefined) return;
  if (settings.text("peer-tls-cert-file") === undefined)
    throw settings.requires(
      "peer-tls-client-cert-file",
      "peer-tls-cert-file",
      ", which this member presents to peers that dial it",
    );
  const ca = settings.text("peer-tls-ca-file");
  const isRestricted = ["names", "hosts", "uris"].some((kind) => settings.has(`peer-tls-cert-${kind}`));
  // The certificate for outgoing peer connections may be valid for client authentication only.
  if (ca !== undefined && ca === settings.text("trusted-ca-file") && !isRestricted)
    settings.warn(
      `with ${settings.nameOf("peer-tls-client-cert-file")}, any client certificate from this CA is accepted as a peer, ` +
        "so your clients could overwrite all data. Set peer-tls-cert-names, or use a separate CA for members",
    );
}

/**
 * Returns the members in `bootstrap`, or true for a first member. With `isExisting`, it skips the unstarted members
 * that `etcdctl member add` lists without a name. Throws SettingError.
 */
export function readBootstrap(settings: SettingsReader, isExisting: boolean): MemberAddressList | true | undefined {
  const text = settings.text("bootstrap");
  if (text === undefined) return undefined;
  const isFirst = parseBooleanFlag(text);
  if (isFirst !== undefined) return isFirst || undefined;
  const entries = parseList(text).filter((entry) => !(isExisting && entry.startsWith("=")));
  return parseInitialCluster(entries, settings.nameOf("bootstrap"));
}

/** Parses entries of the form NAME=URL, in which a member with several URLs appears once for each. Throws SettingError. */
export function parseInitialCluster(entries: readonly string[], setting: string): MemberAddressList {
  const urls = new Map<string, ListenUrl[]>();
  for (const entry of entries) {
    const [member = "", url = ""] = entry.split(/=(.*)/s).map((part) => part.trim());
    if (member === "" || url === "") throw new SettingError(`${setting}: invalid entry ${quoteValue(entry)}; expected NAME=URL`);
    urls.getOrInsert(member, []).push(parseListenUrl(url, setting));
  }
  if (urls.size === 0) throw new SettingError(`${setting} lists no members; expected NAME=URL,...`);
  const members = [...urls].map(([name, memberUrls]) => [name, toAddressList(memberUrls)] as const);
  return Object.fromEntries(members.length === 1 ? members.map(([name, address]) => [name, toDialable(address)]) : members);
}

/** Returns undefined if this node joins no cluster. `existing` lists the members of an existing one. */
export function parseJoinAddresses(
  settings: SettingsReader,
  existing: MemberAddressList | undefined,
  name: string,
): readonly string[] | undefined {
  const urls = settings.list("join");
  if (urls !== undefined) return urls.map((url) => toAddressList([parseListenUrl(url, settings.nameOf("join"))]));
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
