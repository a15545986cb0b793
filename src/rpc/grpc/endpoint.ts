/**
 * One endpoint of a client: its connection, and exponential backoff with jitter between connection
 * attempts.
 */
import { nextBackoff, withJitter } from "../../host/backoff.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import type { EndpointAddress } from "./address.ts";
import { ClientConnection, type ConnectionSettings } from "./client-connection.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";

/** Initial backoff after a failed connection attempt. Each subsequent one is GRPC_BACKOFF_FACTOR times as long. */
const GRPC_BACKOFF_MS_MIN = 100;
/** Maximum backoff between connection attempts. A connection that lasted this long also resets the backoff. */
const GRPC_BACKOFF_MS_MAX = 10_000;
/** Growth of the backoff after each failed attempt, as in gRPC's connection backoff protocol. */
const GRPC_BACKOFF_FACTOR = 1.6;
/** Random variation of each backoff (±20%), so that clients do not all reconnect at once. */
const GRPC_BACKOFF_JITTER = 0.2;

const random = createNodeRandom();

/** The events that an endpoint reports to its client. */
export interface EndpointEvents {
  onReady(endpoint: Endpoint): void;
  /** Called when a connection attempt has failed. */
  onFailed(endpoint: Endpoint, error: Error): void;
  /**
   * Called when the connection is lost or accepts no further calls. A new one may be opened from
   * `retryAtMs` on. `isDraining` means a graceful GOAWAY, after which calls in flight still complete.
   */
  onLost(endpoint: Endpoint, isDraining: boolean): void;
  onCapacity(): void;
  onConnection(connection: ClientConnection): void;
  onConnectionEnd(connection: ClientConnection): void;
}

/** One endpoint, with at most one connection that accepts calls. */
export class Endpoint {
  readonly address: EndpointAddress;
  /** The connection for new calls. It may currently be at capacity. */
  connection: ClientConnection | undefined = undefined;
  /** Earliest time for the next attempt, on the performance.now() clock. */
  retryAtMs = 0;
  #settings: ConnectionSettings;
  readonly #events: EndpointEvents;
  #attempt: ClientConnection | undefined = undefined;
  #backoffMs = 0;
  #readyAtMs = 0;
  /** Number of consecutive connections that became ready but soon ended without serving a call. */
  #shortLivedConnections = 0;

  constructor(address: EndpointAddress, settings: ConnectionSettings, events: EndpointEvents) {
    this.address = address;
    this.#settings = settings;
    this.#events = events;
  }

  get isConnecting(): boolean {
    return this.#attempt !== undefined;
  }

  /** Starts connecting, unless already connecting or connected. */
  connect(): void {
    if (this.isConnecting || this.connection !== undefined) return;
    try {
      this.#connect();
    } catch (error) {
      // Invalid TLS options count as a failed attempt.
      this.#backOff();
      this.#events.onFailed(this, error as Error);
    }
  }

  #connect(): void {
    const connection: ClientConnection = new ClientConnection(this.address, this.#settings, {
      onReady: () => {
        this.#attempt = undefined;
        this.#readyAtMs = performance.now();
        this.connection = connection;
        this.#events.onReady(this);
      },
      onGoaway: (code, reason) => {
        const { limits } = this.#settings;
        // Double the keepalive interval when the server reports too many pings (gRFC A8).
        if (code === Http2ErrorCode.ENHANCE_YOUR_CALM && reason === "too_many_pings")
          this.#settings = { ...this.#settings, limits: { ...limits, keepaliveTimeMs: limits.keepaliveTimeMs * 2 } };
        this.#detach(connection, code === Http2ErrorCode.NO_ERROR);
      },
      onCapacity: () => this.#events.onCapacity(),
      onEnd: (error) => {
        this.#events.onConnectionEnd(connection);
        if (this.connection === connection) {
          this.#detach(connection, false);
        } else if (this.#attempt === connection) {
          this.#attempt = undefined;
          this.#backOff();
          this.#events.onFailed(this, error ?? new Error("connection closed"));
        }
      },
    });
    this.#attempt = connection;
    this.#events.onConnection(connection);
  }

  /** Cancels a connection attempt because another endpoint was faster. This does not count as a failure. */
  cancelConnect(): void {
    const attempt = this.#attempt;
    this.#attempt = undefined;
    attempt?.close("another endpoint connected first");
  }

  #detach(connection: ClientConnection, isDraining: boolean): void {
    if (this.connection !== connection) return;
    this.connection = undefined;
    if (connection.hasResponded || performance.now() - this.#readyAtMs >= GRPC_BACKOFF_MS_MAX) {
      this.#shortLivedConnections = 0;
      this.#backoffMs = 0;
      this.retryAtMs = 0;
    } else if (++this.#shortLivedConnections > 1) {
      // Back off from a server that keeps accepting and closing connections. A single occurrence
      // may be chance, such as a server that was shutting down.
      this.#backOff();
    }
    this.#events.onLost(this, isDraining);
  }

  #backOff(): void {
    this.#backoffMs = nextBackoff(this.#backoffMs, GRPC_BACKOFF_MS_MIN, GRPC_BACKOFF_MS_MAX, GRPC_BACKOFF_FACTOR);
    this.retryAtMs = performance.now() + withJitter(this.#backoffMs, random, 1 - GRPC_BACKOFF_JITTER, 1 + GRPC_BACKOFF_JITTER);
  }
}
