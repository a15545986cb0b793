/**
 * One endpoint of a client: its connection, and exponential backoff with jitter between connection
 * attempts.
 */
import { nextBackoff, withJitter } from "../../host/time/backoff.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import type { EndpointAddress } from "./address.ts";
import { ClientConnection, type ConnectionSettings } from "./client-connection.ts";
import { GRPC_BACKOFF_MS_MIN, GRPC_BACKOFF_MS_MAX } from "../limits.ts";

/** Growth of the backoff after each failed attempt, as in gRPC's connection backoff protocol. */
const GRPC_BACKOFF_FACTOR = 1.6;
/** Random variation of each backoff (±20%), so that clients do not all reconnect at once. */
const GRPC_BACKOFF_JITTER = 0.2;

const random = createNodeRandom();

export class Endpoint {
  readonly address: EndpointAddress;
  settings: ConnectionSettings;
  /** The connection that is being opened. */
  attempt: ClientConnection | undefined = undefined;
  /** The connection for new calls. It may currently be at capacity. */
  connection: ClientConnection | undefined = undefined;
  /** Earliest time for the next attempt, on the performance.now() clock. */
  retryAtMs = 0;
  #backoffMs = 0;
  #readyAtMs = 0;
  /** Number of consecutive connections that became ready but soon ended without serving a call. */
  #shortLivedConnections = 0;

  constructor(address: EndpointAddress, settings: ConnectionSettings) {
    this.address = address;
    this.settings = settings;
  }

  attach(connection: ClientConnection): void {
    this.attempt = undefined;
    this.#readyAtMs = performance.now();
    this.connection = connection;
  }

  /** Cancels any attempt because another endpoint was faster. This does not count as a failure. */
  cancelAttempt(): void {
    const { attempt } = this;
    this.attempt = undefined;
    attempt?.close("another endpoint connected first");
  }

  /** Stops using the connection for new calls. Returns false if it was not in use. */
  detach(connection: ClientConnection): boolean {
    if (this.connection !== connection) return false;
    this.connection = undefined;
    if (connection.http2.hasResponded || performance.now() - this.#readyAtMs >= GRPC_BACKOFF_MS_MAX) {
      this.#shortLivedConnections = 0;
      this.#backoffMs = 0;
      this.retryAtMs = 0;
    } else if (++this.#shortLivedConnections > 1) {
      // Back off from a server that keeps accepting and closing connections. A single occurrence
      // may be chance, such as a server that was shutting down.
      this.backOff();
    }
    return true;
  }

  backOff(): void {
    this.#backoffMs = nextBackoff(this.#backoffMs, GRPC_BACKOFF_MS_MIN, GRPC_BACKOFF_MS_MAX, GRPC_BACKOFF_FACTOR);
    this.retryAtMs = performance.now() + withJitter(this.#backoffMs, random, 1 - GRPC_BACKOFF_JITTER, 1 + GRPC_BACKOFF_JITTER);
  }
}
