/** Listen addresses: a TCP address or a Unix domain socket. */
import { formatAddress, isLoopback, isSocketPath, parseAddress } from "../host/network/address.ts";

/** A listen address, and whether it uses TLS. */
export type ListenAddress =
  | { readonly kind: "tcp"; readonly host: string; readonly port: number; readonly isSecure: boolean }
  | { readonly kind: "unix"; readonly path: string; readonly isSecure: boolean };

/**
 * Parses "host:port", "unix:PATH" or "unixs:PATH" (TLS), and returns undefined for anything else.
 * `hasTls` applies only to a bare "host:port": "http://host:port" is always plaintext, and
 * "https://host:port" always uses TLS.
 */
export function parseListenAddress(text: string, hasTls: boolean): ListenAddress | undefined {
  const unix = /^(unixs?):(?:\/\/)?(.+)$/s.exec(text);
  if (unix !== null) {
    const [, scheme, path = ""] = unix;
    if (!isSocketPath(path)) return undefined;
    return { kind: "unix", path, isSecure: scheme === "unixs" };
  }
  const [, scheme, rest = ""] = /^(?:(https?):\/\/)?(.*?)\/?$/s.exec(text) ?? [];
  const address = parseAddress(rest);
  if (address === undefined) return undefined;
  return { kind: "tcp", ...address, isSecure: scheme === undefined ? hasTls : scheme === "https" };
}

/** The inverse of parseListenAddress(). */
export function formatListenAddress(address: ListenAddress): string {
  return address.kind === "tcp" ? formatAddress(address) : `${address.isSecure ? "unixs" : "unix"}:${address.path}`;
}

/** Returns whether two addresses are the http and the https URL of one port, which one listener then serves. */
export function sharePort(a: ListenAddress, b: ListenAddress): boolean {
  if (a.kind !== "tcp" || b.kind !== "tcp") return false;
  return a.port !== 0 && a.port === b.port && a.host === b.host && a.isSecure !== b.isSecure;
}

/** Returns whether the address is reachable only from this machine. */
export function isLocalListenAddress(address: ListenAddress): boolean {
  return address.kind === "unix" || isLoopback(address.host);
}
