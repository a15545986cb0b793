/**
 * Assembles a client restricted to one caller's permissions. It reuses the engine's components,
 * with calls routed through UserCalls. It holds no resources until used, so it can be created per
 * request and need not be closed.
 */
import type { Caller } from "../core/kv/auth/caller.ts";
import { createUserContext } from "./auth/user-calls.ts";
import type { Client } from "../client/client.ts";
import { LocalReads } from "../client/data/reads.ts";
import type { CloseOptions } from "../client/background-work.ts";
import { checkCloseOptions } from "../client/shutdown.ts";
import { Cancellation } from "../host/async/cancellation.ts";
import { LeasePool } from "../client/scope/lease-pool.ts";
import { closedError } from "../client/scope/feature-errors.ts";
import { addFeatures } from "../features/client.ts";
import type { Engine } from "./engine.ts";
import { internalsOf } from "./engine-internals.ts";
import { createOperations } from "../client/operations.ts";
import { traceOperations } from "../client/traced-operations.ts";
import { InternalCalls } from "../client/internal-calls.ts";
import type { Primitives } from "../client/primitives.ts";

export function createUserClient(engine: Engine, caller: Caller): Client {
  const { context: engineContext, authCache, status, watches, scope: parent, heldLeases } = internalsOf(engine)!;
  const context = createUserContext(engineContext, authCache, caller);
  const { calls } = context;
  // Without shared memory, every read goes to the node and is thus ordered with permission changes.
  const reads = new LocalReads(context);
  const { random, tracing } = parent.host;
  const operations = traceOperations(
    createOperations({ context, status, reads, watches, heldLeases, random, user: calls }),
    tracing,
  );
  const cancellation = new Cancellation();
  const close = async (options?: CloseOptions): Promise<void> => {
    const featuresClosed = scope.close(checkCloseOptions(options));
    if (!scope.isEmpty) await featuresClosed;
    calls.close();
    cancellation.cancel(() => closedError("user client"));
  };
  const client: Primitives = {
    ...operations,
    lease: async (options) => cancellation.abandonOnCancel(await operations.lease(options)),
    close,
    [Symbol.asyncDispose]: close,
  };
  // This client may serve only a single request, so it keeps no idle leases, which would count against the user's limit.
  const scope = addFeatures(client, parent.host, {
    internalCalls: new InternalCalls(context, { watches, permissions: calls }, tracing),
    parent,
    user: caller.text,
    leasePool: new LeasePool(client, parent.host.clock, () => false),
  });
  return client as Client;
}
