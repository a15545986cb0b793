/**
 * A watch on an etcd server. Each watch has a dedicated stream, because etcd reports progress only
 * per stream. While the reader has no credit the stream is not read, which applies backpressure to
 * etcd.
 */
import { createWatchMessage } from "../../wire/remote-protocol.ts";
import type { MessageInit, ProtoMessage } from "../../wire/schema/messages.ts";
import { ByteWriter, keyAfter } from "../../core/bytes.ts";
import { messageOf } from "../../errors.ts";
import type { Timer } from "../../host/time/clock.ts";
import type { FromNode, WatchUpdate } from "../../protocol/messages.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { ClientCall } from "../../rpc/grpc/client-call.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import { EtcdCalls, type EtcdConnection } from "./etcd-calls.ts";
import { isEtcdBusy } from "./etcd-errors.ts";
import { ETCD_PAGE_KEYS } from "../limits.ts";
import { toEtcdKeys } from "./etcd-requests.ts";
import { packEtcdEvents, revisionOfResponse, writeEtcdKvs } from "./etcd-results.ts";
import { WATCH_MESSAGE_OVERHEAD_BYTES } from "../../core/limits.ts";

/** A large revision is delivered in fragments of at most this many events and bytes, as a node does. */
const ETCD_WATCH_FRAGMENT_EVENTS = 8_192;
const ETCD_WATCH_FRAGMENT_BYTES = 2 << 20;
/**
 * On servers that do not support progress requests, the delay before a new watch reports its last
 * known revision. etcd reports compaction shortly after creating a watch, and reporting progress
 * before that would make the watch reopen forever.
 */
const ETCD_WATCH_SETTLE_MS = 2_000;

type Response = ProtoMessage<"etcdserverpb.WatchResponse">;

/** etcd's filter values, which name the event type to exclude. */
const FILTERS = { puts: [1], deletes: [0] };

export class EtcdWatch {
  readonly etcd: EtcdCalls;
  readonly #request: Call<"watch">;
  readonly #canRequestProgress: boolean;
  readonly #respond: (message: FromNode) => void;
  /** Set while the watch is registered with etcd. */
  #stream: ClientCall<MessageInit<"etcdserverpb.WatchRequest">, Response> | undefined;
  /** All events up to this revision have been delivered. Undefined until the watch is registered. */
  #deliveredRevision: number | undefined;
  /** Undelivered events of one revision. */
  #events: ProtoMessage<"mvccpb.Event">[] = [];
  #eventBytes = 0;
  #creditBytes: number;
  #onCredit: (() => void) | undefined;
  /** The revision that a pending progress request must reach. */
  #progressTarget: number | undefined;
  #isRequestingProgress = false;
  #openedAt = 0;
  #timer: Timer | undefined;
  #isClosed = false;

  /** `canRequestProgress` is false for etcd versions whose progress response can overtake events. */
  constructor(
    request: Call<"watch">,
    connection: EtcdConnection,
    canRequestProgress: boolean,
    respond: (message: FromNode) => void,
  ) {
    this.etcd = new EtcdCalls(connection, Number.POSITIVE_INFINITY);
    this.#request = request;
    this.#canRequestProgress = canRequestProgress;
    this.#respond = respond;
    this.#creditBytes = request.creditBytes;
  }

