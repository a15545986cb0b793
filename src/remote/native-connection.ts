/**
 * A member connection that speaks d-engine's own protocol (wire/proto/d_engine_remote.proto),
 * independent of sockets.
 */
import { ELECTION_TIMEOUT_MS_DEFAULT } from "../core/limits.ts";
import { assert } from "../core/assert.ts";
import { REMOTE_REQUEST_WAIT_MS_MAX } from "../wire/limits.ts";
import {
  checkRemoteProtocol,
  REMOTE_PROTOCOL,
  unpackRemoteResponse,
  WIRE_CONSISTENCIES,
  WIRE_FILTERS,
  type MemberLimits,
} from "../wire/remote-protocol.ts";
import type { MessageInit, ProtoMessage } from "../wire/schema/messages.ts";
import { BATCH_PREFIX_BYTES, readBatchSession } from "../core/batch.ts";
import { ByteWriter } from "../core/bytes.ts";
import { writeTxn } from "../core/kv/commands/txn-codec.ts";
import { truncateBounds } from "../core/kv/limit-checks.ts";
import { invalidArgument, messageOf, toWire, type EngineError } from "../errors.ts";
import { TIMER_MS_MAX } from "../host/time/clock.ts";
import type { NodeStatus, ToNode } from "../protocol/messages.ts";
import type { Call } from "../protocol/call-table.ts";
import { ConnectionEmitter, noEndpointError, type DialOptions, type MemberConnection } from "./routing/member-connection.ts";
import { realTime } from "../host/time/node-timers.ts";

type Request = MessageInit<"d_engine.remote.Request">;

/** Maximum size of a request excluding its packed payload. */
export const REQUEST_OVERHEAD_BYTES = 128;

export interface CallStream extends Pick<MemberConnection, "bytesReceived" | "flush" | "close"> {
  send(request: Request): void;
}

export interface CallStreamListener {
  onMessage(response: ProtoMessage<"d_engine.remote.Response">): void;
  onEnd(error: EngineError): void;
}

/** Resolves once the handshake completes. Rejects with the error that ends the stream. */
export function openNativeConnection(
  open: (listener: CallStreamListener) => CallStream,
  options: DialOptions,
): Promise<MemberConnection> {
  return new Promise((resolve, reject) => {
    const connection: NativeConnection = new NativeConnection(open, options, () => resolve(connection));
    connection.listen({ onResponse: () => {}, onEnd: reject });
    options.signal.addEventListener("abort", () => connection.onEnd(noEndpointError("connection attempt was aborted")));
  });
}

class NativeConnection extends ConnectionEmitter implements MemberConnection, CallStreamListener {
  readonly protocol = "d-engine";
  /** Both are set by the handshake, before the connection is handed out. */
  limits!: MemberLimits;
  status!: NodeStatus;
  revision = 0;
  leaderlessMs = 0;
  user = "";
  readonly #stream: CallStream;
  readonly #onHandshake: () => void;

  constructor(open: (listener: CallStreamListener) => CallStream, options: DialOptions, onHandshake: () => void) {
    super();
    this.#onHandshake = onHandshake;
    this.#stream = open(this);
    this.#stream.send({ hello: options.seenRevision, protocol: REMOTE_PROTOCOL, timeout_ms: toWireTimeoutMs(options) });
  }

  get bytesReceived(): number {
    return this.#stream.bytesReceived;
  }

  send(call: ToNode): void {
    if (this.isEnded) return;
    const request = toRequest(call);
    const { write, read, range, read_txn: txn, watch, id } = request;
    const bytes = ((write?.commands ?? read?.keys ?? range?.txn ?? txn ?? watch?.start)?.length ?? 0) + (watch?.end?.length ?? 0);
    const { maxMessageBytes } = this.limits;
    // A request that is close to the limit is sent without its `traceparent`, so that tracing never makes a call fail.
    if ("traceparent" in call && bytes + 2 * REQUEST_OVERHEAD_BYTES <= maxMessageBytes)
      return this.#stream.send({ ...request, traceparent: call.traceparent as string });
    if (bytes + REQUEST_OVERHEAD_BYTES <= maxMessageBytes) return this.#stream.send(request);
    // Fail locally, because the server would terminate the whole stream.
    const error = toWire(invalidArgument("request", `exceeds the server's maximum message size of ${maxMessageBytes} bytes`));
    realTime.queueMicrotask(() => this.emit({ kind: "failed", call: id!, error }));
  }

  flush(): void {
    if (!this.isEnded) this.#stream.flush?.();
  }

  ping(): void {
    this.#stream.send({ ping: true });
  }

  protected override release(): void {
    this.#stream.close();
  }

  onMessage(message: ProtoMessage<"d_engine.remote.Response">): void {
    try {
      const response = unpackRemoteResponse(message);
      if (response.kind === "hello") checkRemoteProtocol("server", response.protocol);
      this.revision = Math.max(this.revision, message.revision);
      if (response.kind === "hello" || response.kind === "status") this.status = checkStatus(response.status);
      if (response.kind === "hello") {
        const { maxMessageBytes, maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs } = response.limits;
        const { electionTimeoutMs = ELECTION_TIMEOUT_MS_DEFAULT } = response.limits;
        this.limits = { maxMessageBytes, maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs, electionTimeoutMs };
        checkTypes("number", [...Object.values(this.limits), response.leaderlessMs]);
        this.leaderlessMs = response.leaderlessMs;
        this.user = response.user ?? "";
        this.#onHandshake();
      } else if (response.kind !== "pong") this.emit(response);
    } catch (error) {
      this.onEnd(noEndpointError(`invalid response from member: ${messageOf(error)}`, error));
    }
  }

