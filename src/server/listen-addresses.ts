/** The places where a server listens: a TCP address, or a socket in the file system. */
import { formatAddress, isLoopback, isSocketPath, parseAddress } from "../host/address.ts";

/** A place, and whether it uses the server's certificates. */
export type ListenPlace =
  | { readonly kind: "tcp"; readonly host: string; readonly port: number; readonly isSecure: boolean }
  | { readonly kind: "unix"; readonly path: string; readonly isSecure: boolean };

/**
 * Reads "host:port", "unix:PATH" or "unixs:PATH", which uses TLS. Returns undefined for other
 * texts. `hasTls` decides for "host:port" alone: "http://host:port" is always in clear text, and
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

/** Returns the text that parsePlace() reads. */
export function formatPlace(place: ListenPlace): string {
  return place.kind === "tcp" ? formatAddress(place) : `${place.isSecure ? "unixs" : "unix"}:${place.path}`;
}

/** Returns whether two places are the http and the https URL of one port, which one listener then serves. */
export function sharePort(one: ListenPlace, other: ListenPlace): boolean {
  if (one.kind !== "tcp" || other.kind !== "tcp") return false;
  return one.port !== 0 && one.port === other.port && one.host === other.host && one.isSecure !== other.isSecure;
}

/** Tells whether only this machine can reach the place. */
export function isLocal(place: ListenPlace): boolean {
  return place.kind === "unix" || isLoopback(place.host);
}
