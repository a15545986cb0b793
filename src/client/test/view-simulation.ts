/**
 * Writes to a cluster in virtual time while its members crash, pause and are partitioned. Each
 * member has a view, which must always match the store at the view's revision.
 */
import assert from "node:assert/strict";
import { createTestCluster, type TestCluster } from "../../testing/test-cluster.ts";
import type { KeyValue } from "../kv.ts";
import type { View } from "../view.ts";

const RANGE = { prefix: "v/" };
const LONG_TIMEOUT = { timeoutMs: 60_000 };
const ROUNDS = 9;

const serialize = (kvs: Iterable<KeyValue>): string => JSON.stringify([...kvs]);

/** Returns the number of revisions at which a view was compared with the store. */
export async function simulate(seed: number): Promise<number> {
  const cluster = await createTestCluster({ seed });
  const seen: { readonly revision: number; readonly content: string }[] = [];
  const views = new Map<string, View>();
  const follow = async (view: View): Promise<void> => {
    for await (const _ of view.watchChanges()) seen.push({ revision: view.revision, content: serialize(view) });
  };
  const open = async (name: string): Promise<void> => {
    views.set(name, await cluster.engine(name).view(RANGE, LONG_TIMEOUT));
    follow(views.get(name)!).catch(() => {}); // A crash exits the loop.
  };
  try {
    for (const { name } of cluster.engines) await open(name);
    for (let round = 0; round < ROUNDS; round++) {
      const revision = await writeThroughFault(cluster, round, open);
      for (const view of views.values()) await view.waitForRevision(revision, LONG_TIMEOUT);
    }
    for (const { revision, content } of seen) {
      const { kvs } = await cluster.engine("n1").range(RANGE, { revision });
      assert.equal(content, serialize(kvs), `a view differs from the store at revision ${revision}`);
    }
    return new Set(seen.map(({ revision }) => revision)).size;
  } finally {
    await cluster.close();
  }
}

/** Across the rounds, every member suffers every fault. Returns the revision of the last write. */
async function writeThroughFault(cluster: TestCluster, round: number, reopen: (name: string) => Promise<void>): Promise<number> {
  const [victim, writer, third] = [0, 1, 2].map((offset) => `n${1 + ((round + offset) % 3)}`) as [string, string, string];
  const fault = ["partition", "pause", "crash"][Math.floor(round / 3)];
  if (fault === "partition") cluster.partition([writer, third]);
  else if (fault === "pause") cluster.pause(victim);
  else await cluster.crash(victim);
  let revision = 0;
  for (let i = 10 * round; i < 10 * round + 10; i++) {
    const success = [{ increment: `v/${i % 7}` }, { put: `v/t${i % 4}`, value: "", ttlMs: 200 }, { delete: `v/${(i + 3) % 7}` }];
    await cluster.engine(writer).txn({ success }, LONG_TIMEOUT);
    ({ revision } = await cluster.engine(third).put("elsewhere", "", LONG_TIMEOUT));
  }
  cluster.heal();
  if (fault === "pause") cluster.resume(victim);
  if (fault === "crash") await cluster.restart(victim).then(() => reopen(victim));
  return revision;
}
