/**
 * A member connection that speaks d-engine's own protocol (api/proto/d_engine_remote.proto),
 * independent of sockets.
 */
import { STREAM_WAIT_MS_MAX, unpackAnswer, WIRE_CONSISTENCIES, WIRE_FILTERS, type MemberLimits } from "../api/remote/protocol.ts";
import type { MessageInit, ProtoMessage } from "../api/schema/messages.ts";
import { BATCH_PREFIX_BYTES, readBatchSession } from "../core/batch.ts";
import { ByteWriter } from "../core/bytes.ts";
import { writeTxn } from "../core/kv/commands/txn-codec.ts";
import { withShortBounds } from "../core/kv/limits.ts";
import { invalidArgument, messageOf, toWire, type EngineError } from "../errors.ts";
import { TIMER_MS_MAX } from "../host/clock.ts";
import type { NodeStatus, ToNode } from "../node/context/boundary.ts";
import type { Call } from "../node/context/call-table.ts";
import { LinkOutput, noEndpoint, type DialOptions, type LinkListener, type MemberLink } from "./routing/link.ts";

type Request = MessageInit<"d_engine.remote.Request">;

/** Maximum size of a request excluding its packed payload. */
export const REQUEST_HEAD_BYTES = 128;

/** The underlying stream. */
export interface CallStream {
  /** Changes whenever anything is received, even part of a message. */
  readonly heard: number;
  send(request: Request): void;
  close(): void;
}

export interface CallStreamListener {
  onMessage(answer: ProtoMessage<"d_engine.remote.Answer">): void;
  onEnd(error: EngineError): void;
}

/** Resolves once the handshake completes. Rejects with the error that ends the stream. */
export function openOwnLink(open: (listener: CallStreamListener) => CallStream, options: DialOptions): Promise<MemberLink> {
  return new Promise((resolve, reject) => {
    const link: OwnLink = new OwnLink(open, options, () => resolve(link));
    link.listen({ onAnswer: () => {}, onEnd: reject });
    options.signal.addEventListener("abort", () => link.onEnd(noEndpoint("connection attempt was aborted")));
  });
}

class OwnLink implements MemberLink, CallStreamListener {
  readonly protocol = "d-engine";
  /** Both are set by the handshake, before the connection is handed out. */
  limits!: MemberLimits;
  status!: NodeStatus;
  revision = 0;
  leaderlessMs = 0;
  user = "";
  readonly #stream: CallStream;
  readonly #output = new LinkOutput(() => this.#stream.close());
  readonly #onGreeted: () => void;

  constructor(open: (listener: CallStreamListener) => CallStream, options: DialOptions, onGreeted: () => void) {
    this.#onGreeted = onGreeted;
    this.#stream = open(this);
    this.#stream.send({ hello: options.seenRevision, timeout_ms: waitMsOf(options) });
  }

  get heard(): number {
    return this.#stream.heard;
  }

  listen(listener: LinkListener): void {
    this.#output.listen(listener);
  }

