/** The Lease service. Renewals go through the log like any other command, batched per event-loop tick. */
import { SERVER_REQUEST_TIMEOUT_MS, SERVER_CALL_OPTIONS } from "../limits.ts";
import { randomLeaseId } from "../../host/random.ts";
import { etcdError, isEtcdError } from "../grpc/etcd-errors.ts";
import type { ServiceResponse, ServiceHandlers, ServiceDuplex } from "../grpc/handlers.ts";
import { encodeLeaseKeys, encodeLeases } from "../grpc/kv-responses.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { unpackLeaseKeys } from "../../core/kv/reads/lease-reads.ts";
import { freeBuffer } from "../../host/memory/free-buffer.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { REQUIRES_ADMIN } from "../../core/kv/auth/authorizer.ts";
import { leaseFromWords } from "../../core/kv/table/lease-id.ts";

/**
 * Minimum TTL of a lease, to which shorter TTLs are raised: 1.5 election timeouts with etcd's
 * defaults, rounded up.
 */
const LEASE_TTL_SECONDS_MIN = 2;
/** Maximum TTL of a lease, as in etcd. Longer TTLs are rejected. */
const LEASE_TTL_SECONDS_MAX = 9_000_000_000;
/**
 * Maximum number of in-flight renewals per stream, so that a client that sends without reading
 * cannot take more than its share of the server.
 */
const KEEP_ALIVE_IN_FLIGHT_MAX = 256;
/** Maximum attempts to generate an unused lease ID. IDs have 63 random bits, so collisions are rare. */
const LEASE_ID_ATTEMPTS_MAX = 8;
/**
 * Only administrators may list more leases than this. For other users, authorizing each lease costs
 * a read of its keys.
 */
const NON_ADMIN_LEASE_LIST_MAX = 256;

export function leaseService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Lease"> {
  return {
    LeaseGrant: (request, _call, caller) => grantLease(context, request, caller),
    LeaseRevoke: (request, _call, caller) => context.writeForHeader(caller, (batch) => batch.revokeLease(request.ID)),
    LeaseKeepAlive: (call, caller) => keepAlive(context, call, caller),
    LeaseTimeToLive: (request, _call, caller) => timeToLive(context, request, caller),
    LeaseLeases: (_request, _call, caller) => listLeases(context, caller),
  };
}

/** Reads the keys in their packed form, because they may take megabytes, which the client's API would copy. */
async function timeToLive(
  context: ServiceContext,
  { ID, keys }: ProtoMessage<"etcdserverpb.LeaseTimeToLiveRequest">,
  caller: Caller,
): Promise<ServiceResponse<"etcdserverpb.LeaseTimeToLiveResponse">> {
  const { backend } = context;
  const query = { kind: "lease", lease: ID, keys, consistency: "linearizable", minRevision: 0 } as const;
  const read = async () => (await backend.contextFor(caller).request<"lease">(SERVER_CALL_OPTIONS, query)).info;
  const lease = ID === NO_ID ? undefined : await (keys ? backend.readLarge(read) : read());
  const header = context.header();
  if (lease === undefined) return { header, ID, TTL: -1 };
  const fields = { header, ID, TTL: Math.floor(lease.remainingMs / 1_000), grantedTTL: toTtlSeconds(lease.ttlMs) };
  const head = encodeProto("etcdserverpb.LeaseTimeToLiveResponse", fields);
  const response = encodeLeaseKeys(head, unpackLeaseKeys(lease.keys, lease.count));
  freeBuffer(lease.keys);
  return response;
}

