/**
 * d-engine's native client protocol: one command per call, three read policies, watches on a key or
 * path, and the member list. Errors are numeric codes (d_engine_error.proto), and members are
 * identified by the low 32 bits of their IDs.
 */
import type { Consistency } from "../../client/kv.ts";
import { singleKeyInterval, prefixEnd, type KeyInterval } from "../../core/bytes.ts";
import type { Members } from "../../client/cluster.ts";
import { EngineError } from "../../errors.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import { SERVER_CALL_OPTIONS } from "../limits.ts";
import { unpackEvents, type BackendWatch, type PackedEvents } from "../grpc/backend.ts";
import { prefixRange, unpackRange } from "../grpc/range-pages.ts";
import { etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers, ServiceStream } from "../grpc/handlers.ts";
import type { ProtoMessage, MessageInit } from "../../wire/schema/messages.ts";
import { PROTO_ENUMS } from "../../wire/schema/tables.generated.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { READ_KEYS_MAX } from "../../wire/limits.ts";
import { requireMember } from "./cluster.ts";
import { createPagedMessage } from "./large-range.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";

/**
 * Interval of progress notifications on an idle watch of the native client protocol, whose requests
 * cannot choose one.
 */
const NATIVE_WATCH_PROGRESS_MS = 30_000;
/** Retry delay suggested to clients after a timeout or when there is no leader. */
const NATIVE_RETRY_AFTER_MS = 100;

type ClientResponse = MessageInit<"d_engine.client.ClientResponse">;
type WriteRequest = ProtoMessage<"d_engine.client.ClientWriteRequest">;
type ReadRequest = ProtoMessage<"d_engine.client.ClientReadRequest">;

const ERRORS = PROTO_ENUMS["d_engine.error.ErrorCode"];
const ERRORS_BY_CODE: Readonly<Partial<Record<EngineError["code"], number>>> = {
  INVALID_ARGUMENT: ERRORS.INVALID_REQUEST,
  UNSUPPORTED: ERRORS.INVALID_REQUEST,
  UNAVAILABLE: ERRORS.CLUSTER_UNAVAILABLE,
  CLOSED: ERRORS.CLUSTER_UNAVAILABLE,
  TIMEOUT: ERRORS.CONNECTION_TIMEOUT,
  OVERLOADED: ERRORS.RATE_LIMITED,
  NO_SPACE: ERRORS.DISK_FULL,
  DISK_FAILED: ERRORS.STORAGE_IO_ERROR,
  CORRUPT: ERRORS.DATA_CORRUPTION,
  REJECTED: ERRORS.PROPOSE_FAILED,
};
const EVENTS = PROTO_ENUMS["d_engine.client.WatchEventType"];
const { NODE_STATUS_ACTIVE, NODE_STATUS_PROMOTABLE, NODE_STATUS_READ_ONLY } = PROTO_ENUMS["d_engine.common.NodeStatus"];
/** Read policies, indexed by wire value. */
const POLICIES: readonly Consistency[] = ["lease", "linearizable", "eventual"];
const FOLLOWER = 1;
const LEADER = 3;
const LEARNER = 4;
const SLASH = 0x2f;

