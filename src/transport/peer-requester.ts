/** Sends single requests to members without a transport: from a thread that runs no node, or before a node listens. */
import type { Socket } from "node:net";
import { parseMemberEndpoints, hostsOf, type MemberEndpoint } from "../host/network/address.ts";
import type { Clock } from "../host/time/clock.ts";
import { readHostsFile } from "../host/network/node-hosts-file.ts";
import type { Random } from "../host/random.ts";
import { TRANSPORT_LIMITS, PROBE_RESOLVE_POLL_MS } from "./limits.ts";
import { toDialTargets } from "./outbound-connection.ts";
import { sendPeerRequest, sendToTarget, type RequestContext } from "./peer-request.ts";
import { PeerResolver } from "./peer-resolver.ts";
import { createDialTls, mayUsePlaintext, type DialTarget, type PeerSecurity } from "./peer-tls.ts";
import type { AddressProbe, ProbeOutcome } from "./transport.ts";

export class PeerRequester {
  readonly #context: RequestContext;

  constructor(options: {
    readonly tls: PeerSecurity | undefined;
    readonly searchDomains: readonly string[];
    readonly clock: Clock;
    readonly random: Random;
  }) {
    const { clock, random, searchDomains } = options;
    const tls = options.tls && createDialTls(options.tls);
    const resolver = new PeerResolver({ clock, readHosts: readHostsFile, searchDomains });
    this.#context = {
      clock,
      random,
      resolver,
      limits: TRANSPORT_LIMITS,
      tls: () => tls,
      mayUsePlaintext: () => mayUsePlaintext(tls, true),
    };
  }

  /** Rejects with a PeerRequestError, also until a host name has been resolved. */
  send(address: string, request: Uint8Array): Promise<Uint8Array> {
    return sendPeerRequest(this.#context, this.#resolve(address), request);
  }

  /** Tries all of the address's endpoints at once. Never rejects. */
  async probe(probe: AddressProbe): Promise<readonly ProbeOutcome[]> {
    const { clock, resolver } = this.#context;
    const deadline = clock.now() + probe.connectMs;
    const outcomes = this.#resolve(probe.address).map(async (endpoint): Promise<readonly ProbeOutcome[]> => {
      while ("host" in endpoint && resolver.isResolving(endpoint.host) && clock.now() < deadline)
        await new Promise<void>((resolve) => clock.setTimer(PROBE_RESOLVE_POLL_MS, resolve));
      const targets = toDialTargets(resolver, [endpoint]);
      return targets.length === 0 ? ["unknown"] : await Promise.all(targets.map((target) => this.#probeTarget(target, probe)));
    });
    return (await Promise.all(outcomes)).flat();
  }

  #probeTarget(target: DialTarget, { request, connectMs, responseMs }: AddressProbe): Promise<ProbeOutcome> {
    const { clock, limits } = this.#context;
    let failure: ProbeOutcome = "unknown";
    const onDial = (socket: Socket): void => {
      // If this thread was busy, the timer fires before the event of a connection that has been accepted.
      const timer = clock.setTimer(connectMs, () => clock.defer(() => socket.connecting && socket.destroy()));
      socket.once("close", () => timer.cancel());
      socket.once("error", ({ code }: NodeJS.ErrnoException) => code === "ECONNREFUSED" && (failure = "refused"));
    };
    const context = { ...this.#context, limits: { ...limits, handshakeTimeoutMs: connectMs + responseMs } };
    return sendToTarget(context, { target, hosts: [], onDial }, request).catch(() => failure);
  }

  #resolve(address: string): readonly MemberEndpoint[] {
    const endpoints = parseMemberEndpoints(address) ?? [];
    for (const host of hostsOf(endpoints)) this.#context.resolver.retain(host);
    return endpoints;
  }

  close(): void {
    this.#context.resolver.close();
  }
}
