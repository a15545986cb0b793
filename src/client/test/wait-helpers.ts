/** Real-time wait helpers for the lock and job suites. */
import { once } from "node:events";
import { until } from "../../host/test/until.ts";
import type { Client } from "../client.ts";

export async function whenAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

/** Waits until there are exactly `keys` keys under NAME/. */
export function waitForQueueLength(client: Client, name: string, keys: number): Promise<void> {
  return until(async () => (await countQueueKeys(client, name)) === keys);
}

export function countQueueKeys(client: Client, name: string): Promise<number> {
  return client.count({ prefix: `${name}/` });
}

/** Returns a promise and the function that resolves it. */
export function createLatch(): { readonly opened: Promise<void>; readonly open: () => void } {
  const { promise: opened, resolve: open } = Promise.withResolvers<void>();
  return { opened, open };
}
