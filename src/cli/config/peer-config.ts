/** Maps settings to the `peer` option of Engine.open. */
import { readFileSync } from "node:fs";
import { messageOf } from "../../errors.ts";
import type { PeerOptions } from "../../engine/options/engine-options.ts";
import { formatAddress, isWildcard, parseAddress } from "../../host/address.ts";
import type { SelfSignedCertificateRequest } from "../certificates/self-signed-certificate.ts";
import { usageError } from "../exit.ts";
import { parseListenUrl, warnIfExposed, type ListenUrl } from "./listen-urls.ts";
import { needsSelfSigned, selfSignedRequest, PENDING_FILE } from "./auto-tls.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Member addresses by name, in the format that Engine.open expects. */
export type MemberAddressList = Readonly<Record<string, string>>;

/** `peer` is undefined if the member does not listen for peers. Throws ExitError (usage). */
export function parsePeerOptions(
  settings: SettingsReader,
  members: MemberAddressList | undefined,
): { readonly peer: PeerOptions | undefined; readonly selfSignedCertificate: SelfSignedCertificateRequest | undefined } {
  const urls = settings.list("listen-peer-urls")?.map((url) => parseListenUrl(url, "listen-peer-urls"));
  if (urls === undefined || urls.length === 0) return { peer: undefined, selfSignedCertificate: undefined };
  const advertised = (settings.list("initial-advertise-peer-urls") ?? []).map((url) =>
    parseListenUrl(url, "initial-advertise-peer-urls"),
  );
  const cert = settings.text("peer-cert-file");
  const key = settings.text("peer-key-file");
  const ca = settings.text("peer-trusted-ca-file");
  checkBothOrNeither("peer-cert-file", cert, "peer-key-file", key);
  const client = parsePeerClientCert(settings, cert);
  const rules = parseCertRules(settings);
  const [rule] = Object.entries(rules).find(([, value]) => value !== undefined) ?? [];
  const isSecure = urls.some((url) => url.isSecure);
  if (isSecure && !urls.every((url) => url.isSecure))
    throw usageError("listen-peer-urls: cannot mix https with other schemes. With peer-cert-file, an http URL also accepts TLS");
  const joinKey = readJoinKeys(settings);
  // As with etcd, a member with a certificate and an http URL can reach members that have switched to https.
  const optional =
    !isSecure && joinKey === undefined && [...urls, ...advertised].every(({ scheme }) => scheme.startsWith("http"));
  const usesTls = isSecure || optional;
  const isSelfSigned = usesTls && needsSelfSigned(settings, "peer-auto-tls", "peer-cert-file");
  checkMutuallyExclusive("join-key-file", joinKey, "peer-cert-file", cert);
  if (isSecure && cert === undefined && !isSelfSigned && joinKey === undefined)
    throw usageError("https in listen-peer-urls requires peer-cert-file, peer-key-file and peer-trusted-ca-file");
  // Certificate rules cannot be enforced without TLS and a configured certificate. Fail rather than silently ignore them.
  if (rule !== undefined && (!isSecure || cert === undefined))
    throw usageError(`${SETTING_BY_RULE[rule]} requires peer-cert-file and https in listen-peer-urls`);
  if (isSelfSigned && ca !== undefined)
    throw usageError(
      "peer-auto-tls generates a self-signed certificate, which no CA can verify: remove peer-trusted-ca-file, or set peer-cert-file and peer-key-file",
    );
  if (isSelfSigned && isSecure && !settings.flag("insecure"))
    settings.warn(
      "peer-auto-tls encrypts peer connections but does not authenticate peers: any machine that can reach listen-peer-urls can overwrite all data. Use `d-engine certs create` to issue certificates for mutual TLS",
    );
  if (!isSecure && cert !== undefined)
    settings.warn("peer-cert-file is not enforced yet: the peer port accepts plaintext until listen-peer-urls uses https");
  if (joinKey === undefined) warnIfExposed(settings, "listen-peer-urls", urls);
  const isSingleMember = members === undefined || Object.keys(members).length === 1;
  const migrating = optional ? { optional } : {};
  const peer: PeerOptions = {
    listen: toAddressList(urls),
    advertise:
      advertised.length === 0 ? undefined : isSingleMember ? toDialable(toAddressList(advertised)) : toAddressList(advertised),
    tls: isSelfSigned
      ? { cert: PENDING_FILE, key: PENDING_FILE, rejectUnauthorized: false, ...migrating }
      : usesTls && cert !== undefined && key !== undefined
        ? { cert, key, ca, client, ...rules, ...migrating }
        : undefined,
    joinKey,
    // A warning has already been logged for this URL.
    insecure: isSecure && !isSelfSigned ? undefined : true,
    replaceAfterMs: durationOrNever(settings, "replace-after"),
    removeAfterMs: durationOrNever(settings, "remove-after"),
    priority: settings.number("priority"),
  };
  return {
    peer,
    selfSignedCertificate: isSelfSigned ? selfSignedRequest(settings, "peer", [...urls, ...advertised]) : undefined,
  };
}

