/**
 * Sends HTTP requests through the proxy that HTTPS_PROXY, HTTP_PROXY and NO_PROXY select. An agent's `proxyEnv` would not do:
 * it cannot abort a pending CONNECT, ignores `ca` for the proxy, and matches no CIDR ranges or subdomains of a plain name.
 */
import { once } from "node:events";
import type { ClientRequest, IncomingMessage, OutgoingHttpHeaders } from "node:http";
import type { RequestOptions } from "node:https";
import type { Socket } from "node:net";
import { isLoopback } from "./address.ts";
import { connectTls, createBlockList, isIP } from "../node-builtins.ts";

/** The values of HTTP_PROXY, HTTPS_PROXY and NO_PROXY. */
export interface ProxyVariables {
  readonly http?: string | undefined;
  readonly https?: string | undefined;
  readonly bypass?: string | undefined;
}

/** The lowercase name of a variable takes precedence. */
export function readProxyVariables(env: Readonly<Record<string, string | undefined>>): ProxyVariables {
  const read = (name: string): string | undefined => env[name] || env[name.toUpperCase()] || undefined;
  return { http: read("http_proxy"), https: read("https_proxy"), bypass: read("no_proxy") };
}

/** Returns a request that the caller must end. */
export function createRequest(url: URL, options: RequestOptions): ClientRequest {
  // An error after the response has begun also ends its body, and is reported from there.
  return (url.protocol === "https:" ? process.getBuiltinModule("node:https") : process.getBuiltinModule("node:http"))
    .request(url, options)
    .on("error", () => {});
}

/** Returns a request to the proxy itself, whose `path` and Host header name the target. */
export function createProxyRequest(proxy: URL, options: RequestOptions, headers: OutgoingHttpHeaders): ClientRequest {
  const credentials = Buffer.from(`${decodeURIComponent(proxy.username)}:${decodeURIComponent(proxy.password)}`);
  const authorization = proxy.username === "" ? {} : { "proxy-authorization": `Basic ${credentials.toString("base64")}` };
  // Node.js would take the TLS server name from the Host header.
  const servername = isIP(bareHostname(proxy)) === 0 ? proxy.hostname : "";
  return createRequest(new URL(proxy.origin), { ...options, servername, headers: { ...headers, ...authorization } });
}

/** Returns a TLS connection to the URL's host through the proxy, before its handshake. */
export async function openTunnel(proxy: URL, url: URL, options: Pick<RequestOptions, "ca" | "signal">): Promise<Socket> {
  const authority = `${url.hostname}:${url.port || 443}`;
  const request = createProxyRequest(
    proxy,
    { ...options, method: "CONNECT", path: authority, agent: false },
    { host: authority },
  );
  const [{ statusCode }, socket] = (await once(request.end(), "connect")) as [IncomingMessage, Socket];
  socket.on("error", () => {});
  if (statusCode !== 200) {
    socket.destroy();
    throw new Error(`proxy ${proxy.host} rejected CONNECT with HTTP status ${statusCode}`);
  }
  const host = bareHostname(url);
  return connectTls({ socket, ca: options.ca, host, ...(isIP(host) === 0 ? { servername: host } : {}) })
    .on("error", () => {})
    .once("close", () => socket.destroy());
}

/** Returns the proxy for a URL. Like Go's client, it bypasses the proxy for loopback addresses. */
export function proxyFor(url: URL, { http, https, bypass = "" }: ProxyVariables): URL | undefined {
  const text = url.protocol === "https:" ? https : http;
  const bypassed = bypass.toLowerCase().split(/[\s,]+/);
  if (text === undefined || isLoopback(url.hostname) || bypassed.some((entry) => matchesNoProxy(url, entry))) return undefined;
  const proxy = URL.parse(text.includes("://") ? text : `http://${text}`);
  if (proxy?.protocol === "http:" || proxy?.protocol === "https:") return proxy;
  throw new Error(`${url.protocol === "https:" ? "HTTPS_PROXY" : "HTTP_PROXY"} must be an http or https URL`);
}

/** An entry of NO_PROXY is "*", a CIDR range, or an address or a domain with an optional port. */
function matchesNoProxy(url: URL, entry: string): boolean {
  const host = bareHostname(url);
  if (entry === "*" || entry === host) return true;
  const [, network = "", bits] = /^(.+)\/(\d+)$/.exec(entry) ?? [];
  if (bits !== undefined) {
    const family = isIP(network);
    if (family === 0 || family !== isIP(host) || Number(bits) > (family === 4 ? 32 : 128)) return false;
    const [range, type] = [createBlockList(), family === 4 ? "ipv4" : "ipv6"] as const;
    range.addSubnet(network, Number(bits), type);
    return range.check(host, type);
  }
  const [, domain = "", port] = /^(?:\*?\.)?(.*?)(?::(\d+))?$/.exec(entry)!;
  if (domain === "" || (port !== undefined && port !== (url.port || (url.protocol === "https:" ? "443" : "80")))) return false;
  return url.hostname === domain || (isIP(host) === 0 && host.endsWith(`.${domain}`));
}

function bareHostname({ hostname }: URL): string {
  return hostname.replace(/^\[(.*)\]$/, "$1");
}
