/**
 * Addresses of the form "host:port", paths of sockets in the file system, and the question which
 * hosts only this machine can reach.
 */
import { isIP, isIPv4, isIPv6 } from "node:net";

/** A host and a port. */
export interface Address {
  /** A name, an IPv4 address, or an IPv6 address without its brackets. Names are in lower case. */
  readonly host: string;
  readonly port: number;
}

const ADDRESS_LENGTH_MAX = 300;
const HOST_LENGTH_MAX = 253;
const LABEL = /^[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?$/;

/**
 * Reads an address such as "db-1:2380", "10.0.0.1:2380" or "[::1]:2380". Returns undefined for any
 * other text. Port 0 is accepted; the caller decides whether it makes sense.
 */
export function parseAddress(text: string): Address | undefined {
  if (text.length > ADDRESS_LENGTH_MAX) return undefined;
  const parts = /^(?:\[([^\]]*)\]|([^:[\]]*)):(\d{1,5})$/.exec(text);
  if (parts === null) return undefined;
  const [, bracketed, plain, digits] = parts;
  const port = Number(digits);
  if (port > 65_535) return undefined;
  if (bracketed !== undefined) return isIPv6(bracketed) ? { host: bracketed.toLowerCase(), port } : undefined;
  const host = (plain ?? "").toLowerCase();
  return isHostName(host) ? { host, port } : undefined;
}

/** Writes an address in the form that parseAddress() reads. */
export function formatAddress(address: Address): string {
  // The first call of isIPv6() compiles a pattern for 10 ms, in each thread.
  return address.host.includes(":") && isIPv6(address.host)
    ? `[${address.host}]:${address.port}`
    : `${address.host}:${address.port}`;
}

/** A socket in the file system, which only this machine can reach. */
export interface SocketPath {
  readonly path: string;
}

/**
 * A place at which a member can be reached. A member listens at all of its places, and others try
 * them one after another.
 */
export type MemberPlace = Address | SocketPath;

/** The longest path of a socket that every operating system accepts. */
const PATH_BYTES_MAX = 103;

/** Tells whether the operating system accepts the path for a socket. */
export function isSocketPath(path: string): boolean {
  return path !== "" && !path.includes("\0") && new TextEncoder().encode(path).length <= PATH_BYTES_MAX;
}

/**
 * Reads "host:port", "unix:PATH", or several of them with commas in between. Returns undefined if
 * one of them is neither.
 */
export function parseMemberPlaces(text: string): readonly MemberPlace[] | undefined {
  const places = text.split(",").map((each): MemberPlace | undefined => {
    if (!each.startsWith("unix:")) return parseAddress(each);
    const path = each.slice("unix:".length);
    return isSocketPath(path) ? { path } : undefined;
  });
  return places.every((place) => place !== undefined) ? places : undefined;
}

/** Writes places in the form that parseMemberPlaces() reads. */
export function formatMemberPlaces(places: readonly MemberPlace[]): string {
  return places.map((place) => ("path" in place ? `unix:${place.path}` : formatAddress(place))).join(",");
}

/** The longest text with the places of one member. */
const PLACES_LENGTH_MAX = 1_000;

/** Tells whether the value names places that others can dial. So each has a port. */
export function areDialable(text: unknown): text is string {
  if (typeof text !== "string" || text.length > PLACES_LENGTH_MAX) return false;
  return parseMemberPlaces(text)?.every((place) => "path" in place || (place.port !== 0 && !isWildcard(place.host))) === true;
}

/** Tells whether two texts have a place in common. An empty text has none. */
export function sharePlace(one: string, other: string): boolean {
  const places = new Set(one === "" ? [] : one.split(","));
  return other.split(",").some((place) => places.has(place));
}

/** Tells whether a host stands for every address of this machine. */
export function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || host === "::";
}

/**
 * Tells whether only this machine can reach the host: "localhost", 127.0.0.0/8, ::1, and IPv4
 * loopback addresses written as IPv6.
 */
export function isLoopback(host: string): boolean {
  const name = host.toLowerCase().replace(/^\[(.*)\]$/, "$1");
  if (name === "localhost") return true;
  switch (isIP(name)) {
    case 4:
      return name.startsWith("127.");
    case 6:
      return isLoopbackV6(name);
    default:
      return false;
  }
}

function isLoopbackV6(host: string): boolean {
  const mapped = /^(?:::|(?:0{1,4}:){5})ffff:(\d+\.\d+\.\d+\.\d+)$/.exec(host);
  if (mapped !== null) return (mapped[1] as string).startsWith("127.");
  // The address ::1 has many spellings. Without zeros and colons, only its last digit is left.
  return !host.includes(".") && !host.includes("%") && host.endsWith("1") && host.replace(/[0:]/g, "") === "1";
}

function isHostName(host: string): boolean {
  if (host.length === 0 || host.length > HOST_LENGTH_MAX) return false;
  if (isIPv4(host)) return true;
  const labels = host.replace(/\.$/, "").split(".");
  // A name of only digits and dots is an IPv4 address with an error.
  return labels.every((label) => LABEL.test(label)) && !/^[\d.]+$/.test(host);
}
