/**
 * The Lock service. A lock is held as long as its key exists: until Unlock is called or its lease
 * expires or is revoked.
 */
import { candidateKey, isCandidateKey, enqueueCandidate, waitUntilOldest, withWaiterBudget } from "./lock-queue.ts";
import type { CallContext } from "../../../rpc/index.ts";
import type { ServiceHandlers } from "../../../server/grpc/handlers.ts";
import { etcdError } from "../../../server/grpc/etcd-errors.ts";
import { NO_ID, type MessageInit, type ProtoMessage } from "../../../wire/schema/messages.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { grantCandidateLease } from "../../../server/services/lease.ts";
import type { Caller } from "../../../core/kv/auth/caller.ts";

export function lockService(context: ServiceContext): ServiceHandlers<"v3lockpb.Lock"> {
  return {
    Lock: (request, call, caller) => {
      context.admit(call);
      return withWaiterBudget(context, request, () => lock(context, request, call, caller));
    },
    Unlock: async (request, call, caller) => {
      context.admit(call);
      if (request.key.length === 0) throw etcdError("recipeEmptyKey");
      // Leave the key alone unless it is a lock key. Read it as the server, because the caller may
      // have only write permission.
      const kv = await context.backend.get(request.key, "linearizable");
      if (kv === undefined || !isCandidateKey(request.key, kv.lease)) return { header: context.header() };
      return context.write(
        caller,
        (batch) => batch.deleteKey(request.key),
        (reader) => ({ header: context.header(reader.revision) }),
      );
    },
  };
}

async function lock(
  context: ServiceContext,
  request: ProtoMessage<"v3lockpb.LockRequest">,
  call: CallContext,
  caller: Caller,
): Promise<MessageInit<"v3lockpb.LockResponse">> {
  const name = Uint8Array.from(request.name);
  const lease = request.lease === NO_ID ? await grantCandidateLease(context, caller) : request.lease;
  const candidacy = await enqueueCandidate(context, caller, { key: candidateKey(name, lease), value: new Uint8Array(0), lease });
  const { hasWaited, revision } = await waitUntilOldest(context, name, candidacy, { call, deletedError: "sessionExpired" });
  return { header: context.header(hasWaited ? revision : candidacy.revision), key: candidacy.key };
}
