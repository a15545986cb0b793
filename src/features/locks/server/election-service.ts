/**
 * The Election service. Candidates queue up with a value each, and the oldest is the leader. This
 * is application-level leadership, unrelated to the Raft leader.
 */
import {
  createPutOp,
  candidateKey,
  candidateInterval,
  findOldestCandidate,
  runIfHeld,
  enqueueCandidate,
  waitUntilOldest,
  withWaiterBudget,
} from "./lock-queue.ts";
import { compareBytes, singleKeyInterval } from "../../../core/bytes.ts";
import { KEY_BYTES_MAX } from "../../../core/limits.ts";
import { decodeWatchEvent } from "../../../core/kv/watches/event.ts";
import type { CallContext, ResponseStream } from "../../../rpc/index.ts";
import type { PackedEvents } from "../../../server/grpc/backend.ts";
import { etcdError } from "../../../server/grpc/etcd-errors.ts";
import type { ServiceResponse, ServiceHandlers } from "../../../server/grpc/handlers.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../../../wire/schema/messages.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { CallWatches } from "../../../server/services/call-watches.ts";
import { kvMessage } from "../../../server/services/kv-requests.ts";
import { grantCandidateLease } from "../../../server/services/lease.ts";
import type { Caller } from "../../../core/kv/auth/caller.ts";

export function electionService(context: ServiceContext): ServiceHandlers<"v3electionpb.Election"> {
  return {
    Campaign: (request, call, caller) => {
      context.admit(call);
      return withWaiterBudget(context, request, () => campaign(context, request, call, caller));
    },
    Proclaim: async (request, call, caller) => {
      context.admit(call);
      const { leader, value } = request;
      if (leader === undefined) throw etcdError("leaderFieldMissing");
      const leaderKey = { key: leader.key, createRevision: leader.rev };
      const { succeeded, revision } = await runIfHeld(context, caller, leaderKey, createPutOp(leader.key, value, leader.lease));
      if (!succeeded) throw etcdError("electionNotLeader");
      return { header: context.header(revision) };
    },
    Leader: async (request, call) => {
      context.admit(call);
      const { kv, revision } = await findOldestCandidate(context, request.name);
      if (kv === undefined) throw etcdError("electionNoLeader");
      return { header: context.header(revision), kv: kvMessage(kv) };
    },
    Observe: (request, call) => {
      context.admit(call);
      // Campaign rejects such a name too, so it can never have a leader.
      if (request.name.length > KEY_BYTES_MAX) throw etcdError("requestTooLarge");
      return withWaiterBudget(context, { name: request.name }, () => observe(context, Uint8Array.from(request.name), call));
    },
    Resign: async (request, call, caller) => {
      context.admit(call);
      const { leader } = request;
      if (leader === undefined) throw etcdError("leaderFieldMissing");
      const leaderKey = { key: leader.key, createRevision: leader.rev };
      const { revision } = await runIfHeld(context, caller, leaderKey, { kind: "delete", where: leader.key, prevKv: false });
      return { header: context.header(revision) };
    },
  };
}

async function campaign(
  context: ServiceContext,
  request: ProtoMessage<"v3electionpb.CampaignRequest">,
  call: CallContext,
  caller: Caller,
): Promise<MessageInit<"v3electionpb.CampaignResponse">> {
  const name = Uint8Array.from(request.name);
  const value = Uint8Array.from(request.value);
  const lease = request.lease === NO_ID ? await grantCandidateLease(context, caller) : request.lease;
  const candidacy = await enqueueCandidate(context, caller, { key: candidateKey(name, lease), value, lease });
  if (!candidacy.isNew && compareBytes(candidacy.value, value) !== 0) {
    const proclaimed = await runIfHeld(context, caller, candidacy, createPutOp(candidacy.key, value, lease)).catch(
      async (error: unknown) => {
        // Delete the key of a candidate whose value cannot be written, or it would block the
        // others. If that fails too, the key is deleted when its lease expires. The client gets the
        // original error.
        await runIfHeld(context, caller, candidacy, { kind: "delete", where: candidacy.key, prevKv: false }).catch(() => {});
        throw error;
      },
    );
    if (!proclaimed.succeeded) throw etcdError("electionNotLeader");
  }
  await waitUntilOldest(context, name, candidacy, { call, deletedError: "electionNotLeader" });
  return {
    // As in etcd, this is the revision of the candidacy, regardless of waiting or later
    // proclamations.
    header: context.header(candidacy.revision),
    leader: { name, key: candidacy.key, rev: candidacy.createRevision, lease },
  };
}

type ObserveCall = ResponseStream<ServiceResponse<"v3electionpb.LeaderResponse">>;

/** Streams the current leader and each of its proclamations, then does the same for each successor. */
async function observe(context: ServiceContext, name: Uint8Array, call: ObserveCall): Promise<void> {
  const watches = new CallWatches(context, call);
  try {
    while (!call.isCancelled) {
      const { kv, revision } = await findOldestCandidate(context, name);
      const fromRevision = revision + 1;
      if (kv === undefined) {
        // No leader yet, so wait for a candidate. No event after this revision can be missed.
        call.sendHeaders();
        await watches.watchUntil({ intervals: [candidateInterval(name)], fromRevision, only: undefined }, () => "stop");
        continue;
      }
      if (!call.send({ header: context.header(revision), kv: kvMessage(kv) })) await call.writable();
      await watches.watchUntil({ intervals: [singleKeyInterval(kv.key)], fromRevision, only: undefined }, (events, acknowledge) =>
        sendProclamations(context, call, events, acknowledge),
      );
    }
  } finally {
    watches.close();
  }
}

/** Sends the leader's proclamations until its key is deleted. */
function sendProclamations(
  context: ServiceContext,
  call: ObserveCall,
  events: PackedEvents,
  acknowledge: () => void,
): "stop" | "continue" {
  let offset = 0;
  for (let i = 0; i < events.count; i++) {
    const event = decodeWatchEvent(events.bytes, offset);
    offset = event.next;
    if (event.kind === "delete") return "stop";
    call.send({ header: context.header(events.revision), kv: kvMessage(event.kv) });
  }
  // Backpressure: take more events only once the client has read these.
  call.writable().then(acknowledge, () => {});
  return "continue";
}
