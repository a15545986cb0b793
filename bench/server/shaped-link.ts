/**
 * One direction of a network link with a delay and limited bandwidth, for a TCP proxy. It runs in
 * user space because many kernels lack netem. It loses nothing and has no congestion window.
 */
import type { Socket } from "node:net";

export interface LinkShape {
  readonly roundTripMs: number;
  /** Default: unlimited. */
  readonly megabitsPerSecond?: number;
}

/** On a limited link, connections take turns in slices of this size, as they would with packets. */
const SLICE_BYTES = 4 << 10;
/** A sender may run ahead of the link by this much, so that late timers do not leave it idle. */
const BUFFER_MS = 20;

export class ShapedLink {
  readonly #shape: () => LinkShape;
  /** When the link will have transmitted everything that it has accepted. */
  #busyUntil = 0;

  /** `shape` returns the link's current shape. */
  constructor(shape: () => LinkShape) {
    this.#shape = shape;
  }

  /** Relays one direction of a connection. Resolves once its last byte has been delivered. */
  async relay(source: Socket, destination: Socket): Promise<void> {
    let delivered = Promise.resolve();
    try {
      for await (const chunk of source.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
        const { roundTripMs, megabitsPerSecond = Number.POSITIVE_INFINITY } = this.#shape();
        const sliceBytes = Number.isFinite(megabitsPerSecond) ? SLICE_BYTES : chunk.length;
        for (let offset = 0; offset < chunk.length; offset += sliceBytes) {
          const slice = chunk.subarray(offset, offset + sliceBytes);
          this.#busyUntil = Math.max(this.#busyUntil, performance.now()) + slice.length / (125 * megabitsPerSecond);
          const arrivesAt = this.#busyUntil + roundTripMs / 2;
          delivered = delivered.then(() => sleepUntil(arrivesAt)).then(() => void destination.write(slice));
          await sleepUntil(this.#busyUntil - BUFFER_MS);
        }
      }
    } catch {
      // A reset ends the connection just as a close does.
    }
    await delivered;
  }
}

function sleepUntil(at: number): Promise<void> | undefined {
  const delayMs = at - performance.now();
  return delayMs < 0.5 ? undefined : new Promise((resolve) => setTimeout(resolve, delayMs));
}