  /** Runs until the watch ends. Rejects with etcd's error, and may reject after close(). */
  async run(): Promise<void> {
    if (this.#request.initial) await this.#reset("initial");
    for (;;) {
      const compactRevision = await this.#streamEvents();
      if (this.#request.ifCompacted === "throw") return this.#emit({ type: "ended", compactRevision });
      await this.#reset("compacted");
    }
  }

  credit(bytes: number): void {
    this.#creditBytes += bytes;
    if (this.#creditBytes > 0) this.#onCredit?.();
  }

  close(): void {
    this.#isClosed = true;
    this.etcd.cancel();
    this.#stream?.cancel();
    this.#timer?.cancel();
    this.credit(Number.POSITIVE_INFINITY);
  }

  async #waitForCredit(): Promise<void> {
    if (this.#creditBytes <= 0) await new Promise<void>((resolve) => (this.#onCredit = resolve));
  }

  #register(revision: number): void {
    if (this.#deliveredRevision !== undefined) return;
    this.#deliveredRevision = revision;
    this.#respond({ kind: "watchCreated", call: this.#request.call, revision });
    this.#armProgress();
  }

  #emit(fields: Parameters<typeof createWatchMessage>[1]): void {
    const update = createWatchMessage(this.#request.call, fields);
    if (!update.more) this.#deliveredRevision = Math.max(this.#deliveredRevision ?? 0, update.revision);
    this.#creditBytes -= WATCH_MESSAGE_OVERHEAD_BYTES + update.bytes.length;
    this.#respond(update);
    this.#armProgress();
  }

  /** Delivers all key-values as of one revision, restarting if that revision is compacted in the meantime. */
  async #reset(reason: WatchUpdate["reason"]): Promise<void> {
    const { interval } = this.#request;
    let cursor = { start: interval.start, revision: 0 };
    for (;;) {
      try {
        const keys = toEtcdKeys({ start: cursor.start, end: interval.end });
        const page = await this.etcd.request("KV", "Range", { ...keys, revision: cursor.revision, limit: ETCD_PAGE_KEYS });
        const { kvs, more } = page;
        const revision = cursor.revision || revisionOfResponse(page);
        this.#register(revision);
        this.#emit({
          type: "reset",
          reason,
          revision,
          bytes: writeEtcdKvs(new ByteWriter(), kvs).take(),
          count: kvs.length,
          more,
        });
        if (!more) return;
        cursor = { start: keyAfter(kvs.at(-1)!.key), revision };
        await this.#waitForCredit();
      } catch (error) {
        if (messageOf(error).endsWith("has been compacted")) cursor = { start: interval.start, revision: 0 };
        else if (!isEtcdBusy(error) || this.#isClosed) throw error;
        await this.etcd.pause();
      }
    }
  }

  /** Delivers events. On a gap in history, resolves to the revision at which history starts. */
  async #streamEvents(): Promise<number> {
    const { interval, only, prevKv } = this.#request;
    const startRevision = this.#deliveredRevision === undefined ? this.#request.fromRevision : this.#deliveredRevision + 1;
    // Renews an expired token, which older versions would report as permission denied.
    if (this.etcd.connection.channel.hasToken) await this.etcd.revision();
    this.#openedAt = this.etcd.connection.clock.now();
    // Behind a load balancer, the stream may reach a member that lags, whose first events are older than the watch.
    const seenRevision = startRevision === undefined ? this.etcd.connection.revision : 0;
    const stream = this.etcd.open("Watch", "Watch");
    const scope = { ...toEtcdKeys(interval), start_revision: startRevision, filters: only && FILTERS[only] };
    stream.send({ create_request: { ...scope, prev_kv: prevKv, fragment: true, progress_notify: true } });
    for await (const response of stream) {
      if (this.#isClosed) break;
      this.#stream = response.canceled ? undefined : stream;
      if (response.compact_revision > 0) return response.compact_revision;
      if (response.canceled) throw cancellationError(response.cancel_reason);
      const { connection } = this.etcd;
      connection.revision = Math.max(connection.revision, revisionOfResponse(response));
      if (response.created)
        this.#register(startRevision === undefined ? Math.max(seenRevision, revisionOfResponse(response)) : startRevision - 1);
      else if (response.events.length > 0) this.#onEvents(response, seenRevision);
      else this.#onProgress(revisionOfResponse(response));
      await this.#waitForCredit();
    }
    throw new RpcError(GrpcStatus.UNAVAILABLE, "the server closed the watch stream");
  }

  #onEvents({ events, fragment }: Response, afterRevision: number): void {
    for (const event of events) {
      const { key, value, mod_revision: revision } = event.kv!;
      if (revision <= afterRevision) continue;
      const bytes = key.length + value.length + (event.prev_kv?.value.length ?? 0);
      const isSameRevision = this.#events[0]?.kv!.mod_revision === revision;
      const isFull = this.#events.length === ETCD_WATCH_FRAGMENT_EVENTS || this.#eventBytes + bytes > ETCD_WATCH_FRAGMENT_BYTES;
      if (!isSameRevision || isFull) this.#flushEvents(isSameRevision);
      this.#events.push(event);
      this.#eventBytes += bytes;
    }
    if (!fragment) this.#flushEvents(false);
  }

  #flushEvents(more: boolean): void {
    const events = this.#events;
    if (events.length === 0) return;
    this.#events = [];
    this.#eventBytes = 0;
    const revision = events[0]!.kv!.mod_revision;
    this.#emit({ type: "events", revision, bytes: packEtcdEvents(events), count: events.length, more });
  }

  #armProgress(): void {
    const { progressMs } = this.#request;
    this.#timer?.cancel();
    if (progressMs > 0 && !this.#isClosed)
      this.#timer = this.etcd.connection.clock.setTimer(progressMs, () => this.requestProgress());
  }

  requestProgress(): void {
    this.#progressTarget = this.etcd.connection.revision;
    if (!this.#isRequestingProgress) this.#pollProgress().catch(() => {}); // It only waits, so errors can be ignored.
  }

  /** etcd ignores a progress request while the watch is behind or ahead of it, so retry until it responds. */
  async #pollProgress(): Promise<void> {
    this.#isRequestingProgress = true;
    do {
      await this.#waitForCredit();
      if (this.#stream !== undefined && this.#events.length === 0 && this.#progressTarget !== undefined) {
        if (this.#deliveredRevision! >= this.#progressTarget) this.#emitProgress();
        else if (this.#canRequestProgress) this.#stream.send({ progress_request: {} });
        else if (this.etcd.connection.clock.now() >= this.#openedAt + ETCD_WATCH_SETTLE_MS) this.#emitProgress();
      }
      if (this.#progressTarget !== undefined) await this.etcd.pause();
    } while (this.#progressTarget !== undefined && !this.#isClosed);
    this.#isRequestingProgress = false;
  }

  #onProgress(revision: number): void {
    this.#deliveredRevision = Math.max(this.#deliveredRevision!, revision);
    if (this.#progressTarget === undefined || this.#deliveredRevision >= this.#progressTarget) this.#emitProgress();
  }

  #emitProgress(): void {
    this.#progressTarget = undefined;
    this.#emit({ type: "progress", revision: this.#deliveredRevision! });
  }
}

/** etcd has canceled the watch. All but two of its reasons are retryable on another connection. */
function cancellationError(reason: string): RpcError {
  const isPermanent = /permission denied|range is empty/.test(reason);
  return new RpcError(isPermanent ? GrpcStatus.INVALID_ARGUMENT : GrpcStatus.UNAVAILABLE, reason);
}
