/**
 * Rejects HTTP requests that a cross-origin page makes a browser send (CSRF). Browsers identify a
 * request's source in the Origin and Sec-Fetch-Site headers. A page may also point its own name at
 * this machine (DNS rebinding), in which case the Host header carries that name.
 */
import { isIP } from "node:net";
import type { HttpCall } from "./http-call.ts";

/** Wildcard for `allowedHosts` and `allowedOrigins`. */
const ANY = "*";

/**
 * Matches names that cannot be registered in public DNS, and so cannot belong to an outside page:
 * dotless names such as node1, and names with a private-network suffix.
 */
const PRIVATE_NAME = /^[^.]+$|\.(?:localhost|local|internal|test|svc|home\.arpa)$/;

const BAD_HOST =
  "Host header must be an IP address, a private name, an advertised name, or listed in allowedHosts (--allowed-hosts)";
const BAD_ORIGIN =
  "Origin header must match this server or be listed in allowedOrigins (--allowed-origins); " +
  "a reverse proxy must forward the Host header with its port";

/** Names allowed in addition to IP addresses and private names. */
export interface OriginGuardOptions {
  readonly allowedHosts: readonly string[];
  readonly allowedOrigins: readonly string[];
  /** Returns this server's URLs, whose hosts are allowed. */
  readonly advertised: () => readonly string[];
}

/** Returns why a request is rejected, or undefined if it is accepted. Other sites may link to a page that `isLinkable`. */
export function checkRequestOrigin(
  call: Pick<HttpCall, "host" | "isSecure" | "header">,
  options: OriginGuardOptions,
  isLinkable = false,
): { readonly status: number; readonly reason: string } | undefined {
  const host = parseHostName(call.host);
  // HTTP/1.0 needs no Host header, and HAProxy's health checks send none. Browsers always do.
  if (host === undefined && call.host !== "") return { status: 400, reason: "invalid Host header: expected host or host:port" };
  // With TLS, the browser has verified the name against the certificate, so a DNS rebinding page
  // cannot connect.
  if (!call.isSecure && host !== undefined && !isAllowedHost(host, options)) return { status: 421, reason: BAD_HOST };
  const origin = call.header("origin");
  const isAllowed = options.allowedOrigins.includes(ANY) || (origin !== undefined && options.allowedOrigins.includes(origin));
  if (origin !== undefined && !isAllowed && !matchesHost(origin, call)) return { status: 403, reason: BAD_ORIGIN };
  const site = call.header("sec-fetch-site");
  if (!isAllowed && !isLinkable && (site === "cross-site" || site === "same-site")) {
    return { status: 403, reason: "cross-site request rejected" };
  }
  return undefined;
}

/**
 * Returns whether a request comes from a same-origin page, the address bar, or a non-browser
 * client. Another port on the same host is a different origin.
 */
export function isSameOrigin(call: Pick<HttpCall, "host" | "isSecure" | "header">): boolean {
  const site = call.header("sec-fetch-site");
  if (site !== undefined && site !== "same-origin" && site !== "none") return false;
  const origin = call.header("origin");
  if (origin === undefined) return true;
  // A TLS-terminating proxy forwards requests from an https origin in plaintext.
  return (origin.startsWith("https:") || (!call.isSecure && origin.startsWith("http:"))) && matchesHost(origin, call);
}

/**
 * Proxies drop the port from the Host header, or add their own. The port is therefore compared only if the browser has not
 * confirmed the origin, which it does for HTTPS and localhost. The name must always match, because of DNS rebinding.
 */
function matchesHost(origin: string, call: Pick<HttpCall, "host" | "header">): boolean {
  if (!URL.canParse(origin) || parseHostName(call.host) === undefined) return false;
  const source = new URL(origin);
  const target = `${source.protocol}//${call.host}`;
  const part = call.header("sec-fetch-site") === "same-origin" ? "hostname" : "host";
  return URL.canParse(target) && new URL(target)[part] === source[part];
}

/** Matches a bracketed IPv6 address, an IPv4 address or a name, with an optional port. */
const HOST = /^(?:\[([0-9a-f:.]+)(?:%[\w.~-]+)?\]|([a-z0-9._-]+))(?::\d{0,5})?$/;

/**
 * Returns the host of a Host header, without port or brackets. Returns undefined for a malformed
 * value, so that its suffix cannot make it pass as an allowed host.
 */
function parseHostName(text: string): string | undefined {
  const [, address, name] = HOST.exec(text.toLowerCase()) ?? [];
  if (address !== undefined) return isIP(address) === 6 ? address : undefined;
  return name?.replace(/\.$/, "");
}

function isAllowedHost(name: string, options: OriginGuardOptions): boolean {
  if (PRIVATE_NAME.test(name) || isIP(name) !== 0) return true;
  if (options.allowedHosts.some((allowed) => allowed === ANY || parseHostName(allowed) === name)) return true;
  return options.advertised().some((url) => URL.canParse(url) && parseHostName(new URL(url).host) === name);
}
