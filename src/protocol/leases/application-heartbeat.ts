/**
 * The time at which the application's thread last ran, in memory shared with the node's thread. The
 * node checks it before renewing leases, so that a hung application does not keep them forever.
 *
 * Memory ordering: the timestamp is a single 64-bit atomic, and guards no other memory.
 */

export class AppHeartbeat {
  /** Another thread passes this to the constructor to share the heartbeat. */
  readonly timestamp: BigInt64Array;

  constructor(timestamp: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8))) {
    this.timestamp = timestamp;
  }

  /** Records that the application's thread is running. `now` is on the process-wide monotonic clock. */
  beat(now: number): void {
    Atomics.store(this.timestamp, 0, BigInt(Math.floor(now * 1_000)));
  }

  lagMs(now: number): number {
    return now - Number(Atomics.load(this.timestamp, 0)) / 1_000;
  }
}
