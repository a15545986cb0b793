/**
 * Extracts the credentials of a plain HTTP client: a token or a client certificate.
 *
 * Browsers send cookies and certificates automatically, even for requests made by cross-origin
 * pages. These are therefore honored only for same-origin requests and non-browser clients,
 * regardless of `allowedOrigins`. A cross-origin page must send a token. Tokens are never read from
 * URLs, because URLs end up in logs.
 */
import type { CallContext, CallPeer } from "../../rpc/index.ts";
import { isSameOrigin } from "./origin-guard.ts";
import type { HttpHead } from "./http-call.ts";

type Head = Pick<HttpHead, "host" | "isSecure" | "header" | "peer">;

/** Presents a request's headers and peer like those of a gRPC call. */
export class HttpCredentials implements Pick<CallContext, "header" | "peer"> {
  readonly peer: CallPeer;
  readonly #head: Head;

  constructor(head: Head) {
    this.peer = head.peer;
    this.#head = head;
  }

  /**
   * Returns a gRPC metadata value. As in etcd's gateway, metadata comes from HTTP headers prefixed
   * with "Grpc-Metadata-". "traceparent" and "authorization" have additional sources, and the first one present wins.
   */
  header(name: string): string | undefined {
    const head = this.#head;
    const metadata = head.header(`grpc-metadata-${name}`);
    if (name === "traceparent") return head.header(name) ?? metadata;
    if (name !== "authorization") return metadata;
    return head.header(name) ?? metadata ?? getSubprotocolToken(head) ?? getCookieToken(head) ?? getCrossOriginToken(head);
  }
}

/**
 * Returns an invalid token if a cross-origin page caused the browser to present its certificate.
 * Tokens take precedence over certificates, so the request is rejected.
 */
function getCrossOriginToken(head: Head): string | undefined {
  return head.peer.certificate === undefined || isSameOrigin(head) ? undefined : "";
}

/** Reads the token from `new WebSocket(url, ["Bearer", token])`. Browsers allow no other header. */
function getSubprotocolToken(head: Head): string | undefined {
  return /(?:^|,)\s*Bearer\s*,\s*([^\s,]+)/.exec(head.header("sec-websocket-protocol") ?? "")?.[1];
}

/**
 * Returns the cookie's name. Browsers accept a "__Host-" cookie only from that exact host over TLS,
 * so a sibling in the same domain cannot inject one.
 */
function getCookieName({ isSecure }: Pick<Head, "isSecure">): string {
  return isSecure ? "__Host-d-engine-token" : "d-engine-token";
}

/** Returns the Set-Cookie header that stores a token for the browser session, or removes it. */
export function formatTokenCookie(head: Head, token: string | undefined): string {
  // Behind a TLS-terminating proxy, only the origin reveals that the browser uses TLS.
  const isSecure = head.isSecure || head.header("origin")?.startsWith("https:") === true;
  const attributes = ["Path=/", "HttpOnly", "SameSite=Strict", ...(isSecure ? ["Secure"] : [])];
  return [`${getCookieName(head)}=${token ?? ""}`, ...attributes, ...(token === undefined ? ["Max-Age=0"] : [])].join("; ");
}

function getCookieToken(head: Head): string | undefined {
  const cookies = head.header("cookie");
  if (cookies === undefined || !isSameOrigin(head)) return undefined;
  const prefix = `${getCookieName(head)}=`;
  return cookies
    .split(/;\s*/)
    .find((cookie) => cookie.startsWith(prefix))
    ?.slice(prefix.length);
}
