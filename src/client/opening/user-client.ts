/**
 * Assembles a client restricted to one caller's permissions. It reuses the engine's components,
 * with calls routed through UserCalls. It holds no resources until used, so it can be created per
 * request and need not be closed.
 */
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { AuthCalls } from "../auth/auth-calls.ts";
import { userContext } from "../auth/user-calls.ts";
import type { Client, Primitives } from "../client.ts";
import { ClusterCalls } from "../cluster/cluster-calls.ts";
import { LocalMaintenance } from "../cluster/maintenance.ts";
import { LocalReads } from "../data/reads.ts";
import { LocalTransactions } from "../data/transactions.ts";
import { LocalWrites } from "../data/writes.ts";
import { LocalLeases } from "../leases/leases.ts";
import { Ending } from "../recipes/ending.ts";
import { closedError } from "../recipes/failures.ts";
import { addRecipes } from "../recipes/recipes.ts";
import type { Engine } from "../engine.ts";
import { internalsOf } from "./engine-internals.ts";

export function createUserClient(engine: Engine, caller: Caller): Client {
  const { context: own, gate, status, watches, scope: parent, heldLeases } = internalsOf(engine)!;
  const context = userContext(own, gate, caller);
  const { calls } = context;
  // Without shared memory, every read goes to the node and is thus ordered with permission changes.
  const reads = new LocalReads(context, undefined);
  const writes = new LocalWrites(context);
  const transactions = new LocalTransactions(context);
  const leases = new LocalLeases(context, parent.host.random, heldLeases, caller);
  const ending = new Ending();
  const close = async (): Promise<void> => {
    const recipesClosed = scope.close();
    if (!scope.isEmpty) await recipesClosed;
    calls.close();
    ending.end(() => closedError("the user's client"));
  };
  const client: Primitives = {
    get: (key, options) => reads.get(key, options),
    getMany: (keys, options) => reads.getMany(keys, options),
    range: reads.range.bind(reads),
    count: (range, options) => reads.count(range, options),
    scan: reads.scan.bind(reads),
    put: writes.put.bind(writes),
    delete: (target, options) => writes.delete(target, options),
    compareAndSwap: writes.compareAndSwap.bind(writes),
    increment: (key, by, options) => writes.increment(key, by, options),
    txn: transactions.txn.bind(transactions) as Primitives["txn"],
    watch: (target, options) => watches.watch(target, options, calls),
    lease: async (options) => ending.abandons(await leases.lease(options)),
    leases,
    auth: new AuthCalls(context, parent.host.random),
    maintenance: new LocalMaintenance(context, status),
    cluster: new ClusterCalls(context, () => status.members.value, parent.host.random),
    // Every user may list the members.
    members: (options) => engine.members(options),
    watchMembers: (options) => engine.watchMembers(options),
    close,
    [Symbol.asyncDispose]: close,
  };
  const scope = addRecipes(client, parent.host, parent);
  return client as Client;
}
