/** What BullMQ's `connection` still means without Redis: its database, and how long a call waits through an outage. */
import type { Client } from "../../../client/client.ts";
import type { CallOptions } from "../../../client/common-types.ts";
import { scopeOf } from "../../../client/scope/scope.ts";

/** With its defaults, ioredis 5 gives up after about ten seconds. A failover of a pair can take longer. */
const OUTAGE_WAIT_MS = 30_000;

const databases = new WeakMap<Client, Map<number, Client>>();

/** `connection` has the options of ioredis or node-redis, or is one of their clients, or a URL. */
function optionsOf(connection: unknown): Readonly<Record<string, unknown>> {
  if (typeof connection === "string") return { url: connection };
  return Object((connection as { readonly options?: unknown } | undefined)?.options ?? connection) as Record<string, unknown>;
}

/** Returns whether it is the application's own Redis client, which a script may quit instead of closing its queues. */
export function isSharedConnection(connection: unknown): boolean {
  return typeof (connection as { readonly connect?: unknown } | undefined)?.connect === "function";
}

/** Returns the client that holds the queues of this connection. Database 0 is the client itself, and 1 its namespace `db1/`. */
export function selectDatabase(client: Client, connection: unknown): Client {
  const { db, database, url } = optionsOf(connection);
  const inUrl = typeof url === "string" ? /(?:[^/]\/|[?&]db=)(\d+)(?:$|[?&#])/.exec(url)?.[1] : undefined;
  const number = Number(inUrl ?? db ?? database);
  if (!(number > 0)) return client;
  const namespaces = databases.getOrInsertComputed(client, () => new Map());
  return namespaces.getOrInsertComputed(number, () => client.namespace(`db${number}/`));
}

export function toCallOptions(client: Client, connection: unknown): CallOptions {
  const { commandTimeout, enableOfflineQueue, maxRetriesPerRequest } = optionsOf(connection);
  const { timeoutMs } = scopeOf(scopeOf(client).client).internalCalls.context.settings;
  if (Number(commandTimeout) > 0) return { timeoutMs: Math.ceil(Number(commandTimeout)) };
  if (enableOfflineQueue === false) return { timeoutMs };
  return { timeoutMs: maxRetriesPerRequest === null ? Number.POSITIVE_INFINITY : Math.max(timeoutMs, OUTAGE_WAIT_MS) };
}
