/** Serves the page and its assets, which the build stores compressed. */
import { createHash } from "node:crypto";
import { gunzipSync } from "node:zlib";
import { invalidArgument } from "../errors.ts";
import assets from "./dashboard-assets.cjs";

const CONTENT_TYPES: ReadonlyMap<string, string> = new Map([
  ["index.html", "text/html; charset=utf-8"],
  ["app.js", "text/javascript; charset=utf-8"],
  ["app.css", "text/css; charset=utf-8"],
  ["icon.svg", "image/svg+xml"],
  ["kubernetes.json", "application/json"],
]);

/** With Trusted Types required and no policy allowed, the browser rejects every attempt to turn a string into markup. */
const CONTENT_SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join("; ");

export const SECURITY_HEADERS: Readonly<Record<string, string>> = {
  "content-security-policy": CONTENT_SECURITY_POLICY,
  "cross-origin-resource-policy": "same-origin",
  "referrer-policy": "same-origin",
  "x-content-type-options": "nosniff",
};

/** A request and its response, from the standalone server or from an application's. */
export interface DashboardExchange {
  readonly query: URLSearchParams;
  header(name: string): string | undefined;
  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void;
  onDisconnect(callback: () => void): void;
}

interface StaticFile {
  readonly gzipped: Uint8Array;
  readonly plain: Uint8Array;
  readonly etag: string;
}

const cache = new Map<string, StaticFile>();

/** Throws INVALID_ARGUMENT for an unknown file. */
export function serveStaticFile(exchange: DashboardExchange): void {
  const name = exchange.query.get("file") ?? "index.html";
  const contentType = CONTENT_TYPES.get(name);
  if (contentType === undefined) throw invalidArgument("file", "not a file of the dashboard");
  if (!cache.has(name)) cache.set(name, readStaticFile(name));
  const { gzipped, plain, etag } = cache.get(name)!;
  const headers = {
    ...SECURITY_HEADERS,
    "content-type": contentType,
    "cache-control": "private, no-cache",
    vary: "accept-encoding, origin",
    etag,
  };
  if (exchange.header("if-none-match") === etag) exchange.respond(304, headers, "");
  else if (exchange.header("accept-encoding")?.includes("gzip") === true)
    exchange.respond(200, { ...headers, "content-encoding": "gzip" }, gzipped);
  else exchange.respond(200, headers, plain);
}

function readStaticFile(name: string): StaticFile {
  const gzipped = Buffer.from(assets[name]!, "base64");
  return { gzipped, plain: gunzipSync(gzipped), etag: `W/"${createHash("sha256").update(gzipped).digest("base64url")}"` };
}
