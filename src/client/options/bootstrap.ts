/**
 * Validates the bootstrap list against this member's other options. Mismatched lists on different
 * members cannot be detected here; the members detect and log that while waiting for each other
 * (node/members/founding-report.ts).
 */
import { isIP } from "node:net";
import { isMemberName } from "../../core/raft/configuration-codec.ts";
import { invalidArgument } from "../../errors.ts";
import { FOUNDING_LIST_MAX } from "../../node/members/founding-list.ts";
import type { PeerListener } from "../../node/context/node-options.ts";
import { formatMemberPlaces, isLoopback, parseMemberPlaces, type MemberPlace } from "../../host/address.ts";
import { describeValue } from "../checks.ts";

/** Throws INVALID_ARGUMENT. */
export function checkName(name: unknown, argument: string): void {
  if (!isMemberName(name)) {
    throw invalidArgument(
      argument,
      `must be a string of 1 to 255 characters without control characters, "=" or ",", got ${describeValue(name)}`,
    );
  }
}

/** Throws INVALID_ARGUMENT. Returns a copy of the list. */
export function checkJoin(
  join: unknown,
  own: { readonly peer: PeerListener | undefined; readonly bootstrap: unknown },
): readonly string[] {
  const isAddress = (text: unknown): boolean =>
    typeof text === "string" && parseMemberPlaces(text)?.every((place) => "path" in place || place.port !== 0) === true;
  if (!Array.isArray(join) || join.length === 0 || join.length > FOUNDING_LIST_MAX || !join.every(isAddress))
    throw invalidArgument(
      "join",
      `must be an array of 1 to ${FOUNDING_LIST_MAX} "host:port" addresses, got ${describeValue(join)}`,
    );
  if (own.peer === undefined) throw invalidArgument("peer", "peer.listen is required to join a cluster");
  if (own.bootstrap !== undefined)
    throw invalidArgument("join", "cannot be combined with `bootstrap`: a node either creates a cluster or joins one");
  return [...(join as readonly string[])];
}

export interface OwnMember {
  readonly name: string | undefined;
  readonly peer: PeerListener | undefined;
}

/** Throws INVALID_ARGUMENT. */
export function checkBootstrap(bootstrap: Readonly<Record<string, string>>, own: OwnMember): void {
  if (typeof bootstrap !== "object" || bootstrap === null || Array.isArray(bootstrap))
    throw invalidArgument("bootstrap", `must be { name: "host:port", ... }, got ${describeValue(bootstrap)}`);
  const entries = Object.entries(bootstrap);
  if (entries.length === 0 || entries.length > FOUNDING_LIST_MAX)
    throw invalidArgument("bootstrap", `must have 1 to ${FOUNDING_LIST_MAX} members, got ${entries.length}`);
  for (const [member, address] of entries) {
    checkName(member, "bootstrap");
    const places = typeof address === "string" ? parseMemberPlaces(address) : undefined;
    if (places === undefined || places.some((place) => "port" in place && place.port === 0))
      throw invalidArgument("bootstrap", `address of ${member} must be "host:port", got ${describeValue(address)}`);
  }
  if (new Set(entries.map(([, address]) => address)).size !== entries.length)
    throw invalidArgument("bootstrap", "two members have the same address");
  const { name, peer } = own;
  if (name === undefined || !Object.hasOwn(bootstrap, name)) {
    throw invalidArgument("name", `must be one of the members in \`bootstrap\`: ${entries.map(([member]) => member).join(", ")}`);
  }
  if (entries.length > 1 && peer === undefined)
    throw invalidArgument("peer", "peer.listen is required for a multi-member cluster");
  if (peer !== undefined) checkOwnAddress({ name, address: bootstrap[name] ?? "", peer });
}

/** Peers dial the address in the list, so a member that listened elsewhere would wait for them forever. */
function checkOwnAddress(own: { readonly name: string; readonly address: string; readonly peer: PeerListener }): void {
  const { name, address, peer } = own;
  const { isAdvertised } = peer;
  const said = parseMemberPlaces(isAdvertised ? peer.advertise : peer.listen) ?? [];
  const isSame = (listed: MemberPlace): boolean =>
    said.some((place) => (isAdvertised ? isEqual(listed, place) : mayBeOne(listed, place)));
  if (parseMemberPlaces(address)?.every(isSame) === true) return;
  const moved = "if the member has moved since the cluster was created, omit `bootstrap` and it will advertise its new address";
  if (isAdvertised) {
    throw invalidArgument(
      "peer.advertise",
      `${peer.advertise} does not match ${address}, which \`bootstrap\` lists for ${name} and peers will dial; make them the same, or, ${moved}`,
    );
  }
  throw invalidArgument(
    "peer.listen",
    `${peer.listen} does not match ${address}, which \`bootstrap\` lists for ${name} and peers will dial; listen on that address, or set peer.advertise: "${address}" if it routes to this node; ${moved}`,
  );
}

function isEqual(one: MemberPlace, other: MemberPlace): boolean {
  return formatMemberPlaces([one]) === formatMemberPlaces([other]);
}

/** Returns whether two addresses may be the same. A hostname may resolve to any IP address. */
function mayBeOne(one: MemberPlace, other: MemberPlace): boolean {
  if (isEqual(one, other)) return true;
  if ("path" in one || "path" in other || one.port !== other.port) return false;
  if (isLoopback(one.host) || isLoopback(other.host))
    return one.host === "localhost" ? isLoopback(other.host) : other.host === "localhost" && isLoopback(one.host);
  return isIP(one.host) === 0 || isIP(other.host) === 0;
}
