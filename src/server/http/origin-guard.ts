/**
 * Refuses HTTP requests that a foreign web page makes a browser send. A browser says where a
 * request comes from in the headers Origin and Sec-Fetch-Site. A page may also make its own name
 * resolve to this machine. Then the Host header has that foreign name.
 */
import { isIP } from "node:net";
import type { HttpCall } from "./http-call.ts";

/** In `allowedHosts` and `allowedOrigins`, this allows all. */
const ANY = "*";

/**
 * Matches names that nobody can register in the public DNS, so that no foreign page has one: those
 * without a dot, such as node1, and those that end as names of private networks do.
 */
const PRIVATE_NAME = /^[^.]+$|\.(?:localhost|local|internal|test|svc|home\.arpa)$/;

/** The names that are allowed besides addresses and private names. */
export interface GuardOptions {
  readonly allowedHosts: readonly string[];
  readonly allowedOrigins: readonly string[];
  /** Returns URLs of this server. Their hosts are allowed. */
  readonly advertised: () => readonly string[];
}

/** Returns the reason why a request is refused, or undefined if it is accepted. */
export function refusalOf(
  call: Pick<HttpCall, "host" | "isSecure" | "header">,
  options: GuardOptions,
): { readonly status: number; readonly reason: string } | undefined {
  const host = hostName(call.host);
  // HTTP/1.0 needs no Host header, and HAProxy's health checks send none. Browsers always do.
  if (host === undefined && call.host !== "")
    return { status: 400, reason: "the Host header must be a host, or a host and a port" };
  // Under TLS the browser has compared the name with the certificate. So a page whose own name
  // resolves to this machine gets no connection.
  if (!call.isSecure && host !== undefined && !isOwnHost(host, options))
    return {
      status: 421,
      reason: "the Host header must be an address, a private name, an advertised name, or one of allowedHosts (--allowed-hosts)",
    };
  const origin = call.header("origin");
  if (origin !== undefined && !isOwnOrigin(origin, call.host, options)) {
    return { status: 403, reason: "the Origin header must be this server or one of allowedOrigins (--allowed-origins)" };
  }
  const site = call.header("sec-fetch-site");
  const isAllowed = options.allowedOrigins.includes(ANY) || (origin !== undefined && options.allowedOrigins.includes(origin));
  if (!isAllowed && (site === "cross-site" || site === "same-site")) {
    return { status: 403, reason: "the request comes from another site" };
  }
  return undefined;
}

/**
 * Tells whether a request comes from a page of this very origin, from the address bar, or from a
 * client that is no browser. Another port of the same host is another origin.
 */
export function isFromOwnPage(call: Pick<HttpCall, "host" | "isSecure" | "header">): boolean {
  const site = call.header("sec-fetch-site");
  if (site !== undefined && site !== "same-origin" && site !== "none") return false;
  const origin = call.header("origin");
  if (origin === undefined) return true;
  const host = call.host.toLowerCase();
  // A proxy that ends TLS passes requests of an https origin on in clear text.
  return origin === `https://${host}` || (!call.isSecure && origin === `http://${host}`);
}

/** Matches an IPv6 address in brackets, an IPv4 address or a name, and then perhaps a port. */
const HOST = /^(?:\[([0-9a-f:.]+)(?:%[\w.~-]+)?\]|([a-z0-9._-]+))(?::\d{0,5})?$/;

/**
 * Returns the host of a Host header, without port and brackets. Returns undefined for other texts,
 * because the end of an invalid text must not make it an allowed one.
 */
function hostName(text: string): string | undefined {
  const [, address, name] = HOST.exec(text.toLowerCase()) ?? [];
  if (address !== undefined) return isIP(address) === 6 ? address : undefined;
  return name?.replace(/\.$/, "");
}

function isOwnHost(name: string, options: GuardOptions): boolean {
  if (PRIVATE_NAME.test(name) || isIP(name) !== 0) return true;
  if (options.allowedHosts.some((allowed) => allowed === ANY || hostName(allowed) === name)) return true;
  return options.advertised().some((url) => URL.canParse(url) && hostName(new URL(url).host) === name);
}

function isOwnOrigin(origin: string, host: string, options: GuardOptions): boolean {
  if (options.allowedOrigins.includes(ANY) || options.allowedOrigins.includes(origin)) return true;
  if (!URL.canParse(origin)) return false;
  return new URL(origin).host === host.toLowerCase();
}
