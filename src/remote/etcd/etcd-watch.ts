/**
 * A watch on an etcd server. Each watch has a dedicated stream, because etcd reports progress only
 * per stream. While the reader has no credit the stream is not read, which applies backpressure to
 * etcd.
 */
import { watchedOf } from "../../api/remote/protocol.ts";
import type { MessageInit, ProtoMessage } from "../../api/schema/messages.ts";
import { ByteWriter, keyAfter } from "../../core/bytes.ts";
import { messageOf } from "../../errors.ts";
import type { Timer } from "../../host/clock.ts";
import type { FromNode, Watched } from "../../node/context/boundary.ts";
import type { Call } from "../../node/context/call-table.ts";
import type { ClientCall } from "../../rpc/grpc/client-call.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import { EtcdCalls, type EtcdConnection } from "./etcd-calls.ts";
import { isEtcdBusy } from "./etcd-failures.ts";
import { ETCD_PAGE_KEYS } from "./etcd-reads.ts";
import { etcdKeys } from "./etcd-requests.ts";
import { packEtcdEvents, revisionOfResponse, writeEtcdKvs } from "./etcd-results.ts";
import { WATCH_OUTPUT_BYTES } from "../../core/kv/limits.ts";

type Response = ProtoMessage<"etcdserverpb.WatchResponse">;

/** etcd's filter values, which name the event type to exclude. */
const FILTERS = { puts: [1], deletes: [0] };
/** A revision is delivered in parts of this size, as a node does. */
const PART_EVENTS = 8_192;
const PART_BYTES: number = 2 << 20;
/**
 * Where progress cannot be requested from etcd, the last known revision is reported instead, but
 * only after this delay. etcd reports compaction shortly after creating a watch, and a reader that
 * sees a gap after progress reopens its watch, which would loop forever.
 */
const SETTLED_MS = 2_000;

export interface EtcdWatchOptions {
  readonly connection: EtcdConnection;
  /** False for etcd versions whose progress response can overtake events. */
  readonly canAskProgress: boolean;
  answer(message: FromNode): void;
}

export class EtcdWatch {
  readonly etcd: EtcdCalls;
  readonly #order: Call<"watch">;
  readonly #options: EtcdWatchOptions;
  /** Set while the watch is registered with etcd. */
  #stream: ClientCall<MessageInit<"etcdserverpb.WatchRequest">, Response> | undefined;
  /** All events up to this revision have been delivered. Undefined until the watch is registered. */
  #told: number | undefined;
  /** Undelivered events of one revision. */
  #events: ProtoMessage<"mvccpb.Event">[] = [];
  #eventBytes = 0;
  #creditBytes: number;
  #onCredit: (() => void) | undefined;
  /** The revision that a pending progress request must reach. */
  #wanted: number | undefined;
  #isAsking = false;
  #openedAt = 0;
  #timer: Timer | undefined;
  #isClosed = false;

  constructor(order: Call<"watch">, options: EtcdWatchOptions) {
    this.etcd = new EtcdCalls(options.connection, Number.POSITIVE_INFINITY);
    this.#order = order;
    this.#options = options;
    this.#creditBytes = order.creditBytes;
  }

