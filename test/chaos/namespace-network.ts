/**
 * A network in which each member has its own virtual host (namespaces.ts). The router drops,
 * rejects or queues packets, so members experience real TCP retransmissions and timeouts. Peer
 * connections use TLS because a node that joins from another host must present a certificate.
 */
import { tmpdir } from "node:os";
import path from "node:path";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { NamespaceRouter, type RoutedMachine } from "./namespaces.ts";
import type { ChaosNetwork, TrafficDirection, PeerNetworkFault, NetworkEndpoint } from "./network.ts";

const PORT = 2380;
const CERTIFICATE_LIFETIME_MS = 30 * 86_400_000;
/**
 * Bytes that a slow link carries per `delayMs`. Throttling stands in for netem's delay, which many
 * kernels lack.
 */
const SLOW_BYTES = 16 << 10;

export class NamespaceNetwork implements ChaosNetwork {
  readonly #router: NamespaceRouter;
  readonly #machines = new Map<string, RoutedMachine & { readonly endpoint: NetworkEndpoint }>();

  private constructor(router: NamespaceRouter) {
    this.#router = router;
  }

  /** Clients reach the members through Unix sockets in `directory`, so they need no route. */
  static async open(names: readonly string[], directory: string): Promise<NamespaceNetwork> {
    const network = new NamespaceNetwork(await NamespaceRouter.open());
    try {
      await network.#addMachines(names, directory);
      return network;
    } catch (error) {
      await network.close();
      throw error;
    }
  }

  async #addMachines(names: readonly string[], directory: string): Promise<void> {
    const validityMs = CERTIFICATE_LIFETIME_MS;
    const caKey = generatePrivateKey();
    const ca = createCertificate({ name: "chaos", kind: "ca", hosts: [], validityMs }, caKey);
    for (const name of names) {
      const machine = await this.#router.addMachine();
      const key = generatePrivateKey();
      const cert = createCertificate({ name, kind: "server", hosts: [machine.ip], validityMs }, key, { cert: ca, key: caKey });
      const endpoint = {
        peer: { listen: `${machine.ip}:${PORT}`, tls: { cert, key, ca } },
        clientAddress: `unix:${path.join(directory, `${name}.sock`)}`,
        launcher: machine.namespace.launcher,
        routes: {},
      };
      this.#machines.set(name, { ...machine, endpoint });
    }
  }

  endpointOf(name: string): NetworkEndpoint {
    return this.#machines.get(name)!.endpoint;
  }

  async withFault(fault: PeerNetworkFault, directions: readonly TrafficDirection[], during: () => Promise<void>): Promise<void> {
    const commands = (verb: "add" | "del"): readonly string[] => [
      ...new Set(directions.map((direction) => this.#command(verb, fault, direction))),
    ];
    await this.#router.namespace.run(commands("add"));
    if (fault.kind === "cut") for (const [from, to] of directions) await this.#killConnections(from, this.#machines.get(to)!.ip);
    await during();
    await this.#router.namespace.run(commands("del"));
  }

  /**
   * A member sends on the connections that it dialed, and a rule matches only those. If it also
   * matched TCP acknowledgments for the other direction, no partition could be one-way. A qdisc
   * throttles all traffic to a member.
   */
  #command(verb: "add" | "del", fault: PeerNetworkFault, [from, to]: TrafficDirection): string {
    const { ip, device } = this.#machines.get(to)!;
    if (fault.kind === "slow") {
      const bytesPerSecond = Math.round((SLOW_BYTES * 1_000) / fault.delayMs);
      return `tc qdisc ${verb} dev ${device} root tbf rate ${bytesPerSecond}bps burst 4kb latency ${fault.delayMs}ms`;
    }
    const action = fault.kind === "held" ? "blackhole" : "prohibit";
    return `ip rule ${verb} from ${this.#machines.get(from)!.ip} to ${ip} ipproto 6 dport ${PORT} ${action}`;
  }

  #killConnections(name: string, destination: string): Promise<void> {
    return this.#machines.get(name)!.namespace.run([`ss --kill --tcp --numeric dst ${destination}`]);
  }

  async reset(): Promise<void> {
    await Promise.all([...this.#machines.keys()].map((name) => this.#killConnections(name, "10.0.0.0/16")));
  }

  close(): Promise<void> {
    return this.#router.close();
  }
}

/** Tries every command once. Returns why this host cannot use namespaces, or undefined if it can. */
export async function namespacesUnavailableReason(): Promise<string | undefined> {
  if (process.platform !== "linux") return "network namespaces require Linux";
  let network: NamespaceNetwork | undefined;
  try {
    network = await NamespaceNetwork.open(["a", "b"], tmpdir());
    for (const fault of [{ kind: "cut" }, { kind: "slow", delayMs: 1 }] as const)
      await network.withFault(fault, [["a", "b"]], async () => {});
    return undefined;
  } catch (error) {
    return (error as Error).message.trim().split("\n").at(-1) ?? "";
  } finally {
    await network?.close();
  }
}
