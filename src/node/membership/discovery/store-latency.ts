/** Says if the store is too far away for a survivor to make its promise (commit-rule.ts) within the documented two seconds. */
import { createWarning, type StatusWarning } from "../../../protocol/warning-codes.ts";

const DOCUMENTED_SECONDS = 2;
/** A survivor needs this long to miss a peer that has vanished, and then sends this many requests in sequence. */
const DETECTION_MS = 1_200;
const PROMISE_REQUESTS = 10;
/** The fastest of this many heartbeats counts, which are a pair's last minute. A passing delay is not worth a warning. */
const LATENCY_SAMPLES = 6;

export class StoreLatency {
  #samples: readonly number[] = Array.from({ length: LATENCY_SAMPLES }, () => 0);

  record(writeMs: number): void {
    this.#samples = [...this.#samples.slice(1), writeMs];
  }

  get warning(): StatusWarning | undefined {
    const writeMs = Math.round(Math.min(...this.#samples));
    const seconds = Math.ceil((DETECTION_MS + PROMISE_REQUESTS * writeMs) / 1_000);
    if (seconds <= DOCUMENTED_SECONDS) return undefined;
    return createWarning(
      "slowStore",
      `: a write takes ${writeMs} ms or more, ` +
        `so losing both replicas and their disks less than about ${seconds} seconds apart needs an operator`,
    );
  }
}
