/** Helpers for connect() tests: the installed etcd servers, clients and relays. */
import { connect, type Client, type ConnectOptions, type Watch, type WatchBatch } from "../../index.ts";
import { ETCDS, type CleanupScope } from "../../server/test/wire.ts";
import { Relay } from "../../transport/test/relay.ts";

const ETCD_3_6 = process.env["ETCD_3_6"];

/** Every installed etcd. */
export const TESTED_ETCDS: readonly { readonly version: string; readonly program: string }[] = [
  ...ETCDS,
  ...(ETCD_3_6 === undefined ? [] : [{ version: "3.6", program: ETCD_3_6 }]),
];

/** Flags that make etcd start quickly and grant one-second leases. */
export const FAST_ETCD_FLAGS: readonly string[] = ["--heartbeat-interval", "20", "--election-timeout", "200"];

export async function connectForTest(context: CleanupScope, options: ConnectOptions | string): Promise<Client> {
  const client = await connect(typeof options === "string" ? { endpoints: [options], connectTimeoutMs: 10_000 } : options);
  context.after(() => client.close());
  return client;
}

/** Returns a relay to `target`, and the relay's own address. It closes when the test ends. */
export async function startRelay(
  context: CleanupScope,
  target: string,
): Promise<{ readonly relay: Relay; readonly address: string }> {
  const relay = new Relay(target);
  context.after(() => relay.close());
  return { relay, address: await relay.listen() };
}

/** Returns a function that resolves with the watch's next non-progress batch. */
export function createBatchReader(watch: Watch): () => Promise<WatchBatch> {
  const batches = watch[Symbol.asyncIterator]();
  return async () => {
    for (;;) {
      const batch = (await batches.next()).value as WatchBatch;
      if (batch.kind !== "progress") return batch;
    }
  };
}

/** Blocks this thread, like a CPU-bound application. */
export function blockThread(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
