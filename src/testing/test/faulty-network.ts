/** A simulated network that also has default faults, connection resets and impostors. */
import {
  HEALTHY_LINK,
  SimNetwork,
  SimEndpoint,
  SIM_REDIAL_REJECTED_MS,
  type LinkFaults,
  type SimEndpointOptions,
  type SimPeerConnection,
} from "../simulated/sim-network.ts";
import type { SimRandom } from "../simulated/sim-random.ts";
import type { SimScheduler } from "../simulated/sim-scheduler.ts";

/** Returns the default faults in one direction, by machine name. */
type Topology = (from: string, to: string) => LinkFaults;

/** An impostor that responds at the address of a member that is down. */
export interface Impostor {
  /** The rejection reason that it gives to every dialer. */
  readonly rejection: string;
  /** Its response to every request. */
  readonly response: Uint8Array;
}

export class FaultyNetwork extends SimNetwork {
  #faults: LinkFaults | Topology = HEALTHY_LINK;
  readonly #impostors = new Map<string, Impostor>();

  /** Sets the default faults, for connections that have none of their own. */
  setFaults(faults: LinkFaults | Topology): void {
    this.#faults = faults;
  }

  override linkFaults(from: string, to: string): LinkFaults {
    return this.faultsByLink.get(`${from}>${to}`) ?? (typeof this.#faults === "function" ? this.#faults(from, to) : this.#faults);
  }

  override heal(): void {
    super.heal();
    this.#faults = HEALTHY_LINK;
    this.#impostors.clear();
  }

  /** It responds only while the member's process is down. Undefined removes it. */
  setImpostor(address: string, impostor: Impostor | undefined): void {
    if (impostor === undefined) this.#impostors.delete(address);
    else this.#impostors.set(address, impostor);
  }

  /** @internal */
  impostorAt(address: string): Impostor | undefined {
    return this.endpointAt(address)?.isOpen === true ? undefined : this.#impostors.get(address);
  }

  /** Everything in flight from one machine to the other is lost, and both sides redial. */
  reset(from: string, to: string): void {
    for (const endpoint of this.endpoints.values()) if (endpoint.machineName === from) endpoint.resetTo(to);
  }

  protected override createEndpoint(options: SimEndpointOptions): SimEndpoint {
    return new FaultyEndpoint(this, this.scheduler, this.random, options);
  }
}

class FaultyEndpoint extends SimEndpoint {
  readonly #network: FaultyNetwork;

  constructor(network: FaultyNetwork, scheduler: SimScheduler, random: SimRandom, options: SimEndpointOptions) {
    super(network, scheduler, random, options);
    this.#network = network;
  }

  override sendRequest(address: string, request: Uint8Array): Promise<Uint8Array> {
    const impostor = this.#network.impostorAt(address);
    if (impostor === undefined) return super.sendRequest(address, request);
    return new Promise((resolve) => this.process.deliverAfter(this.delay(), () => resolve(impostor.response)));
  }

  protected override connect(connection: SimPeerConnection, address: string): void {
    const impostor = this.#network.impostorAt(address);
    if (impostor === undefined) return super.connect(connection, address);
    this.dialAfter(connection, SIM_REDIAL_REJECTED_MS);
    this.process.deliverAfter(this.delay(), () => this.events.onRejected(connection.peer.id, impostor.rejection));
  }
}
