/**
 * The Lease service. Renewals go through the log like every other command. Those of one tick form
 * one batch.
 */
import { REQUEST_TIMEOUT_MS } from "../backend.ts";
import { randomId, type Random } from "../../host/random.ts";
import { EngineError } from "../../errors.ts";
import { type DuplexStream, RpcError } from "../../rpc/index.ts";
import { etcdError, wireError } from "../etcd-errors.ts";
import type { ServiceAnswer, ServiceHandlers } from "../handlers.ts";
import { encodeLeases } from "../kv-responses.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../schema/messages.ts";
import type { ServiceContext } from "../service-context.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { NEEDS_ADMIN } from "../../core/kv/accounts/judge.ts";
import { leaseFromWords } from "../../core/kv/table/lease-id.ts";

/**
 * The shortest time to live, in seconds. Shorter ones are raised to it. It is one and a half
 * election timeouts, rounded up, with etcd's defaults.
 */
const TTL_MIN = 2;
/** The longest time to live, in seconds. Longer ones are refused. */
const TTL_MAX = 9_000_000_000;
/** One stream has at most this many renewals in progress. */
const RENEWALS_MAX = 256;
/** How often a new id is tried if the first one is taken. */
const ID_TRIES = 8;
/** Only administrators may list more leases. For anybody else, each lease costs a read of its keys. */
const JUDGED_LEASES_MAX = 256;

/** Returns the handlers. */
export function leaseService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Lease"> {
  return {
    LeaseGrant: async (request, call, caller) => {
      context.admit(call);
      return grant(context, request, caller);
    },
    LeaseRevoke: (request, call, caller) => {
      context.admit(call);
      return context.write(
        caller,
        (batch) => batch.revokeLease(request.ID),
        (reader) => ({ header: context.header(reader.revision) }),
      );
    },
    LeaseKeepAlive: (call, caller) => {
      context.admit(call);
      return keepAlive(context, call, caller);
    },
    LeaseTimeToLive: (request, call, caller) => {
      context.admit(call);
      return timeToLive(context, request, caller);
    },
    LeaseLeases: (_request, call, caller) => {
      context.admit(call);
      return leases(context, caller);
    },
  };
}

/** Grants a lease. Times are in seconds. Rejects with an error for clients. */
export async function grant(
  context: ServiceContext,
  request: Pick<ProtoMessage<"etcdserverpb.LeaseGrantRequest">, "TTL" | "ID">,
  caller: Caller,
): Promise<MessageInit<"etcdserverpb.LeaseGrantResponse">> {
  if (request.TTL > TTL_MAX) throw etcdError("leaseTtlTooLarge");
  const ttl = Math.max(TTL_MIN, request.TTL);
  for (let tries = 1; ; tries++) {
    const id = request.ID === NO_ID ? leaseId(context.backend.random) : request.ID;
    try {
      return await context.write(
        caller,
        (batch) => batch.grantLease(id, ttl * 1_000),
        (reader) => ({ header: context.header(reader.revision), ID: id, TTL: ttl }),
      );
    } catch (error) {
      const isTaken = RpcError.is(error) && error.message === etcdError("leaseExists").message;
      if (request.ID !== NO_ID || !isTaken || tries === ID_TRIES) throw error;
    }
  }
}

/** Returns a random id, which is a positive number of 63 bits. */
function leaseId(random: Random): string {
  for (;;) {
    const id = randomId(random);
    if (id < "8") return id;
  }
}

type KeepAliveCall = DuplexStream<
  ProtoMessage<"etcdserverpb.LeaseKeepAliveRequest">,
  ServiceAnswer<"etcdserverpb.LeaseKeepAliveResponse">
>;

/**
 * Answers each request of a stream, in order. It reads no further while many answers wait, so a
 * client that sends without reading gets no more than its share of the server.
 */
async function keepAlive(context: ServiceContext, call: KeepAliveCall, caller: Caller): Promise<void> {
  const forgetStop = context.onStop(() => call.fail(etcdError("stopped")));
  let answers: Promise<void> = Promise.resolve();
  let waiting = 0;
  const answer = async (before: Promise<void>, renewed: ReturnType<typeof renew>): Promise<void> => {
    // The renewal may fail before it is its turn to be answered. Without a handler until then, the
    // rejection would end the process.
    renewed.catch(() => {});
    await before;
    if (!call.send(await renewed)) await call.writable();
    waiting--;
  };
  try {
    call.sendHead();
    for await (const request of call) {
      waiting++;
      answers = answer(answers, renew(context, request.ID, caller));
      // The client must be told at once, and not when it sends its next request.
      answers.catch((error: unknown) => call.fail(error));
      if (waiting >= RENEWALS_MAX) await answers;
    }
    await answers;
  } finally {
    forgetStop();
  }
}

function renew(context: ServiceContext, id: string, caller: Caller): Promise<MessageInit<"etcdserverpb.LeaseKeepAliveResponse">> {
  if (id === NO_ID) return Promise.resolve({ header: context.header(), ID: id });
  return context.write(
    caller,
    (batch) => batch.renewLeases([id]),
    (reader) => ({ header: context.header(reader.revision), ID: id, TTL: seconds(reader.renewedTtlMs(0)) }),
    true,
  );
}

/**
 * Returns whole seconds. An existing lease has at least 1, because 0 means that there is no lease.
 */
function seconds(ms: number): number {
  return ms === 0 ? 0 : Math.max(1, Math.floor(ms / 1_000));
}

async function timeToLive(
  context: ServiceContext,
  request: ProtoMessage<"etcdserverpb.LeaseTimeToLiveRequest">,
  caller: Caller,
): Promise<MessageInit<"etcdserverpb.LeaseTimeToLiveResponse">> {
  try {
    const found =
      request.ID === NO_ID
        ? undefined
        : await context.backend.clientOf(caller).leases.get(request.ID, { keys: request.keys, timeoutMs: REQUEST_TIMEOUT_MS });
    const header = context.header();
    if (found === undefined) return { header, ID: request.ID, TTL: -1 };
    return {
      header,
      ID: request.ID,
      TTL: Math.floor(found.remainingMs / 1_000),
      grantedTTL: seconds(found.ttlMs),
      keys: request.keys ? found.keys : [],
    };
  } catch (error) {
    if (EngineError.is(error, "NOT_FOUND")) return { header: context.header(), ID: request.ID, TTL: -1 };
    throw wireError(error);
  }
}

/** Lists the leases for an administrator, or, as in etcd, for a user who may read all their keys. */
async function leases(context: ServiceContext, caller: Caller): Promise<ServiceAnswer<"etcdserverpb.LeaseLeasesResponse">> {
  const { backend } = context;
  try {
    const ids = await backend.leases();
    const denial = backend.internals.gate.refusal(caller, NEEDS_ADMIN);
    if (denial !== undefined) {
      if (ids.count > JUDGED_LEASES_MAX) throw denial;
      const client = backend.clientOf(caller);
      // The leases are read one after another, so that only the keys of one are in memory.
      for (let at = 0; at < ids.count; at++)
        await client.leases.get(leaseFromWords(ids.idHigh[at]!, ids.idLow[at]!)!, { keys: true, timeoutMs: REQUEST_TIMEOUT_MS });
    }
    return encodeLeases(context.heads, backend.revision(), ids);
  } catch (error) {
    throw wireError(error);
  }
}
