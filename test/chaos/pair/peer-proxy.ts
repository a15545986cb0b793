/** The address that a replica advertises. Every connection to the replica passes through it, and none of those that it opens. */
import { connect, createServer, type Socket } from "node:net";
import { Flow, OPEN, type Condition } from "../proxy-network.ts";
import type { Blockage } from "./schedule.ts";

export class PeerProxy {
  readonly #server = createServer({ noDelay: true }, (inbound) => this.#forward(inbound));
  readonly #connections = new Set<{ readonly sockets: readonly Socket[]; readonly flows: readonly Flow[] }>();
  #condition: Condition = OPEN;
  #ports: { readonly advertised: number; readonly real: number } | undefined;
  #isUp = false;
  #holdsNewConnections = false;

  constructor(onError: (error: Error) => void) {
    this.#server.on("error", onError);
  }

  /** The previous address refuses connections from now on. */
  moveTo(advertised: number, real: number): void {
    this.#server.close();
    this.#ports = { advertised, real };
    this.#update();
  }

  /** While the replica's process is down, connections are refused, as its own port would. */
  setUp(isUp: boolean): void {
    this.#isUp = isUp;
    this.#update();
  }

  block(blockage: Blockage | undefined): void {
    this.#condition = blockage === undefined ? OPEN : { kind: blockage };
    this.#update();
  }

  delay(delayMs: number): void {
    this.#condition = delayMs === 0 ? OPEN : { kind: "slow", delayMs };
  }

  /** Spares the connections that are established. */
  holdNewConnections(isHeld: boolean): void {
    this.#holdsNewConnections = isHeld;
    this.#update();
  }

  close(): void {
    this.#ports = undefined;
    this.block("cut");
  }

  #update(): void {
    const { kind } = this.#condition;
    if (kind === "cut" || (kind === "open" && !this.#isUp)) this.#server.close();
    else if (!this.#server.listening && this.#ports !== undefined) this.#server.listen(this.#ports.advertised, "127.0.0.1");
    for (const { sockets, flows } of this.#connections) {
      if (kind === "cut") for (const socket of sockets) socket.destroy();
      else for (const flow of flows) flow.flush();
    }
  }

  #forward(inbound: Socket): void {
    const outbound = connect({ host: "127.0.0.1", port: this.#ports!.real, noDelay: true });
    const isNew = this.#holdsNewConnections;
    const condition = (): Condition => (isNew && this.#holdsNewConnections ? { kind: "held" } : this.#condition);
    const sockets = [inbound, outbound];
    const connection = { sockets, flows: [new Flow(inbound, outbound, condition), new Flow(outbound, inbound, condition)] };
    this.#connections.add(connection);
    for (const socket of sockets)
      socket.on("close", () => sockets.every(({ destroyed }) => destroyed) && this.#connections.delete(connection));
  }
}
