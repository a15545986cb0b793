/** Fetches the JSON documents of an OpenID Connect issuer. It uses node:http, because fetch() takes neither a CA nor a proxy. */
import { once } from "node:events";
import type { ClientRequest, IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { pipeline, type Readable } from "node:stream";
import { messageOf } from "../../errors.ts";
import { createProxyRequest, createRequest, openTunnel, proxyFor } from "../../host/network/node-proxy.ts";
import { isSafeUrl, type ResolvedOidcOptions } from "./auth-options.ts";

/**
 * Maximum size of a discovery document or key set, after decompression. It bounds the memory that
 * an issuer can make a server use.
 */
const OIDC_DOCUMENT_BYTES_MAX = 262_144;
/** Maximum number of redirects followed for one document, which ends redirect loops. */
const OIDC_REDIRECTS_MAX = 5;
const REDIRECT_STATUSES: ReadonlySet<number | undefined> = new Set([301, 302, 303, 307, 308]);
/** Web application firewalls commonly block requests without a user agent. */
const HEADERS = { accept: "application/json, application/jwk-set+json", "accept-encoding": "gzip", "user-agent": "d-engine" };

export type JsonDocument = Readonly<Record<string, unknown>>;

interface FetchOptions extends Pick<ResolvedOidcOptions, "ca" | "proxy" | "allowHttp"> {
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
        if (statusCode === 200 && headers["content-encoding"] !== "gzip") return await readDocument(response);
        if (statusCode === 200)
          return await readDocument(pipeline(response, process.getBuiltinModule("node:zlib").createUnzip(), () => {}));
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
    bytes += chunk.length;
    if (bytes > OIDC_DOCUMENT_BYTES_MAX) throw new Error(`document exceeds ${OIDC_DOCUMENT_BYTES_MAX} bytes`);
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
  const headers = { ...HEADERS, host: url.host, ...(bearerToken !== undefined && { authorization: `Bearer ${bearerToken}` }) };
  const proxy = proxyFor(url, variables);
  let request: ClientRequest;
  if (proxy === undefined) request = createRequest(url, { headers, signal, ca, agent: false });
  else if (url.protocol === "http:") request = createProxyRequest(proxy, { path: url.href, signal, ca, agent: false }, headers);
  else {
    const socket = await openTunnel(proxy, url, { signal, ca });
    request = createRequest(url, { headers, signal, createConnection: () => socket }).once("close", () => socket.destroy());
  }
  request.end();
  // Without this listener, status 101 closes the request with neither a response nor an error, even after an abort.
  request.once("upgrade", (_, socket: Socket) => {
    socket.destroy();
    request.emit("error", new Error("HTTP status 101"));
  });
  return ((await once(request, "response")) as [IncomingMessage])[0];
}