/** Grants a lease. TTLs are in seconds. Rejects with a client-facing error. */
export async function grantLease(
  context: ServiceContext,
  request: Pick<ProtoMessage<"etcdserverpb.LeaseGrantRequest">, "TTL" | "ID">,
  caller: Caller | undefined,
): Promise<MessageInit<"etcdserverpb.LeaseGrantResponse">> {
  if (request.TTL > LEASE_TTL_SECONDS_MAX) throw etcdError("leaseTtlTooLarge");
  const ttl = Math.max(LEASE_TTL_SECONDS_MIN, request.TTL);
  for (let attempt = 1; ; attempt++) {
    const id = request.ID === NO_ID ? randomLeaseId(context.backend.random) : request.ID;
    try {
      return await context.write(
        caller,
        (batch) => batch.grantLease(id, ttl * 1_000),
        (reader) => ({ header: context.header(reader.revision), ID: id, TTL: ttl }),
      );
    } catch (error) {
      if (request.ID !== NO_ID || !isEtcdError(error, "leaseExists") || attempt === LEASE_ID_ATTEMPTS_MAX) throw error;
    }
  }
}

type KeepAliveCall = ServiceDuplex<"etcdserverpb.LeaseKeepAliveRequest", "etcdserverpb.LeaseKeepAliveResponse">;

/** Responds to the stream's requests in order. Stops reading while many responses are pending. */
async function keepAlive(context: ServiceContext, call: KeepAliveCall, caller: Caller): Promise<void> {
  const unregisterStop = context.onStop(() => call.fail(etcdError("stopped")));
  let lastResponse: Promise<void> = Promise.resolve();
  let inFlight = 0;
  const respond = async (previous: Promise<void>, renewal: ReturnType<typeof renew>): Promise<void> => {
    // The renewal may fail before its response is due, and an unhandled rejection would crash the
    // process.
    renewal.catch(() => {});
    await previous;
    if (!call.send(await renewal)) await call.writable();
    inFlight--;
  };
  try {
    call.sendHeaders();
    for await (const request of call) {
      inFlight++;
      lastResponse = respond(lastResponse, renew(context, request.ID, caller));
      // Fail the stream immediately rather than on the client's next request.
      lastResponse.catch((error: unknown) => call.fail(error));
      if (inFlight >= KEEP_ALIVE_IN_FLIGHT_MAX) await lastResponse;
    }
    await lastResponse;
  } finally {
    unregisterStop();
  }
}

function renew(context: ServiceContext, id: string, caller: Caller): Promise<MessageInit<"etcdserverpb.LeaseKeepAliveResponse">> {
  if (id === NO_ID) return Promise.resolve({ header: context.header(), ID: id });
  return context.write(
    caller,
    (batch) => batch.renewLeases([id]),
    (reader) => ({ header: context.header(reader.revision), ID: id, TTL: toTtlSeconds(reader.renewedTtlMs(0)) }),
    "renewal",
  );
}

/** Converts to whole seconds. An existing lease reports at least 1, because 0 means not found. */
function toTtlSeconds(ms: number): number {
  return ms === 0 ? 0 : Math.max(1, Math.floor(ms / 1_000));
}

/** Lists the leases for an administrator, or, as in etcd, for a user who may read all their keys. */
async function listLeases(context: ServiceContext, caller: Caller): Promise<ServiceResponse<"etcdserverpb.LeaseLeasesResponse">> {
  const { backend } = context;
  const request = { kind: "leases", consistency: "linearizable", minRevision: 0 } as const;
  const ids = await backend.internals.context.request<"leases">({ timeoutMs: SERVER_REQUEST_TIMEOUT_MS }, request);
  const denial = backend.authCache.check(caller, REQUIRES_ADMIN);
  if (denial !== undefined) {
    if (ids.count > NON_ADMIN_LEASE_LIST_MAX) throw denial;
    const { leases } = backend.clientFor(caller);
    // Read the leases sequentially, so that only one lease's keys are in memory at a time.
    for (let i = 0; i < ids.count; i++)
      await leases.get(leaseFromWords(ids.idHigh[i]!, ids.idLow[i]!)!, { keys: true, ...SERVER_CALL_OPTIONS });
  }
  return encodeLeases(context.headerEncoder, backend.revision(), ids);
}