  /** Runs until the watch ends. Rejects with etcd's error, and may reject after close(). */
  async run(): Promise<void> {
    if (this.#order.initial) await this.#reset("initial");
    for (;;) {
      const compactRevision = await this.#follow();
      if (this.#order.onGap === "throw") return this.#tell({ what: "ended", compactRevision });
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

  async #credited(): Promise<void> {
    if (this.#creditBytes <= 0) await new Promise<void>((resolve) => (this.#onCredit = resolve));
  }

  #register(revision: number): void {
    if (this.#told !== undefined) return;
    this.#told = revision;
    this.#options.answer({ kind: "watching", call: this.#order.call, revision });
    this.#armProgress();
  }

  #tell(fields: Parameters<typeof watchedOf>[1]): void {
    const watched = watchedOf(this.#order.call, fields);
    if (!watched.more) this.#told = Math.max(this.#told ?? 0, watched.revision);
    this.#creditBytes -= WATCH_OUTPUT_BYTES + watched.bytes.length;
    this.#options.answer(watched);
    this.#armProgress();
  }

  /** Delivers all key-values as of one revision, restarting if that revision is compacted in the meantime. */
  async #reset(reason: Watched["reason"]): Promise<void> {
    const { interval } = this.#order;
    let rest = { start: interval.start, revision: 0 };
    for (;;) {
      try {
        const keys = etcdKeys({ start: rest.start, end: interval.end });
        const page = await this.etcd.ask("KV", "Range", { ...keys, revision: rest.revision, limit: ETCD_PAGE_KEYS });
        const { kvs, more } = page;
        const revision = rest.revision || revisionOfResponse(page);
        this.#register(revision);
        this.#tell({
          what: "reset",
          reason,
          revision,
          bytes: writeEtcdKvs(new ByteWriter(), kvs).take(),
          count: kvs.length,
          more,
        });
        if (!more) return;
        rest = { start: keyAfter(kvs.at(-1)!.key), revision };
        await this.#credited();
      } catch (error) {
        if (messageOf(error).endsWith("has been compacted")) rest = { start: interval.start, revision: 0 };
        else if (!isEtcdBusy(error) || this.#isClosed) throw error;
        await this.etcd.pause();
      }
    }
  }

  /** Delivers events. On a gap in history, resolves to the revision at which history starts. */
  async #follow(): Promise<number> {
    const { interval, only, prevKv } = this.#order;
    const from = this.#told === undefined ? this.#order.fromRevision : this.#told + 1;
    // Renews an expired token, which older versions would report as permission denied.
    if (this.etcd.connection.channel.hasToken) await this.etcd.revision();
    this.#openedAt = this.etcd.connection.clock.now();
    const stream = this.etcd.open("Watch", "Watch");
    const wanted = { ...etcdKeys(interval), start_revision: from, prev_kv: prevKv, filters: only && FILTERS[only] };
    stream.send({ create_request: { ...wanted, fragment: true, progress_notify: true } });
    for await (const response of stream) {
      if (this.#isClosed) break;
      this.#stream = response.canceled ? undefined : stream;
      if (response.compact_revision > 0) return response.compact_revision;
      if (response.canceled) throw cancellation(response.cancel_reason);
      const { connection } = this.etcd;
      connection.revision = Math.max(connection.revision, revisionOfResponse(response));
      if (response.created) this.#register(from === undefined ? revisionOfResponse(response) : from - 1);
      else if (response.events.length > 0) this.#onEvents(response);
      else this.#onProgress(revisionOfResponse(response));
      await this.#credited();
    }
    throw new RpcError(GrpcStatus.UNAVAILABLE, "the server closed the watch stream");
  }

  #onEvents({ events, fragment }: Response): void {
    for (const event of events) {
      const { key, value, mod_revision: revision } = event.kv!;
      const bytes = key.length + value.length + (event.prev_kv?.value.length ?? 0);
      const isSame = this.#events[0]?.kv!.mod_revision === revision;
      if (!isSame || this.#events.length === PART_EVENTS || this.#eventBytes + bytes > PART_BYTES) this.#passEvents(isSame);
      this.#events.push(event);
      this.#eventBytes += bytes;
    }
    if (!fragment) this.#passEvents(false);
  }

  #passEvents(more: boolean): void {
    const events = this.#events;
    if (events.length === 0) return;
    this.#events = [];
    this.#eventBytes = 0;
    this.#tell({
      what: "events",
      revision: events[0]!.kv!.mod_revision,
      bytes: packEtcdEvents(events),
      count: events.length,
      more,
    });
  }

  #armProgress(): void {
    const { progressMs } = this.#order;
    this.#timer?.cancel();
    if (progressMs > 0 && !this.#isClosed)
      this.#timer = this.etcd.connection.clock.setTimer(progressMs, () => this.requestProgress());
  }

  requestProgress(): void {
    this.#wanted = this.etcd.connection.revision;
    if (!this.#isAsking) this.#askProgress().catch(() => {}); // It only waits, so errors can be ignored.
  }

  /** etcd ignores a progress request while the watch is behind or ahead of it, so retry until it responds. */
  async #askProgress(): Promise<void> {
    this.#isAsking = true;
    do {
      await this.#credited();
      if (this.#stream !== undefined && this.#events.length === 0 && this.#wanted !== undefined) {
        if (this.#told! >= this.#wanted) this.#answerProgress();
        else if (this.#options.canAskProgress) this.#stream.send({ progress_request: {} });
        else if (this.etcd.connection.clock.now() >= this.#openedAt + SETTLED_MS) this.#answerProgress();
      }
      if (this.#wanted !== undefined) await this.etcd.pause();
    } while (this.#wanted !== undefined && !this.#isClosed);
    this.#isAsking = false;
  }

  #onProgress(revision: number): void {
    this.#told = Math.max(this.#told!, revision);
    if (this.#wanted === undefined || this.#told >= this.#wanted) this.#answerProgress();
  }

  #answerProgress(): void {
    this.#wanted = undefined;
    this.#tell({ what: "progress", revision: this.#told! });
  }
}

/**
 * Returns the error for a watch that etcd canceled. All but two reasons are retryable on another
 * connection.
 */
function cancellation(reason: string): RpcError {
  return new RpcError(
    /permission denied|range is empty/.test(reason) ? GrpcStatus.INVALID_ARGUMENT : GrpcStatus.UNAVAILABLE,
    reason,
  );
}