export function raftClientService(context: ServiceContext): ServiceHandlers<"d_engine.client.RaftClientService"> {
  const onError = (error: unknown): ClientResponse => errorResponse(context, error);
  return {
    HandleClientWrite: (request, _call, caller) => write(context, request, caller).catch(onError),
    HandleClientRead: (request) => read(context, request).catch(onError),
    async HandleClientScan({ prefix }, _call, caller) {
      // In this protocol, an empty prefix matches no key.
      if (prefix.length === 0) return { revision: context.backend.revision() };
      const request = prefixRange(prefix.slice(), { limit: 0, revision: undefined });
      const pages = await context.backend.range(request, "linearizable", undefined, caller);
      const { revision } = pages.first;
      if (pages.isSinglePage) return { entries: unpackRange(pages.first), revision };
      const head = encodeProto("d_engine.client.ScanResponse", { revision });
      return await createPagedMessage(context, pages, {
        head: () => head,
        fields: (page) => encodeProto("d_engine.client.ScanResponse", { entries: unpackRange(page) }),
      });
    },
    Watch(request, call, caller) {
      const interval = watchedInterval(Uint8Array.from(request.key), request.prefix);
      let backendWatch: BackendWatch | undefined = undefined;
      const unregisterStop = context.onEnd(call, (cancellation) => {
        backendWatch?.close();
        if (cancellation === undefined) call.fail(etcdError("stopped"));
      });
      const acknowledge = (): void => backendWatch?.acknowledge();
      backendWatch = context.backend.watch(
        { interval, fromRevision: undefined, prevKv: request.prev_kv, only: undefined, progressMs: NATIVE_WATCH_PROGRESS_MS },
        {
          onRegistered: () => call.sendHeaders(),
          onEvents: (events) => (sendEvents(call, events) ? acknowledge() : void call.writable().then(acknowledge, () => {})),
          onProgress: (revision) => call.send({ event_type: EVENTS.WATCH_EVENT_TYPE_PROGRESS, revision }),
          onCompacted: (revision) => {
            call.send({ event_type: EVENTS.WATCH_EVENT_TYPE_CANCELED, error: ERRORS.WATCH_BUFFER_OVERFLOW, revision });
            unregisterStop();
            call.end();
          },
          onEnd: (error) => {
            unregisterStop();
            call.fail(toWireError(error));
          },
        },
        caller,
      );
    },
    async WatchMembership(_request, call) {
      const stop = new AbortController();
      context.onEnd(call, () => stop.abort());
      let sentIndex: number | undefined;
      try {
        for await (const { members, index } of context.backend.client.watchMembers({ signal: stop.signal })) {
          // This message carries neither liveness nor the leader.
          if (index === sentIndex) continue;
          sentIndex = index;
          const idsWithRole = (role: "voter" | "learner"): number[] =>
            members.filter((member) => member.role === role).map(({ id }) => shortId(id));
          const isWritable = call.send({
            members: idsWithRole("voter"),
            learners: idsWithRole("learner"),
            committed_index: index,
          });
          if (!isWritable) await call.writable();
        }
      } catch (error) {
        if (!stop.signal.aborted) throw error;
      }
      if (!call.isCancelled) throw new RpcError(GrpcStatus.UNAVAILABLE, "server is shutting down");
    },
  };
}

export function clusterManagementService(
  context: ServiceContext,
): ServiceHandlers<"d_engine.server.cluster.ClusterManagementService"> {
  return {
    GetClusterMetadata: () => {
      const { members } = context.backend;
      const { leader, role } = context.backend.node;
      const leaderMember = role === "candidate" ? undefined : members.members.find(({ id }) => id === leader);
      // Clients connect to the leader as soon as it is reported, so report it only once its address
      // is known. Until then, clients retry.
      const isReachable = leaderMember !== undefined && clientAddress(context, leaderMember) !== undefined;
      return {
        version: members.index,
        nodes: members.members.map((member) => ({
          id: shortId(member.id),
          address: clientAddress(context, member),
          role: member.id === leader ? LEADER : member.role === "learner" ? LEARNER : FOLLOWER,
          status:
            member.role === "voter" ? NODE_STATUS_ACTIVE : member.promotable ? NODE_STATUS_PROMOTABLE : NODE_STATUS_READ_ONLY,
        })),
        current_leader_id: isReachable ? shortId(leaderMember.id) : undefined,
      };
    },
    ChangeMember: async ({ change, id, by }, _call, caller) => {
      const { cluster } = context.backend.clientFor(caller);
      await requireMember(context, id);
      if (change === "replace") await cluster.replace(id, by, SERVER_CALL_OPTIONS);
      else if (change === "remove" || change === "demote" || change === "moveLeader")
        await cluster[change](id, SERVER_CALL_OPTIONS);
      else throw new RpcError(GrpcStatus.INVALID_ARGUMENT, "change must be one of remove, demote, replace or moveLeader");
      return {};
    },
    FinishUpgrade: async (_request, _call, caller) => ({
      feature_level: await context.backend.clientFor(caller).cluster.finishUpgrade(SERVER_CALL_OPTIONS),
    }),
  };
}

