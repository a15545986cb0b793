/** Sends single requests to members from a thread that runs no node, and therefore has no transport. */
import { parseMemberEndpoints } from "../host/address.ts";
import type { Clock } from "../host/clock.ts";
import { readHostsFile } from "../host/node-hosts-file.ts";
import type { Random } from "../host/random.ts";
import { TRANSPORT_LIMITS } from "./limits.ts";
import { sendPeerRequest, type RequestContext } from "./peer-request.ts";
import { PeerResolver } from "./peer-resolver.ts";
import { createDialTls, type PeerSecurity } from "./peer-tls.ts";

export class PeerRequester {
  readonly #context: RequestContext;
  readonly #hosts = new Set<string>();

  constructor(options: {
    readonly tls: PeerSecurity | undefined;
    readonly searchDomains: readonly string[];
    readonly clock: Clock;
    readonly random: Random;
  }) {
    const { clock, random, searchDomains } = options;
    const tls = options.tls && createDialTls(options.tls);
    const resolver = new PeerResolver({ clock, readHosts: readHostsFile, searchDomains });
    this.#context = { clock, random, resolver, limits: TRANSPORT_LIMITS, tls: () => tls };
  }

  /** Rejects with UNAVAILABLE, also until a host name has been resolved. */
  send(address: string, request: Uint8Array): Promise<Uint8Array> {
    const endpoints = parseMemberEndpoints(address) ?? [];
    for (const endpoint of endpoints) {
      if (!("host" in endpoint) || this.#hosts.has(endpoint.host)) continue;
      this.#hosts.add(endpoint.host);
      this.#context.resolver.retain(endpoint.host);
    }
    return sendPeerRequest(this.#context, endpoints, request);
  }

  close(): void {
    this.#context.resolver.close();
  }
}