  onEnd(error: EngineError): void {
    this.end(error);
  }
}

/** Validates the fields up front, because they are used later where an error could not be caught. */
function checkStatus(status: NodeStatus): NodeStatus {
  const { state, members } = status;
  const isMalformed = typeof state.kind !== "string" || (state.kind === "full" && typeof state.error.message !== "string");
  if (isMalformed || state.kind === "failed") throw new TypeError("member is not in a serving state");
  checkTypes("string", [status.memberId, status.clusterId, status.role, status.leader ?? "", status.ancestorId ?? ""]);
  checkTypes("number", [status.term, members.index, members.featureLevel]);
  checkTypes("boolean", [status.ready]);
  members.members.forEach(({ id, name, role, clientAddresses }) => {
    checkTypes("string", [id, name, role]);
    checkTypes("string", clientAddresses);
  });
  return status;
}

function checkTypes(type: "string" | "number" | "boolean", values: readonly unknown[]): void {
  if (!values.every((value) => typeof value === type)) throw new TypeError(`expected a field of type ${type}`);
}

function toWireTimeoutMs({ timeoutMs }: { readonly timeoutMs: number }): number {
  return Math.min(Math.ceil(timeoutMs), REMOTE_REQUEST_WAIT_MS_MAX);
}

function toRequest(call: ToNode): Request {
  if (call.kind === "watchCredit") {
    assert(call.watches.length === 1, "the router credits one watch at a time");
    return { id: call.watches[0], credit: call.bytes[0] };
  }
  if (call.kind === "watchProgress") return { id: call.watch, progress: true };
  if (call.kind === "write") {
    const write = { commands: call.record.subarray(BATCH_PREFIX_BYTES), session: readBatchSession(call.record) };
    return { id: call.call, timeout_ms: toWireTimeoutMs(call), write };
  }
  const id = "call" in call ? call.call : 0;
  // The others have no arguments: members, leases, inspect and cancel.
  const body = REQUEST_BODIES[call.kind]?.(call as never) ?? { [call.kind]: true };
  return { id, timeout_ms: "timeoutMs" in call ? toWireTimeoutMs(call) : 0, freshness: toFreshness(call), ...body };
}

function toFreshness(call: ToNode): Request["freshness"] {
  if (!("consistency" in call)) return undefined;
  const staleness = "maxStalenessMs" in call ? call.maxStalenessMs : undefined;
  return {
    consistency: WIRE_CONSISTENCIES.indexOf(call.consistency),
    min_revision: call.minRevision,
    max_staleness_ms: staleness === undefined ? undefined : Math.floor(staleness),
  };
}

const REQUEST_BODIES: { readonly [Kind in ToNode["kind"]]?: (call: Call<Kind>) => Request } = {
  read: (call) => ({ read: { keys: call.reads, revision: call.revision, mod_revisions: call.modRevisions } }),
  readTxn: ({ txn }) => ({ read_txn: txn }),
  listing: ({ query }) => ({ listing: query }),
  lookup: ({ key, query, waitMs }) => ({ lookup: { key, query, wait_ms: waitMs } }),
  range: (call) => ({ range: toRangeBody(call) }),
  watch: (call) => ({ watch: toWatchBody(call) }),
  publish: ({ batch, publisher }) => ({ publish: { batch, publisher } }),
  subscribe: ({ interval }) => ({ subscribe: interval }),
  receive: ({ subscription, maxBytes }) => ({ receive: { subscription, max_bytes: maxBytes } }),
  lease: ({ lease, keys }) => ({ lease: { id: lease, keys } }),
  authInfo: ({ list }) => ({ accounts: list }),
  revisions: ({ revisions, keys }) => ({ revisions: { revisions, keys } }),
  revisionAt: ({ timeMs }) => ({ revision_at: timeMs }),
  diagnostics: ({ sinceMs }) => ({ diagnostics: sinceMs }),
  hash: ({ revision }) => ({ hash: revision }),
  snapshot: ({ snapshot, etcdClusterId = "" }) => ({ snapshot, etcd_cluster_id: etcdClusterId }),
  moveLeader: ({ to = "" }) => ({ move_leader: to }),
  changeMember: ({ change }) => ({ change: { ...change, peer_address: "peerAddress" in change ? change.peerAddress : "" } }),
};

function toRangeBody({ request, maxBytes, pin, pinned }: Call<"range">): Request["range"] {
  const writer = new ByteWriter();
  const range = { kind: "range", request: { ...request, interval: truncateBounds(request.interval) } } as const;
  writeTxn(writer, { compare: [], success: [range], failure: [] });
  return { txn: writer.take(), max_bytes: maxBytes, pin, pinned };
}

function toWatchBody(watch: Call<"watch">): Request["watch"] {
  return {
    ...watch.interval,
    from_revision: watch.fromRevision,
    initial: watch.initial,
    prev_kv: watch.prevKv,
    only: WIRE_FILTERS.indexOf(watch.only),
    reset_on_gap: watch.ifCompacted === "reset",
    progress_ms: Math.min(Math.ceil(watch.progressMs), TIMER_MS_MAX),
    credit_bytes: watch.creditBytes,
  };
}