/** Reads the keys in join-key-file, one per line. Throws ExitError (usage). */
function readJoinKeys(settings: SettingsReader): readonly string[] | undefined {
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
export function durationOrNever(settings: SettingsReader, name: string): number | undefined {
  const ms = settings.number(name);
  return ms === 0 ? Number.POSITIVE_INFINITY : ms;
}

/**
 * Returns the certificate that this member presents on outgoing peer connections. It may be valid
 * for client authentication only.
 */
function parsePeerClientCert(
  settings: SettingsReader,
  peerCertFile: string | undefined,
): NonNullable<PeerOptions["tls"]>["client"] {
  const cert = settings.text("peer-client-cert-file");
  const key = settings.text("peer-client-key-file");
  checkBothOrNeither("peer-client-cert-file", cert, "peer-client-key-file", key);
  if (cert === undefined || key === undefined) return undefined;
  if (peerCertFile === undefined)
    throw usageError("peer-client-cert-file requires peer-cert-file, which this member presents on incoming peer connections");
  const ca = settings.text("peer-trusted-ca-file");
  const isRestricted = ["cn", "hostname", "uri"].some(
    (kind) => readAllowList(settings, `peer-cert-allowed-${kind}`) !== undefined,
  );
  if (ca !== undefined && ca === settings.text("trusted-ca-file") && !isRestricted)
    settings.warn(
      "with peer-client-cert-file, any client certificate from this CA is accepted as a peer, so your clients could overwrite all data. Set peer-cert-allowed-cn, or use a separate CA for members",
    );
  return { cert, key };
}

const SETTING_BY_RULE: Readonly<Record<string, string>> = {
  certHosts: "peer-cert-allowed-hostname",
  certNames: "peer-cert-allowed-cn",
  certUris: "peer-cert-allowed-uri",
  crl: "peer-crl-file",
};

function parseCertRules(
  settings: SettingsReader,
): Pick<NonNullable<PeerOptions["tls"]>, "certHosts" | "certNames" | "certUris" | "crl"> {
  const certHosts = readAllowList(settings, "peer-cert-allowed-hostname");
  const certNames = readAllowList(settings, "peer-cert-allowed-cn");
  checkMutuallyExclusive("peer-cert-allowed-cn", certNames, "peer-cert-allowed-hostname", certHosts);
  return {
    certHosts,
    certNames,
    certUris: readAllowList(settings, "peer-cert-allowed-uri"),
    crl: settings.text("peer-crl-file"),
  };
}

/** Returns undefined if every name is allowed. */
export function readAllowList(settings: SettingsReader, setting: string): readonly string[] | undefined {
  const names = settings.list(setting) ?? [];
  return names.length === 0 ? undefined : names;
}

/** Throws ExitError (usage) if both settings are given. They are mutually exclusive in etcd too. */
export function checkMutuallyExclusive(firstName: string, firstValue: unknown, secondName: string, secondValue: unknown): void {
  if (firstValue !== undefined && secondValue !== undefined)
    throw usageError(`${firstName} and ${secondName} are mutually exclusive`);
}

/** Throws ExitError (usage) if only one file of a pair is given. */
export function checkBothOrNeither(
  firstName: string,
  firstValue: string | undefined,
  secondName: string,
  secondValue: string | undefined,
): void {
  if ((firstValue === undefined) !== (secondValue === undefined))
    throw usageError(
      `${firstValue === undefined ? secondName : firstName} requires ${firstValue === undefined ? firstName : secondName}`,
    );
}

/**
 * Parses "NAME=URL,...", in which a member with several URLs appears once for each. Throws
 * ExitError (usage).
 */
export function parseInitialCluster(list: string | undefined): MemberAddressList | undefined {
  if (list === undefined) return undefined;
  const urls = new Map<string, ListenUrl[]>();
  for (const entry of list.split(",")) {
    const [, member, url] = /^\s*([^=]+)=(.+?)\s*$/.exec(entry) ?? [];
    if (member === undefined || url === undefined)
      throw usageError(`initial-cluster: invalid entry ${JSON.stringify(entry)}; expected NAME=URL`);
    urls.set(member, [...(urls.get(member) ?? []), parseListenUrl(url, "initial-cluster")]);
  }
  const members = [...urls].map(([name, memberUrls]) => [name, toAddressList(memberUrls)] as const);
  return Object.fromEntries(members.length === 1 ? members.map(([name, address]) => [name, toDialable(address)]) : members);
}

/** Like parseInitialCluster(), but also throws ExitError (usage) if `name` is not among the members. */
export function parseBootstrapMembers(list: string | undefined, name: string): MemberAddressList | undefined {
  const members = parseInitialCluster(list);
  if (members !== undefined && !Object.hasOwn(members, name))
    throw usageError(`initial-cluster does not include this member, ${name}`);
  return members;
}

/**
 * Returns the addresses through which this node joins a cluster, or undefined if it joins none.
 * `existing` lists the members of an existing cluster.
 */
export function parseJoinAddresses(
  settings: SettingsReader,
  existing: MemberAddressList | undefined,
  name: string,
): readonly string[] | undefined {
  const urls = settings.list("join");
  if (urls !== undefined)
    return urls.map((url) => toAddressList([parseListenUrl(url.includes("://") ? url : `http://${url}`, "join")]));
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
