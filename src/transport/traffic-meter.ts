/**
 * Counts the bytes exchanged with one peer. Sockets already keep these counts, so sending and
 * receiving incur no extra cost: this class sums the open connections and the totals of closed
 * ones.
 */
import { LatencyHistogram } from "../core/latency-histogram.ts";

/** A connection that counts its bytes. */
export interface MeteredConnection {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** The meter of one peer. */
export class TrafficMeter {
  sendFailures = 0;
  readonly roundTrips: LatencyHistogram = new LatencyHistogram();
  readonly #open = new Set<MeteredConnection>();
  #sentBytes = 0;
  #receivedBytes = 0;

  add(connection: MeteredConnection): void {
    this.#open.add(connection);
  }

  /** Removes a closed connection, whose counts are final. */
  remove(connection: MeteredConnection): void {
    if (!this.#open.delete(connection)) return;
    this.#sentBytes += connection.sentBytes;
    this.#receivedBytes += connection.receivedBytes;
  }

  get sentBytes(): number {
    let bytes = this.#sentBytes;
    for (const connection of this.#open) bytes += connection.sentBytes;
    return bytes;
  }

  get receivedBytes(): number {
    let bytes = this.#receivedBytes;
    for (const connection of this.#open) bytes += connection.receivedBytes;
    return bytes;
  }
}
