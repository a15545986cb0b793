/** Listen addresses: a TCP address or a Unix domain socket. */
import { formatAddress, isLoopback, isSocketPath, parseAddress } from "../host/address.ts";

/** A listen address, and whether it uses TLS. */
export type ListenPlace =
  | { readonly kind: "tcp"; readonly host: string; readonly port: number; readonly isSecure: boolean }
  | { readonly kind: "unix"; readonly path: string; readonly isSecure: boolean };

/**
 * Parses "host:port", "unix:PATH" or "unixs:PATH" (TLS), and returns undefined for anything else.
 * `hasTls` applies only to a bare "host:port": "http://host:port" is always plaintext, and
 * "https://host:port" always uses TLS.
 */
export function parsePlace(text: string, hasTls: boolean): ListenPlace | undefined {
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

/** The inverse of parsePlace(). */
export function formatPlace(place: ListenPlace): string {
  return place.kind === "tcp" ? formatAddress(place) : `${place.isSecure ? "unixs" : "unix"}:${place.path}`;
}

/** Returns whether two places are the http and the https URL of one port, which one listener then serves. */
export function sharePort(one: ListenPlace, other: ListenPlace): boolean {
  if (one.kind !== "tcp" || other.kind !== "tcp") return false;
  return one.port !== 0 && one.port === other.port && one.host === other.host && one.isSecure !== other.isSecure;
}

/** Returns whether the address is reachable only from this machine. */
export function isLocal(place: ListenPlace): boolean {
  return place.kind === "unix" || isLoopback(place.host);
}
