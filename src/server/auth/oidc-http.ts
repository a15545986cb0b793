/**
 * Fetches the JSON documents of an OpenID Connect issuer. It uses node:http rather than fetch(),
 * which takes neither a CA nor, before Node.js 24, a proxy.
 */
import { once } from "node:events";
import type { ClientRequest, IncomingMessage, OutgoingHttpHeaders } from "node:http";
import type { RequestOptions } from "node:https";
import { BlockList, isIP, type Socket } from "node:net";
import { pipeline, type Readable } from "node:stream";
import { connect as connectTls } from "node:tls";
import { nodeHttp } from "../../host/node-http.ts";
import { messageOf } from "../../errors.ts";
import { isLoopback } from "../../host/address.ts";
import { isSafeUrl, type ResolvedOidcOptions, type ProxyVariables } from "./auth-options.ts";
import { OIDC_DOCUMENT_BYTES_MAX, OIDC_REDIRECTS_MAX } from "../limits.ts";

const REDIRECT_STATUSES: ReadonlySet<number | undefined> = new Set([301, 302, 303, 307, 308]);
/** Web application firewalls commonly block requests without a user agent. */
const HEADERS = { accept: "application/json, application/jwk-set+json", "accept-encoding": "gzip", "user-agent": "d-engine" };

export type JsonDocument = Readonly<Record<string, unknown>>;

export interface FetchOptions extends Pick<ResolvedOidcOptions, "ca" | "proxy" | "allowHttp"> {
  readonly bearerToken: string | undefined;
  readonly signal: AbortSignal;
}

/** Follows redirects, but never from https to http. The bearer token is not sent on to another origin. */
export async function fetchDocument(initialUrl: URL, options: FetchOptions): Promise<JsonDocument> {
  let url = initialUrl;
  let { bearerToken } = options;
  try {
    for (let redirects = 0; redirects <= OIDC_REDIRECTS_MAX; redirects++) {
      const response = await get(url, { ...options, bearerToken });
      try {
        const { statusCode, headers } = response;
        if (statusCode === 200)
          return await readDocument(
            headers["content-encoding"] === "gzip"
              ? pipeline(response, process.getBuiltinModule("node:zlib").createUnzip(), () => {})
              : response,
          );
        if (!REDIRECT_STATUSES.has(statusCode) || headers.location === undefined) throw new Error(`HTTP status ${statusCode}`);
        const redirectUrl = resolveSecureUrl(headers.location, url, options);
        if (redirectUrl.origin !== url.origin) bearerToken = undefined;
        url = redirectUrl;
      } finally {
        response.destroy();
      }
    }
    throw new Error(`stopped after ${OIDC_REDIRECTS_MAX} redirects`);
  } catch (cause) {
    // For a host with several addresses, Node.js throws an AggregateError without a message.
    const reason = options.signal.aborted ? options.signal.reason : cause instanceof AggregateError ? cause.errors[0] : cause;
    throw new Error(`GET ${url.origin}${url.pathname}: ${messageOf(reason)}`, { cause });
  }
}

/** Resolves a URL that the response from `base` names. Throws if it is less secure than `base`. */
export function resolveSecureUrl(text: string, base: URL, { allowHttp }: Pick<ResolvedOidcOptions, "allowHttp">): URL {
  const url = new URL(text, base);
  if (url.protocol === "https:" || (base.protocol === "http:" && isSafeUrl(url.href, allowHttp))) return url;
  throw new Error(`${url.origin}${url.pathname} does not use https`);
}

export async function readDocument(body: Readable): Promise<JsonDocument> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of body as AsyncIterable<Buffer>) {
    if ((bytes += chunk.length) > OIDC_DOCUMENT_BYTES_MAX) throw new Error(`document exceeds ${OIDC_DOCUMENT_BYTES_MAX} bytes`);
    chunks.push(chunk);
  }
  try {
    // TextDecoder drops a byte order mark.
    return { ...(JSON.parse(new TextDecoder().decode(Buffer.concat(chunks))) as object) };
  } catch {
    // The parser's message quotes the text, which is a secret if the wrong file was configured.
    throw new Error("document is not valid JSON");
  }
}

async function get(url: URL, { ca, proxy: variables, bearerToken, signal }: FetchOptions): Promise<IncomingMessage> {
  const headers = {
    ...HEADERS,
    host: url.host,
    ...(bearerToken === undefined ? {} : { authorization: `Bearer ${bearerToken}` }),
  };
  const proxy = proxyFor(url, variables);
  let request: ClientRequest;
  if (proxy === undefined) request = send(url, { headers, signal, ca, agent: false });
  else if (url.protocol === "http:") request = sendToProxy(proxy, { path: url.href, signal, ca }, headers);
  else {
    const socket = await openTunnel(proxy, `${url.hostname}:${url.port || 443}`, { signal, ca });
    const host = bareHostname(url);
    const createConnection = (): Socket => connectTls({ socket, ca, host, ...(isIP(host) === 0 ? { servername: host } : {}) });
    request = send(url, { headers, signal, createConnection }).once("close", () => socket.destroy());
  }
  // Without this listener, status 101 closes the request with neither a response nor an error, even after an abort.
  request.once("upgrade", (_, socket: Socket) => {
    socket.destroy();
    request.emit("error", new Error("HTTP status 101"));
  });
  return ((await once(request, "response")) as [IncomingMessage])[0];
}

function send(url: URL, options: RequestOptions): ClientRequest {
  // An error after the response has begun also ends its body, and is reported from there.
  return (url.protocol === "https:" ? process.getBuiltinModule("node:https") : nodeHttp)
    .request(url, options)
    .on("error", () => {})
    .end();
}

function sendToProxy(proxy: URL, options: RequestOptions, headers: OutgoingHttpHeaders): ClientRequest {
  const credentials = Buffer.from(`${decodeURIComponent(proxy.username)}:${decodeURIComponent(proxy.password)}`);
  const authorization = proxy.username === "" ? {} : { "proxy-authorization": `Basic ${credentials.toString("base64")}` };
  // Node.js would take the TLS server name from the Host header, which names the issuer.
  const servername = isIP(bareHostname(proxy)) === 0 ? proxy.hostname : "";
  return send(new URL(proxy.origin), { ...options, servername, agent: false, headers: { ...headers, ...authorization } });
}

async function openTunnel(proxy: URL, authority: string, options: RequestOptions): Promise<Socket> {
  const request = sendToProxy(proxy, { ...options, method: "CONNECT", path: authority }, { host: authority });
  const [{ statusCode }, socket] = (await once(request, "connect")) as [IncomingMessage, Socket];
  socket.on("error", () => {});
  if (statusCode === 200) return socket;
  socket.destroy();
  throw new Error(`proxy ${proxy.host} rejected CONNECT with HTTP status ${statusCode}`);
}

/** Returns the proxy for a URL. Like Go's client, it bypasses the proxy for loopback addresses. */
export function proxyFor(url: URL, { http, https, bypass = "" }: ProxyVariables): URL | undefined {
  const text = url.protocol === "https:" ? https : http;
  if (
    text === undefined ||
    isLoopback(url.hostname) ||
    bypass
      .toLowerCase()
      .split(/[\s,]+/)
      .some((entry) => matchesNoProxy(url, entry))
  )
    return undefined;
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
    const [range, type] = [new BlockList(), family === 4 ? "ipv4" : "ipv6"] as const;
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
