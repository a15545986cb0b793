/**
 * Says which deployment an outbox's rows belong to. Its ID is a key, so it passes from a cluster to its successors with the
 * backup.
 */
import type { Client } from "../../../client/client.ts";
import { waitForCluster } from "../../../client/cluster/cluster-wait.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { randomUuid } from "../../../host/node-builtins.ts";

export interface Deployment {
  readonly id: string;
  /** The `discoveryLocation` of its replicas, once one that has it has opened the outbox. */
  readonly location?: string | undefined;
}

/** Creates the deployment's key if it is missing, or if it was copied from a deployment at another location. */
export function claimDeployment(client: Client, prefix: string, location: string | undefined): Promise<Deployment> {
  const claim = (stored: Deployment | undefined): Deployment => {
    if (stored === undefined) return { id: randomUuid(), location };
    if (location === undefined || location === stored.location) return stored;
    return stored.location === undefined ? { ...stored, location } : { id: randomUuid(), location };
  };
  return waitForCluster(scopeOf(client).host, "openOutbox()", {}, () => update(client, prefix, claim));
}

/** Returns what the key says now. If it is gone, as after a restore of an early backup, it gets `known` back. */
export function refreshDeployment(client: Client, prefix: string, known: Deployment): Promise<Deployment> {
  return update(client, prefix, (stored) => stored ?? known);
}

async function update(
  client: Client,
  prefix: string,
  choose: (stored: Deployment | undefined) => Deployment,
): Promise<Deployment> {
  const key = `${prefix}deployment`;
  // Each repetition means that another replica has written the key, after which all agree.
  for (let kv = await client.get(key); ;) {
    const stored = parseDeployment(kv?.text());
    const chosen = choose(stored);
    if (chosen === stored) return chosen;
    const { succeeded, results } = await client.txn({
      compare: [{ key, modRevision: kv?.modRevision ?? 0 }],
      success: [{ put: key, value: JSON.stringify(chosen) }],
      failure: [{ get: key }],
    });
    if (succeeded) return chosen;
    [kv] = results;
  }
}

function parseDeployment(text: string | undefined): Deployment | undefined {
  try {
    const deployment = JSON.parse(text!) as Deployment;
    return typeof deployment.id === "string" ? deployment : undefined;
  } catch {
    return undefined;
  }
}
