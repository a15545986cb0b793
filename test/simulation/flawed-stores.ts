/** Servers whose conditional writes are flawed, over the objects of a simulated bucket. */
import type { Bucket } from "../../src/backup/buckets/bucket.ts";
import type { SimBucket } from "./sim-bucket.ts";

export type StoreFlaw = "ignores conditions" | "checks early" | "stores losers";

export interface SimServer {
  flaw: StoreFlaw | undefined;
  /** Applies to clients that connect later. */
  endpoint: string;
  stallsProbes?: boolean;
}

/** Puts a server that can be changed at any time between the bucket and its future clients. */
export function interposeServer(store: SimBucket): SimServer {
  const server: SimServer = { flaw: undefined, endpoint: "https://first.test/" };
  const open = store.open.bind(store);
  store.open = (process): Bucket => {
    const bucket = open(process);
    return {
      ...bucket,
      endpoint: server.endpoint,
      create: async (name, bytes, hold) => {
        const { flaw, stallsProbes } = server;
        if (stallsProbes === true && hold !== undefined) await new Promise(() => {});
        // Only a request that is held is slow enough for another to overtake its check.
        const wasAbsent = flaw === "checks early" && hold !== undefined && !(await bucket.has(name));
        await hold?.();
        if (await bucket.create(name, bytes)) return true;
        const isAccepted = wasAbsent || flaw === "ignores conditions";
        if (isAccepted || flaw === "stores losers") store.objects.set(name, bytes);
        return isAccepted;
      },
    };
  };
  return server;
}
