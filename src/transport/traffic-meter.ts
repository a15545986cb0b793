/**
 * Counts the bytes exchanged with one peer. Sockets already keep these counts, so sending and
 * receiving incur no extra cost: this class sums the open connections and the totals of closed
 * ones.
 */
import type { Socket } from "node:net";
import { LatencyHistogram } from "../core/latency-histogram.ts";

export class TrafficMeter {
  sendFailures = 0;
  readonly roundTrips: LatencyHistogram = new LatencyHistogram();
  readonly #open = new Set<Socket>();
  #sentBytes = 0;
  #receivedBytes = 0;

  add(connection: Socket): void {
    this.#open.add(connection);
  }

  /** Removes a closed connection, whose counts are final. */
  remove(connection: Socket): void {
    if (!this.#open.delete(connection)) return;
    this.#sentBytes += connection.bytesWritten;
    this.#receivedBytes += connection.bytesRead;
  }

  get sentBytes(): number {
    return [...this.#open].reduce((bytes, { bytesWritten }) => bytes + bytesWritten, this.#sentBytes);
  }

  get receivedBytes(): number {
    return [...this.#open].reduce((bytes, { bytesRead }) => bytes + bytesRead, this.#receivedBytes);
  }
}
