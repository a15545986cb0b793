/**
 * A member's advertised client URLs, either configured on the server or derived from its listen
 * addresses.
 */
import { CLIENT_ADDRESS_BYTES_MAX, CLIENT_ADDRESSES_MAX, isClientAddress } from "../engine/client-addresses.ts";
import { describeValue } from "../client/validation.ts";
import { invalidArgument, blameArgument } from "../errors.ts";
import { formatAddress, isWildcard, parseAddress, parseMemberEndpoints } from "../host/network/address.ts";
import { parseEndpoint } from "../rpc/grpc/address.ts";

/** Throws INVALID_ARGUMENT. */
export function validateAdvertisedUrls(urls: readonly string[]): void {
  if (!Array.isArray(urls)) throw invalidArgument("advertise", `must be an array of URLs, got ${describeValue(urls)}`);
  if (urls.length > CLIENT_ADDRESSES_MAX) throw invalidArgument("advertise", `must have at most ${CLIENT_ADDRESSES_MAX} URLs`);
  for (const url of urls) {
    if (!URL.canParse(url)) throw invalidArgument("advertise", `each entry must be a URL, got ${JSON.stringify(url)}`);
    const rule = `a URL must be at most ${CLIENT_ADDRESS_BYTES_MAX} bytes and contain no whitespace`;
    if (!isClientAddress(url))
      throw invalidArgument("advertise", `${rule}: ${JSON.stringify(String(url).slice(0, CLIENT_ADDRESS_BYTES_MAX))}`);
    // etcd accepts port 0, which scripts use along with an ephemeral listener.
    blameArgument("advertise", () => parseEndpoint(url.replace(/:0$/, ":1"), false), "not a dialable endpoint");
  }
}

/**
 * Returns the "host:port" at which other machines can reach a server. A wildcard host is replaced
 * by the host of this member's peer address, if it has one.
 */
export function toReachableAddress(address: string, peerAddress: string | undefined): string {
  const parsed = parseAddress(address);
  const peer = parseMemberEndpoints(peerAddress ?? "")?.find((location) => "host" in location);
  if (parsed === undefined || peer === undefined || !isWildcard(parsed.host)) return address;
  return formatAddress({ host: peer.host, port: parsed.port });
}

/**
 * Returns the URLs to publish to the cluster. Wildcard addresses are omitted because they are
 * meaningless on another machine.
 */
export function filterPublishableUrls(urls: readonly string[]): readonly string[] {
  return urls.filter((url) => !isWildcard(new URL(url).hostname.replace(/^\[(.*)\]$/, "$1")));
}
