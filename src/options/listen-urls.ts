/** Parses the listener URLs in etcd's settings. */
import { isLoopback, parseAddress } from "../host/network/address.ts";
import { SettingError } from "./setting.ts";
import { quoteValue } from "./setting-values.ts";
import type { SettingsReader } from "./settings-reader.ts";

export type Scheme = "http" | "https" | "unix" | "unixs";

export interface ListenUrl {
  readonly url: string;
  readonly scheme: Scheme;
  /** "host:port", or the path of a Unix domain socket. */
  readonly address: string;
  readonly isSecure: boolean;
  /** Whether the user has written the scheme. As in etcd, http:// is then an explicit choice of plaintext. */
  readonly hasScheme: boolean;
}

/**
 * Parses a URL with either a host and port or a path. As in etcd, everything after `unix://` is the path: unix://name is relative
 * and unix:///run/name is absolute. The "host:port" of our options gets `defaultScheme`, and "unix:PATH" works too. Throws
 * SettingError.
 */
export function parseListenUrl(text: string, setting: string, defaultScheme: "http" | "https" = "http"): ListenUrl {
  const hasScheme = text.includes("://");
  const url = hasScheme ? text : /^unixs?:/.test(text) ? text.replace(":", "://") : `${defaultScheme}://${text}`;
  const [, scheme, rest = ""] = /^(https?|unixs?):\/\/(.*)$/s.exec(url) ?? [];
  if (scheme === undefined)
    throw new SettingError(`${setting}: invalid URL ${quoteValue(text)}; expected a form such as http://127.0.0.1:2379`);
  const isSecure = scheme.endsWith("s");
  if (scheme.startsWith("unix")) {
    if (rest === "") throw new SettingError(`${setting}: ${quoteValue(text)} has no socket path`);
    return { url, scheme: scheme as Scheme, address: rest, isSecure, hasScheme };
  }
  const address = rest.replace(/\/$/, "");
  if (parseAddress(address) === undefined)
    throw new SettingError(`${setting}: ${quoteValue(text)} must have a host and a port, and no path`);
  return { url, scheme: scheme as Scheme, address, isSecure, hasScheme };
}

/** Returns whether other machines can reach the listener without TLS. */
export function isExposedPlaintext({ scheme, address }: ListenUrl): boolean {
  return scheme === "http" && !isLoopback(parseAddress(address)?.host ?? "");
}

/**
 * Warns about listeners that give other machines unrestricted access. It is only a warning because
 * etcd's own examples use http://0.0.0.0.
 */
export function warnIfExposed(settings: SettingsReader, setting: string, urls: readonly ListenUrl[]): void {
  const optOut = setting === "peer-listen" ? "peer-insecure" : "insecure";
  if (settings.flag(optOut)) return;
  const exposed = urls.filter(isExposedPlaintext).map(({ url }) => url);
  /**
   * @message without TLS: any machine that can reach it
   * @message encrypts peer connections but does not authenticate peers
   * Anyone on that network can change all data. Set up certificates or a join key (docs/security.md).
   */
  if (exposed.length > 0)
    settings.warn(
      `${settings.nameOf(setting)} exposes ${exposed.join(", ")} without TLS: any machine that can reach it ` +
        `can read and modify all data. Use https, or set ${optOut} if this is intended`,
    );
}
