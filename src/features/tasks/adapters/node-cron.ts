/** d-engine/node-cron: a run coordinator for node-cron's distributed tasks. */
import type { RunCoordinator } from "node-cron";
import type { Client } from "../../../client/client.ts";
import { processName } from "../../../host/process/node-process.ts";
import { whenOpen } from "../../../adapters/when-open.ts";

const CLAIMS_PREFIX = "__d-engine/node-cron/";

/**
 * Creates a coordinator that lets at most one replica run each occurrence of a task.
 *
 * @experimental
 * @example
 * setRunCoordinator(createRunCoordinator(engine));
 * schedule("0 3 * * *", backUp, { name: "backup", distributed: true });
 */
export function createRunCoordinator(client: Client | PromiseLike<Client>): RunCoordinator {
  const claims = whenOpen(client, (opened) => opened);
  // There is no onComplete(). A claim must outlive a short run, or a replica whose clock is behind
  // would run the occurrence again.
  return {
    shouldRun: (key, ttlMs) =>
      claims.use((opened) => opened.compareAndSwap(CLAIMS_PREFIX + key, undefined, processName(), { ttlMs: Math.ceil(ttlMs) })),
  };
}
