/**
 * etcd's Election service. Candidates queue up with a value each, and the oldest is the leader. This is application-level
 * leadership, unrelated to the Raft leader.
 */
import { candidateInterval, LockQueue, type HeldKey, type Candidacy } from "./lock-queue.ts";
import type { ServiceHandlers, ServiceStream } from "../../../server/grpc/handlers.ts";
import { etcdError } from "../../../server/grpc/etcd-errors.ts";
import type { ProtoMessage } from "../../../wire/schema/messages.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { singleKeyInterval, equalBytes } from "../../../core/bytes.ts";
import { KEY_BYTES_MAX } from "../../../core/limits.ts";
import { unpackEvents } from "../../../server/grpc/backend.ts";
import { CallWatches, type CallWatchHandler } from "./call-watches.ts";
import { kvMessage } from "../../../server/services/kv-requests.ts";

export function electionService(context: ServiceContext): ServiceHandlers<"v3electionpb.Election"> {
  return {
    Campaign: (request, call, caller) => {
      const queue = new LockQueue(context, caller);
      return queue.withBudget(request, async () => {
        const name = Uint8Array.from(request.name);
        const value = Uint8Array.from(request.value);
        const candidacy = await queue.enqueue(name, request.lease, value);
        if (!equalBytes(candidacy.value, value)) await replaceValue(queue, { ...candidacy, value });
        await queue.waitForTurn(name, candidacy, call, "electionNotLeader");
        const { key, createRevision: rev, lease, revision } = candidacy;
        // As in etcd, this is the revision of the candidacy, regardless of waiting or later proclamations.
        return { header: context.header(revision), leader: { name, key, rev, lease } };
      });
    },
    Proclaim: async (request, _call, caller) => {
      const leader = { ...leaderKeyOf(request), value: request.value };
      const { succeeded, revision } = await new LockQueue(context, caller).putIfHeld(leader);
      if (!succeeded) throw etcdError("electionNotLeader");
      return { header: context.header(revision) };
    },
    Leader: async (request) => {
      const { kv, revision } = await new LockQueue(context).findOldest(request.name);
      if (kv === undefined) throw etcdError("electionNoLeader");
      return { header: context.header(revision), kv: kvMessage(kv) };
    },
    Observe: (request, call) => {
      // Campaign rejects such a name too, so it can never have a leader.
      if (request.name.length > KEY_BYTES_MAX) throw etcdError("requestTooLarge");
      return new LockQueue(context).withBudget(request, () => observe(context, Uint8Array.from(request.name), call));
    },
    Resign: async (request, _call, caller) => {
      const { revision } = await new LockQueue(context, caller).deleteIfHeld(leaderKeyOf(request));
      return { header: context.header(revision) };
    },
  };
}

export function leaderKeyOf({ leader }: ProtoMessage<"v3electionpb.ResignRequest">): HeldKey & { readonly lease: string } {
  if (leader === undefined) throw etcdError("leaderFieldMissing");
  return { key: leader.key, createRevision: leader.rev, lease: leader.lease };
}

async function replaceValue(queue: LockQueue, candidacy: Candidacy): Promise<void> {
  const { succeeded } = await queue.putIfHeld(candidacy).catch(async (error: unknown) => {
    // Delete the key of a candidate whose value cannot be written, or it would block the
    // others. If that fails too, the key is deleted when its lease expires. The client gets the
    // original error.
    await queue.deleteIfHeld(candidacy).catch(() => {});
    throw error;
  });
  if (!succeeded) throw etcdError("electionNotLeader");
}

/** Streams the current leader and each of its proclamations, then does the same for each successor. */
async function observe(context: ServiceContext, name: Uint8Array, call: ServiceStream<"v3electionpb.LeaderResponse">) {
  const watches = new CallWatches(context, call);
  const sendUntilDeleted: CallWatchHandler = (events, acknowledge) => {
    for (const event of unpackEvents(events)) {
      if (event.kind === "delete") return "stop";
      call.send({ header: context.header(events.revision), kv: kvMessage(event.kv) });
    }
    // Backpressure: take more events only once the client has read these.
    call.writable().then(acknowledge, () => {});
    return "continue";
  };
  try {
    while (!call.isCancelled) {
      const { kv, revision } = await new LockQueue(context).findOldest(name);
      if (kv === undefined) {
        // No leader yet, so wait for a candidate. No event after this revision can be missed.
        call.sendHeaders();
        await watches.watchUntil([candidateInterval(name)], revision);
        continue;
      }
      if (!call.send({ header: context.header(revision), kv: kvMessage(kv) })) await call.writable();
      await watches.watchUntil([singleKeyInterval(kv.key)], revision, undefined, sendUntilDeleted);
    }
  } finally {
    watches.close();
  }
}
