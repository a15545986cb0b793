/**
 * Finds what a client of plain HTTP shows to say who it is: a token, or its certificate.
 *
 * A browser shows cookies and certificates by itself, also when a foreign page has made the
 * request. So these two count only for requests of this server's own pages, and for clients that
 * are no browsers. `allowedOrigins` does not change that. A page of another origin must send a
 * token. Tokens are never read from URLs, because URLs end up in logs.
 */
import type { CallContext, CallPeer } from "../../rpc/index.ts";
import type { HttpCall } from "./http-call.ts";
import { isFromOwnPage } from "./origin-guard.ts";

type Head = Pick<HttpCall, "host" | "isSecure" | "header" | "peer">;

/** The headers and the peer of a request, as a call of gRPC would have them. */
export class HttpCredentials implements Pick<CallContext, "header" | "peer"> {
  readonly #head: Head;

  constructor(head: Head) {
    this.#head = head;
  }

  /**
   * Returns a header of gRPC. Etcd's gateway makes one of each HTTP header that begins with
   * "Grpc-Metadata-". "authorization" has further sources, of which the first counts.
   */
  header(name: string): string | undefined {
    const head = this.#head;
    const given = head.header(`grpc-metadata-${name}`);
    if (name !== "authorization") return given;
    return head.header(name) ?? given ?? protocolTokenOf(head) ?? cookieTokenOf(head) ?? foreignCertificateOf(head);
  }

  get peer(): CallPeer {
    return this.#head.peer;
  }
}

/**
 * Returns a bad token if a foreign page has made the browser show its certificate. A token counts
 * before a certificate, so the request is refused.
 */
function foreignCertificateOf(head: Head): string | undefined {
  return head.peer.certificate === undefined || isFromOwnPage(head) ? undefined : "";
}

/** Reads the token of `new WebSocket(url, ["Bearer", token])`. Browsers allow no other header. */
function protocolTokenOf(head: Head): string | undefined {
  return /(?:^|,)\s*Bearer\s*,\s*([^\s,]+)/.exec(head.header("sec-websocket-protocol") ?? "")?.[1];
}

/**
 * Returns the name of the cookie. Browsers take a cookie that begins with "__Host-" only from this
 * very host over TLS. So a neighbour in the same domain cannot plant one.
 */
function cookieNameOf({ isSecure }: Pick<Head, "isSecure">): string {
  return isSecure ? "__Host-d-engine-token" : "d-engine-token";
}

/** Returns the header Set-Cookie that keeps a token until the browser is closed, or removes it. */
export function cookieOf(head: Head, token: string | undefined): string {
  // Behind a proxy that ends TLS, only the origin tells that the browser uses it.
  const isSecure = head.isSecure || head.header("origin")?.startsWith("https:") === true;
  const attributes = ["Path=/", "HttpOnly", "SameSite=Strict", ...(isSecure ? ["Secure"] : [])];
  return [`${cookieNameOf(head)}=${token ?? ""}`, ...attributes, ...(token === undefined ? ["Max-Age=0"] : [])].join("; ");
}

function cookieTokenOf(head: Head): string | undefined {
  const cookies = head.header("cookie");
  if (cookies === undefined || !isFromOwnPage(head)) return undefined;
  const beginning = `${cookieNameOf(head)}=`;
  return cookies
    .split(/;\s*/)
    .find((cookie) => cookie.startsWith(beginning))
    ?.slice(beginning.length);
}
