/** Resolves the `peer` option: where the member listens, and whom it admits. */
import { existsSync } from "node:fs";
import { describeValue } from "../client/validation.ts";
import { invalidArgument, type Spell } from "../errors.ts";
import { isLoopback, isWildcard, parseMemberEndpoints, type MemberEndpoint } from "../host/network/address.ts";
import type { PeerListener } from "../node/context/node-options.ts";
import type { JoinKeys } from "../transport/join-key.ts";
import type { PeerOptions } from "./engine-options.ts";
import { readPeerCertificate, toPeerTlsConfig, type PeerAdmission, type PeerCertificateConfig } from "./peer-certificate.ts";

/** Minimum length of a join key. A shorter key could be brute-forced from a recorded handshake. */
const JOIN_KEY_LENGTH_MIN = 32;

/** The key is loaded only when a member starts (peer-credentials.ts), because that can create its file. */
const UNLOADED_USER_KEY: JoinKeys = { joinKeys: [], isUserKey: true };

interface ResolvedPeer {
  readonly listener: PeerListener;
  readonly certificate: PeerCertificateConfig | undefined;
}

/** Throws INVALID_ARGUMENT. */
export function resolvePeer(peer: PeerOptions): ResolvedPeer {
  if (peer.listen === false) return resolveDialOnlyPeer(peer);
  if (peer.listen === undefined)
    throw invalidArgument(
      "peer.listen",
      (spell) =>
        `must be "host:port", because ${spell("discovery")} is not set. ` +
        "If it should be, set D_ENGINE_DISCOVERY, or check the variable that holds its URL",
    );
  const listen = parsePeerAddress(peer.listen, "peer.listen");
  const advertise = peer.advertise ?? peer.listen;
  const advertised = parsePeerAddress(advertise, "peer.advertise");
  const hosts = advertised.flatMap((address) => ("host" in address ? [address.host] : []));
  if (hosts.some(isWildcard))
    throw invalidArgument(
      "peer.advertise",
      "peers cannot connect to a wildcard address; specify the address at which they reach this node",
    );
  const isExposed = listen.some((address) => "host" in address && !isLoopback(address.host));
  const joinKeys = resolveJoinKeys(peer);
  const isEncrypted = peer.tls !== undefined || joinKeys !== undefined;
  if (peer.insecure !== true) {
    const risk = "anyone who can reach the peer port";
    if (isExposed && !isEncrypted)
      throw invalidArgument(
        "peer.tls",
        (spell) => `${risk} can rewrite the log: listening beyond loopback ${adviseProtection(spell)}`,
      );
    if (isExposed && peer.tls?.optional === true)
      throw invalidArgument(
        "peer.tls.optional",
        (spell) => `true lets ${risk} rewrite the log, so it requires ${spell("peer.insecure", true)}`,
      );
    if (peer.tls?.rejectUnauthorized === false)
      throw invalidArgument(
        "peer.tls.rejectUnauthorized",
        (spell) => `false lets ${risk} rewrite the log, so it requires ${spell("peer.insecure", true)}`,
      );
  }
  if (isEncrypted && [...listen, ...advertised].some((address) => "path" in address))
    throw invalidArgument(
      joinKeys === undefined ? "peer.tls" : "peer.joinKey",
      "peer connections over a Unix socket are not encrypted; omit this option or listen on a TCP address",
    );
  const certificate = peer.tls === undefined ? undefined : readPeerCertificate(peer.tls, hosts[0] ?? "");
  const keys = joinKeys ?? (peer.insecure === true ? undefined : UNLOADED_USER_KEY);
  const tls = certificate === undefined ? keys : toPeerTlsConfig(certificate);
  return { listener: { listen: peer.listen, advertise, isAdvertised: peer.advertise !== undefined, tls }, certificate };
}

function adviseProtection(spell: Spell): string {
  return `requires ${spell("peer.tls")}, ${spell("peer.joinKey")} (D_ENGINE_PEER_JOIN_KEY), or ${spell("peer.insecure", true)}`;
}

function parsePeerAddress(text: unknown, argument: string): readonly MemberEndpoint[] {
  const endpoints = typeof text === "string" ? parseMemberEndpoints(text) : undefined;
  if (endpoints === undefined) throw invalidArgument(argument, `must be "host:port", got ${describeValue(text)}`);
  return endpoints;
}

function resolveDialOnlyPeer(peer: PeerOptions): ResolvedPeer {
  if (peer.advertise !== undefined)
    throw invalidArgument("peer.advertise", (spell) => `cannot be combined with ${spell("peer.listen", false)}`);
  const joinKeys = resolveJoinKeys(peer);
  const isVerified =
    joinKeys !== undefined || (peer.tls !== undefined && peer.tls.rejectUnauthorized !== false && peer.tls.optional !== true);
  if (!isVerified && peer.insecure !== true)
    throw invalidArgument(
      "peer.tls",
      (spell) => `whoever responds at a peer's address can rewrite the log: dialing ${adviseProtection(spell)}`,
    );
  const certificate = peer.tls && readPeerCertificate(peer.tls, undefined);
  const tls = certificate === undefined ? joinKeys : toPeerTlsConfig(certificate);
  return { listener: { listen: undefined, advertise: "", isAdvertised: true, tls }, certificate };
}

function resolveJoinKeys({ joinKey, tls }: PeerOptions): JoinKeys | undefined {
  if (joinKey !== undefined && tls !== undefined)
    throw invalidArgument("peer.joinKey", "cannot be combined with peer certificates; specify only one of the two");
  return joinKey === undefined ? undefined : { joinKeys: toJoinKeys(joinKey) };
}

export function toJoinKeys(joinKey: string | readonly string[]): string[] {
  return [joinKey].flat().map((key) => (typeof key === "string" ? key.trim() : ""));
}

/** Throws INVALID_ARGUMENT, without ever revealing the key. */
export function checkJoinKeys(joinKey: string | readonly string[]): void {
  const joinKeys = toJoinKeys(joinKey);
  // Any listed key grants access, so reject guessable ones: a path, a comment or a PEM header line.
  if (joinKeys.some((key) => existsSync(key)))
    throw invalidArgument("peer.joinKey", "is a file path; pass the contents of the file instead");
  if (joinKeys.length > 0 && joinKeys.every((key) => key.length >= JOIN_KEY_LENGTH_MIN && !/^#|\s/.test(key))) return;
  const reason =
    `must be a random string of at least ${JOIN_KEY_LENGTH_MIN} characters without whitespace or comments; ` +
    "generate one with `openssl rand -hex 32`";
  throw invalidArgument("peer.joinKey", reason);
}

export function getPeerAdmission(peer: PeerOptions | undefined): PeerAdmission {
  if (peer === undefined || peer.joinKey !== undefined || (peer.tls === undefined && peer.insecure !== true)) return "members";
  if (peer.tls === undefined || peer.tls.rejectUnauthorized === false || peer.tls.optional === true) return "anyone";
  return (peer.tls.certNames ?? peer.tls.certHosts ?? peer.tls.certUris) === undefined ? "ca" : "members";
}
