/** Parses and formats "host:port" addresses and Unix socket paths, and detects loopback hosts. */
import { isIPv4, isIPv6 } from "../node-builtins.ts";
import { SOCKET_PATH_BYTES_MAX } from "../limits.ts";

/** Maximum length of a "host:port" address. It fits the longest DNS name (253 characters) and a port. */
const ADDRESS_LENGTH_MAX = 300;
/** Maximum length of one member's endpoint list. It must fit in a member's record (MEMBER_TEXT_LENGTH_MAX). */
const MEMBER_ENDPOINTS_LENGTH_MAX = 1_000;

export interface Address {
  /** A lower-case hostname, an IPv4 address, or an IPv6 address without brackets. */
  readonly host: string;
  readonly port: number;
}

const HOST_LENGTH_MAX = 253;
const LABEL = /^[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?$/;

/**
 * Parses an address such as "db-1:2380", "10.0.0.1:2380" or "[::1]:2380". Returns undefined if it
 * is malformed. Port 0 is accepted and left to the caller to validate.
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

/** The inverse of parseAddress(). */
export function formatAddress(address: Address): string {
  // The first call to isIPv6() in each thread spends 10 ms compiling a regular expression.
  return address.host.includes(":") && isIPv6(address.host)
    ? `[${address.host}]:${address.port}`
    : `${address.host}:${address.port}`;
}

/** A Unix domain socket, reachable only from this host. */
export interface SocketPath {
  readonly path: string;
}

/** One of a member's endpoints. A member listens on all of them, and peers try them in order. */
export type MemberEndpoint = Address | SocketPath;

export function isSocketPath(path: string): boolean {
  return path !== "" && !path.includes("\0") && new TextEncoder().encode(path).length <= SOCKET_PATH_BYTES_MAX;
}

/**
 * Parses a comma-separated list of "host:port" and "unix:PATH" endpoints. Returns undefined if any
 * is malformed.
 */
export function parseMemberEndpoints(text: string): readonly MemberEndpoint[] | undefined {
  const endpoints = text.split(",").map((item): MemberEndpoint | undefined => {
    if (!item.startsWith("unix:")) return parseAddress(item);
    const path = item.slice("unix:".length);
    return isSocketPath(path) ? { path } : undefined;
  });
  return endpoints.every((endpoint) => endpoint !== undefined) ? endpoints : undefined;
}

/** The inverse of parseMemberEndpoints(). */
export function formatMemberEndpoints(endpoints: readonly MemberEndpoint[]): string {
  return endpoints.map((endpoint) => ("path" in endpoint ? `unix:${endpoint.path}` : formatAddress(endpoint))).join(",");
}

/** Returns whether the value is a list of endpoints that peers can dial, which rules out port 0. */
export function areDialable(text: unknown): text is string {
  if (typeof text !== "string" || text.length > MEMBER_ENDPOINTS_LENGTH_MAX) return false;
  return (
    parseMemberEndpoints(text)?.every((endpoint) => "path" in endpoint || (endpoint.port !== 0 && !isWildcard(endpoint.host))) ===
    true
  );
}

/** Returns whether two endpoint lists overlap. An empty string has no endpoints. */
export function endpointsOverlap(a: string, b: string): boolean {
  const endpoints = new Set(a === "" ? [] : a.split(","));
  return b.split(",").some((endpoint) => endpoints.has(endpoint));
}

/** Returns whether one list has all endpoints of the other. Machines may share a part of their addresses, such as an alias. */
export function isSameListener(a: string, b: string): boolean {
  const first = a.split(",");
  const second = b.split(",");
  return a !== "" && (first.every((each) => second.includes(each)) || second.every((each) => first.includes(each)));
}

/** Removes the endpoints that `own` has too, because they lead back to this member. Keeps them if there are no others. */
export function withoutSharedEndpoints(address: string, own: string): string {
  const others = address.split(",").filter((endpoint) => !own.split(",").includes(endpoint));
  return others.length === 0 ? address : others.join(",");
}

/** Returns whether the host is a wildcard for all local addresses. */
export function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || host === "::";
}

/**
 * Returns whether the host is loopback: "localhost", 127.0.0.0/8, ::1, or an IPv4-mapped loopback
 * address.
 */
export function isLoopback(host: string): boolean {
  const name = host.toLowerCase().replace(/^\[(.*)\]$/, "$1");
  if (name === "localhost") return true;
  if (isIPv4(name)) return name.startsWith("127.");
  return isIPv6(name) && isLoopbackV6(name);
}

function isLoopbackV6(host: string): boolean {
  const mapped = /^(?:::|(?:0{1,4}:){5})ffff:(\d+\.\d+\.\d+\.\d+)$/.exec(host);
  if (mapped !== null) return (mapped[1] as string).startsWith("127.");
  // ::1 has many spellings, but all reduce to a final "1" once zeros and colons are removed.
  return !host.includes(".") && !host.includes("%") && host.endsWith("1") && host.replace(/[0:]/g, "") === "1";
}

function isHostName(host: string): boolean {
  if (host.length === 0 || host.length > HOST_LENGTH_MAX) return false;
  if (isIPv4(host)) return true;
  const labels = host.replace(/\.$/, "").split(".");
  // A name of only digits and dots is a malformed IPv4 address.
  return labels.every((label) => LABEL.test(label)) && !/^[\d.]+$/.test(host);
}

/** Returns the hosts of the endpoints that are not Unix sockets. */
export function hostsOf(endpoints: readonly MemberEndpoint[]): readonly string[] {
  return endpoints.flatMap((endpoint) => ("host" in endpoint ? [endpoint.host] : []));
}
