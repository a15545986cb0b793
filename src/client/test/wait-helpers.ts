/** Real-time wait helpers for the lock and job suites. */
import { once } from "node:events";
import { until } from "../../host/test/until.ts";
import type { Client } from "../client.ts";
import { STAMP_SUFFIX } from "../../core/feature-keys.ts";

export async function whenAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

/** Waits until there are exactly `keys` keys under NAME/, besides stamps. */
export function waitForQueueLength(client: Client, name: string, keys: number): Promise<void> {
  return until(async () => (await countQueueKeys(client, name)) === keys);
}

export async function countQueueKeys(client: Client, name: string): Promise<number> {
  const { kvs } = await client.range({ prefix: `${name}/` }, { keysOnly: true });
  return kvs.filter(({ keyBytes }) => !Buffer.from(keyBytes).toString().endsWith(STAMP_SUFFIX)).length;
}

/** Returns a promise and the function that resolves it. */
export function createLatch(): { readonly opened: Promise<void>; readonly open: () => void } {
  let open!: () => void;
  const opened = new Promise<void>((resolve) => (open = resolve));
  return { opened, open };
}