  send(call: ToNode): void {
    if (this.#output.isEnded) return;
    const request = requestOf(call);
    const { write, read, range, read_txn: txn, watch, id } = request;
    const bytes = ((write?.commands ?? read?.keys ?? range?.txn ?? txn ?? watch?.start)?.length ?? 0) + (watch?.end?.length ?? 0);
    const { messageBytesMax } = this.limits;
    if (bytes + REQUEST_HEAD_BYTES <= messageBytesMax) return this.#stream.send(request);
    // Fail locally, because the server would terminate the whole stream.
    const error = toWire(invalidArgument("request", `exceeds the server's maximum message size of ${messageBytesMax} bytes`));
    queueMicrotask(() => this.#output.answer({ kind: "failed", call: id!, error }));
  }

  ping(): void {
    this.#stream.send({ ping: true });
  }

  close(): void {
    this.#output.end();
  }

  onMessage(message: ProtoMessage<"d_engine.remote.Answer">): void {
    try {
      const answer = unpackAnswer(message);
      this.revision = Math.max(this.revision, message.revision);
      if (answer.kind === "hello" || answer.kind === "status") this.status = checkedStatus(answer.status);
      if (answer.kind === "hello") {
        const { messageBytesMax, requestBytesMax, txnOpsMax, answerBytesMax, keptTtlMsMin } = answer.limits;
        this.limits = { messageBytesMax, requestBytesMax, txnOpsMax, answerBytesMax, keptTtlMsMin };
        demandAll("number", [...Object.values(this.limits), answer.leaderlessMs]);
        this.leaderlessMs = answer.leaderlessMs;
        this.user = answer.user ?? "";
        this.#onGreeted();
      } else if (answer.kind !== "pong") this.#output.answer(answer);
    } catch (error) {
      this.onEnd(noEndpoint(`invalid response from member: ${messageOf(error)}`, error));
    }
  }

  onEnd(error: EngineError): void {
    this.#output.end(error);
  }
}

/** Validates the fields up front, because they are used later where an error could not be caught. */
function checkedStatus(status: NodeStatus): NodeStatus {
  const { state, members } = status;
  if (
    typeof state.kind !== "string" ||
    state.kind === "failed" ||
    (state.kind === "full" && typeof state.error.message !== "string")
  )
    throw new TypeError("member is not in a serving state");
  demandAll("string", [status.memberId, status.clusterId, status.role, status.leader ?? ""]);
  demandAll("number", [status.term, members.index, members.featureLevel]);
  demandAll("boolean", [status.ready]);
  members.members.forEach(({ id, name, role, clientAddresses }) => {
    demandAll("string", [id, name, role]);
    demandAll("string", clientAddresses);
  });
  return status;
}

function demandAll(type: "string" | "number" | "boolean", values: readonly unknown[]): void {
  if (!values.every((value) => typeof value === type)) throw new TypeError(`expected a field of type ${type}`);
}

function waitMsOf({ timeoutMs }: { readonly timeoutMs: number }): number {
  return Math.min(Math.ceil(timeoutMs), STREAM_WAIT_MS_MAX);
}

function requestOf(call: ToNode): Request {
  // A resumed watch sends credit only for itself.
  if (call.kind === "watchCredit") return { id: call.watches[0], credit: call.bytes[0] };
  if (call.kind === "watchProgress") return { id: call.watch, progress: true };
  const id = "call" in call ? call.call : 0;
  return { id, timeout_ms: "timeoutMs" in call ? waitMsOf(call) : 0, freshness: freshnessOf(call), ...bodyOf(call) };
}

function freshnessOf(call: ToNode): Request["freshness"] {
  if (!("consistency" in call)) return undefined;
  const staleness = "stalenessMsMax" in call ? call.stalenessMsMax : undefined;
  return {
    consistency: WIRE_CONSISTENCIES.indexOf(call.consistency),
    min_revision: call.minRevision,
    staleness_ms_max: staleness === undefined ? undefined : Math.floor(staleness),
  };
}

function bodyOf(call: ToNode): Request {
  switch (call.kind) {
    case "write":
      return { write: { commands: call.record.subarray(BATCH_PREFIX_BYTES), session: readBatchSession(call.record) } };
    case "read":
      return { read: { keys: call.reads, revision: call.revision, mod_revisions: call.modRevisions } };
    case "readTxn":
      return { read_txn: call.txn };
    case "range":
      return { range: rangeOf(call) };
    case "watch":
      return { watch: watchOf(call) };
    case "lease":
      return { lease: { id: call.lease, keys: call.keys } };
    case "accounts":
      return { accounts: call.list };
    case "hash":
      return { hash: call.revision };
    case "backup":
      return { backup: call.backup };
    case "moveLeader":
      return { move_leader: call.to ?? "" };
    case "changeMember":
      return { change: { ...call.change, peer_address: "peerAddress" in call.change ? call.change.peerAddress : "" } };
    default:
      // The calls without arguments: members, leases, inspect and cancel.
      return { [call.kind]: true };
  }
}

function rangeOf({ request, bytesMax, pin, pinned }: Call<"range">): Request["range"] {
  const writer = new ByteWriter();
  const range = { kind: "range", request: { ...request, interval: withShortBounds(request.interval) } } as const;
  writeTxn(writer, { compare: [], success: [range], failure: [] });
  return { txn: writer.take(), bytes_max: bytesMax, pin, pinned };
}

function watchOf(watch: Call<"watch">): Request["watch"] {
  return {
    ...watch.interval,
    from_revision: watch.fromRevision,
    initial: watch.initial,
    prev_kv: watch.prevKv,
    only: WIRE_FILTERS.indexOf(watch.only),
    reset_on_gap: watch.onGap === "reset",
    progress_ms: Math.min(Math.ceil(watch.progressMs), TIMER_MS_MAX),
    credit_bytes: watch.creditBytes,
  };
}
