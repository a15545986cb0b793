/** The Lease service. Renewals go through the log like any other command, batched per event-loop tick. */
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
 * Minimum TTL in seconds, to which shorter TTLs are raised: 1.5 election timeouts with etcd's
 * defaults, rounded up.
 */
const TTL_MIN = 2;
/** Maximum TTL in seconds. Longer TTLs are rejected. */
const TTL_MAX = 9_000_000_000;
/** Maximum number of in-flight renewals per stream. */
const RENEWALS_MAX = 256;
/** Maximum attempts to generate an unused ID. */
const ID_TRIES = 8;
/**
 * Only administrators may list more leases than this. For other users, authorizing each lease costs
 * a read of its keys.
 */
const JUDGED_LEASES_MAX = 256;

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

/** Grants a lease. TTLs are in seconds. Rejects with a client-facing error. */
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

/** Returns a random positive 63-bit ID. */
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
 * Responds to the stream's requests in order. Stops reading while many responses are pending, so
 * that a client that sends without reading cannot take more than its share of the server.
 */
async function keepAlive(context: ServiceContext, call: KeepAliveCall, caller: Caller): Promise<void> {
  const forgetStop = context.onStop(() => call.fail(etcdError("stopped")));
  let answers: Promise<void> = Promise.resolve();
  let waiting = 0;
  const answer = async (before: Promise<void>, renewed: ReturnType<typeof renew>): Promise<void> => {
    // The renewal may fail before its response is due, and an unhandled rejection would crash the
    // process.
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
      // Fail the stream immediately rather than on the client's next request.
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

/** Converts to whole seconds. An existing lease reports at least 1, because 0 means not found. */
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
      // Read the leases sequentially, so that only one lease's keys are in memory at a time.
      for (let at = 0; at < ids.count; at++)
        await client.leases.get(leaseFromWords(ids.idHigh[at]!, ids.idLow[at]!)!, { keys: true, timeoutMs: REQUEST_TIMEOUT_MS });
    }
    return encodeLeases(context.heads, backend.revision(), ids);
  } catch (error) {
    throw wireError(error);
  }
}
