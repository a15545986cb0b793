/**
 * CORS for the pages in `allowedOrigins`. These headers only let a page read responses. origin-guard.ts decides which requests
 * run. Access-Control-Allow-Credentials is never sent, because such a page must use a token (credentials.ts).
 */
import type { ServerResponse } from "node:http";
import type { HttpCall } from "./http-call.ts";

const PREFLIGHT_HEADERS = {
  "access-control-allow-methods": "GET, HEAD, POST, PUT, DELETE",
  // The wildcard does not cover Authorization.
  "access-control-allow-headers": "authorization, *",
  // In seconds. A cached preflight grants nothing, because the origin of every request is checked again.
  "access-control-max-age": "7200",
};

/** Returns the headers that every response to this origin needs, including errors and streams. */
export function corsHeaders(origin: string | undefined, allowedOrigins: readonly string[]): Readonly<Record<string, string>> {
  if (allowedOrigins.length === 0) return {};
  const allowed = allowedOrigins.find((each) => each === "*" || each === origin);
  // A cache must not give the response without the headers to a page that needs them.
  if (allowed === undefined) return { vary: "origin" };
  return { vary: "origin", "access-control-allow-origin": allowed, "access-control-expose-headers": "*" };
}

export function setCorsHeaders(response: ServerResponse, allowedOrigins: readonly string[]): void {
  for (const [name, value] of Object.entries(corsHeaders(response.req.headers.origin, allowedOrigins)))
    response.setHeader(name, value);
}

export function isPreflight(call: HttpCall): boolean {
  return call.method === "OPTIONS" && call.header("access-control-request-method") !== undefined;
}

/** Every path gets the same response, so that the page can read the 404 or 405 of the request that follows. */
export function respondToPreflight(call: HttpCall): void {
  call.respond(200, PREFLIGHT_HEADERS, "");
}
