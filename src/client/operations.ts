/** Assembles the methods of the Primitives interface from the objects that implement each kind of call. */
import { optionsOrCallback } from "./validation.ts";
import type { Caller } from "../core/kv/auth/caller.ts";
import type { Random } from "../host/random.ts";
import { AuthCalls } from "./auth/auth-calls.ts";
import type { SenderContext } from "./calls/client-context.ts";
import { ClusterCalls } from "./cluster/cluster-calls.ts";
import { LocalMaintenance } from "./cluster/maintenance.ts";
import { loadHistory } from "./data/load-history.ts";
import { revisionAt, timeOf } from "./data/timestamps.ts";
import { runTransaction } from "./data/transactions.ts";
import { LocalWrites } from "./data/writes.ts";
import type { CallOptions, Key, PutOptions, Value } from "./kv.ts";
import { LocalLeases } from "./leases/leases.ts";
import type { WatchPermissions } from "./watches/watch-authorization.ts";
import type { ClientCore } from "./client-core.ts";
import type { Primitives } from "./primitives.ts";

/** The primitives except for closing, which differs between kinds of clients. */
export type Operations = Omit<Primitives, "close" | typeof Symbol.asyncDispose>;

export interface OperationParts extends Pick<ClientCore, "status" | "reads" | "watches" | "heldLeases"> {
  readonly context: SenderContext;
  readonly random: Random;
  /** Set if the calls are made on behalf of a user. */
  readonly user?: WatchPermissions & { readonly caller: Caller };
  /** Replaces bcrypt, for a server that hashes passwords itself. */
  readonly hashPassword?: ((password: string) => Promise<string>) | undefined;
}

export function createOperations(parts: OperationParts): Operations {
  const { context, status, reads, watches, heldLeases, random, user, hashPassword } = parts;
  const writes = new LocalWrites(context);
  const leases = new LocalLeases(context, random, heldLeases, user?.caller);
  const operations: Operations = {
    get: (key, options, extra?: unknown) => reads.get(key, optionsOrCallback(options, extra)),
    getMany: (keys, options, extra?: unknown) => reads.getMany(keys, optionsOrCallback(options, extra)),
    range: (range, options, extra?: unknown) => reads.range(range, optionsOrCallback(options, extra)),
    count: (range, options, extra?: unknown) => reads.count(range, optionsOrCallback(options, extra)),
    scan: (range, options, extra?: unknown) => reads.scan(range, optionsOrCallback(options, extra)),
    put: (key: Key, value: Value | undefined, options?: PutOptions, extra?: unknown) =>
      writes.put(key, value, optionsOrCallback(options, extra)),
    delete: (target, options, extra?: unknown) => writes.delete(target, optionsOrCallback(options, extra)),
    compareAndSwap: (key, expected, value, options, extra?: unknown) =>
      writes.compareAndSwap(key, expected, value, optionsOrCallback(options, extra)),
    increment: (key, by, options, extra?: unknown) => writes.increment(key, by, optionsOrCallback(options, extra)),
    txn: ((txn: unknown, options?: CallOptions, extra?: unknown) =>
      runTransaction(context, txn, optionsOrCallback(options, extra))) as Primitives["txn"],
    watch: (target, options, extra?: unknown) => watches.watch(target, optionsOrCallback(options, extra), user),
    getRevisionAt: (time, options) => revisionAt(context, time, options),
    getRevisionTime: (revision, options) => timeOf(context, revision, options),
    async *scanHistory(target, options) {
      yield* (await loadHistory()).readHistory(operations, context, target, options);
    },
    lease: leases.lease.bind(leases),
    leases,
    auth: new AuthCalls(context, random, hashPassword),
    maintenance: new LocalMaintenance(context, status),
    cluster: new ClusterCalls(context, () => status.members.value, random),
    // Every user may list the members.
    listMembers: (options) => status.readMembers(options),
    watchMembers: (options = {}) => status.members.watch(options, context.processRef, () => status.knowsMembers),
  };
  return operations;
}
