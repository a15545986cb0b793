/** d-engine/node-cron: a run coordinator for node-cron's distributed tasks. */
import type { RunCoordinator } from "node-cron";
import type { Client } from "../../../client/client.ts";
import { processName } from "../../../host/process/node-process.ts";
import { checkClient } from "../../../adapters/client-argument.ts";

const CLAIMS_PREFIX = "__d-engine/node-cron/";

/**
 * Creates a coordinator that lets at most one replica run each occurrence of a task.
 *
 * @example
 * setRunCoordinator(createRunCoordinator(engine));
 * schedule("0 3 * * *", backUp, { name: "backup", distributed: true });
 */
export function createRunCoordinator(client: Client): RunCoordinator {
  checkClient(client);
  // There is no onComplete(). A claim must outlive a short run, or a replica whose clock is behind
  // would run the occurrence again.
  return {
    shouldRun: (key, ttlMs) => client.compareAndSwap(CLAIMS_PREFIX + key, undefined, processName(), { ttlMs: Math.ceil(ttlMs) }),
  };
}