function shortId(id: string): number {
  return Number.parseInt(id.slice(-8), 16);
}

/**
 * Returns a member's client address, or undefined until the member has published it, for example
 * during cluster startup.
 */
function clientAddress(context: ServiceContext, member: Members["members"][number]): string | undefined {
  const ownUrl = member.id === context.backend.client.memberId ? context.clientUrls()[0] : undefined;
  return (ownUrl ?? member.clientAddresses[0])?.replace(/^https?:\/\//, "");
}

async function write(context: ServiceContext, { command }: WriteRequest, caller: Caller): Promise<ClientResponse> {
  const client = context.backend.clientFor(caller);
  const { insert, delete: deletion, compare_and_swap: swap } = command ?? {};
  let succeeded = true;
  if (insert !== undefined)
    await client.put(insert.key, insert.value, insert.ttl_secs === 0 ? {} : { ttlMs: insert.ttl_secs * 1_000 });
  else if (deletion !== undefined) await client.delete(deletion.key);
  else if (swap !== undefined) succeeded = await client.compareAndSwap(swap.key, swap.expected_value, swap.new_value);
  else return invalidRequest("request has no command");
  return { write_result: { succeeded } };
}

const invalidRequest = (text: string): ClientResponse => ({ error: ERRORS.INVALID_REQUEST, metadata: { debug_message: text } });

async function read(context: ServiceContext, { keys, consistency_policy: policy }: ReadRequest): Promise<ClientResponse> {
  const consistency = policy === undefined ? undefined : POLICIES[policy];
  if (keys.length === 0 || keys.length > READ_KEYS_MAX || (policy !== undefined && consistency === undefined))
    return invalidRequest(`request must have 1 to ${READ_KEYS_MAX} keys and a valid consistency policy`);
  const kvs = await context.backend.client.getMany(keys, { consistency });
  return { read_data: { results: kvs.flatMap((kv, i) => (kv === undefined ? [] : { key: keys[i]!, value: kv.value })) } };
}

function errorResponse(context: ServiceContext, error: unknown): ClientResponse {
  // This protocol has no codes for these errors.
  if (!EngineError.is(error) || error.code === "UNAUTHENTICATED" || error.code === "PERMISSION_DENIED") throw error;
  const { code, message } = error;
  const isTransient = code === "UNAVAILABLE" || code === "TIMEOUT";
  const leader = context.backend.members.members.find(({ id }) => id === context.backend.node.leader);
  return {
    error: ERRORS_BY_CODE[code] ?? ERRORS.UNCATEGORIZED,
    metadata: {
      retry_after_ms: error.code === "OVERLOADED" ? error.details.retryAfterMs : isTransient ? NATIVE_RETRY_AFTER_MS : undefined,
      leader_id: leader === undefined ? undefined : String(shortId(leader.id)),
      leader_address: leader === undefined ? undefined : clientAddress(context, leader),
      debug_message: message,
    },
  };
}

/**
 * Returns the interval for a watched key or path. A path starts and ends with a slash, and a lone
 * slash means all keys.
 */
function watchedInterval(key: Uint8Array, isPrefix: boolean): KeyInterval {
  if (!isPrefix && key.length > 0) return singleKeyInterval(key);
  if (key.length === 0 || key[0] !== SLASH || key.at(-1) !== SLASH)
    throw new RpcError(GrpcStatus.INVALID_ARGUMENT, "request must have a key, or a prefix that starts and ends with a slash");
  if (key.length === 1) return { start: new Uint8Array(0), end: undefined };
  return { start: key, end: prefixEnd(key) };
}

function sendEvents(call: ServiceStream<"d_engine.client.WatchResponse">, events: PackedEvents): boolean {
  let isWritable = true;
  for (const { kind, kv, prevKv } of unpackEvents(events)) {
    isWritable = call.send({
      key: kv.key,
      value: kind === "put" ? kv.value : undefined,
      event_type: kind === "put" ? EVENTS.WATCH_EVENT_TYPE_PUT : EVENTS.WATCH_EVENT_TYPE_DELETE,
      revision: events.revision,
      prev_value: prevKv?.value,
    });
  }
  return isWritable;
}
