/**
 * Tracks a watch's position so that it resumes on the next connection without gaps or duplicates,
 * transparently to its reader.
 */
import { decodeKv } from "../core/kv/table/packed-kv.ts";
import { decodeWatchEvent } from "../core/kv/watches/event.ts";
import type { FromNode, ToNode, WatchUpdate } from "./messages.ts";
import type { Call } from "./call-table.ts";
import { WATCH_MESSAGE_OVERHEAD_BYTES } from "../core/limits.ts";
import { assert } from "../core/assert.ts";

interface WatchConnection {
  send(message: ToNode): void;
}

export class ResumableWatch {
  readonly #request: Call<"watch">;
  #connection: WatchConnection | undefined;
  /** The first revision that the reader has not received. Undefined before the first connection and reset. */
  #nextRevision: number | undefined;
  #isInitial: boolean;
  #creditBytes: number;
  #wantsProgress = false;
  #isRegistered = false;
  /** The multi-part revision or reset in progress, and how many of its items the reader has received. */
  #partial: Pick<WatchUpdate, "type" | "revision" | "count"> | undefined;
  /** How many of those items the current connection has sent. */
  #resentCount = 0;

  constructor(request: Call<"watch">) {
    this.#request = request;
    this.#nextRevision = request.fromRevision;
    this.#isInitial = request.initial;
    this.#creditBytes = request.creditBytes;
  }

  /** Opens the watch on a connection. `seenRevision` is the highest revision that the client has seen. */
  open(connection: WatchConnection, seenRevision: number): void {
    this.#connection = connection;
    this.#resentCount = 0;
    // A spread is several times slower.
    const { call, interval, prevKv, only, ifCompacted, progressMs } = this.#request;
    connection.send({
      kind: "watch",
      call,
      interval,
      fromRevision: this.#nextRevision,
      initial: this.#isInitial,
      prevKv,
      only,
      ifCompacted,
      progressMs,
      creditBytes: this.#creditBytes,
    });
    if (this.#wantsProgress) this.requestProgress();
    // The connection may fail after a later write by this client was applied, but before it reports
    // the watch's start revision. The watch must not miss that write.
    if (!this.#isInitial) this.#nextRevision ??= seenRevision + 1;
  }

  /** True from detach() until the next open(). */
  get isDetached(): boolean {
    return this.#connection === undefined;
  }

  detach(): void {
    this.#connection = undefined;
  }

  /**
   * Returns whether this is a failure of the member rather than of the watch, for example because
   * the member has not caught up. A new watch that exceeds a limit is the caller's to handle.
   */
  isRetryable(message: FromNode): boolean {
    if (message.kind !== "failed") return false;
    const { code } = message.error;
    return code === "UNAVAILABLE" || code === "TIMEOUT" || code === "CLOSED" || (code === "OVERLOADED" && this.#isRegistered);
  }

  /** Records credit that the caller sends itself. */
  addCredit(bytes: number): void {
    this.#creditBytes += bytes;
  }

  credit(bytes: number): void {
    this.addCredit(bytes);
    this.#connection?.send({ kind: "watchCredit", watches: [this.#request.call], bytes: [bytes] });
  }

  requestProgress(): void {
    this.#wantsProgress = true;
    this.#connection?.send({ kind: "watchProgress", watch: this.#request.call });
  }

  /** Filters a message for the reader. Returns undefined if it is entirely a duplicate. */
  filter(message: FromNode): FromNode | undefined {
    if (message.kind === "watchUpdate") return this.#filterEvents(message);
    if (message.kind === "failed") return message;
    if (message.kind !== "watchCreated" || this.#isRegistered) return undefined;
    this.#isRegistered = true;
    if (!this.#isInitial) this.#nextRevision = message.revision + 1;
    return message;
  }

  #filterEvents(message: WatchUpdate): WatchUpdate | undefined {
    const { type, revision, more, bytes } = message;
    this.#creditBytes -= WATCH_MESSAGE_OVERHEAD_BYTES + bytes.length;
    if (type === "reset" && !more) this.#isInitial = false;
    if (!more && !this.#isInitial) this.#nextRevision = Math.max(this.#nextRevision ?? 0, revision + 1);
    if (type === "progress") this.#wantsProgress = false;
    return type === "events" || type === "reset" ? this.#skipDuplicates(message) : message;
  }

  /**
   * A new connection replays a revision or reset from its start, so drop the items that the reader
   * already has.
   */
  #skipDuplicates(message: WatchUpdate): WatchUpdate | undefined {
    const { type, revision, count, more, bytes } = message;
    const deliveredCount = this.#partial?.type === type && this.#partial.revision === revision ? this.#partial.count : 0;
    const sentBefore = deliveredCount === 0 ? 0 : this.#resentCount;
    assert(sentBefore <= deliveredCount, "the reader has every item that this connection has sent");
    this.#resentCount = sentBefore + count;
    this.#partial = more ? { type, revision, count: Math.max(deliveredCount, this.#resentCount) } : undefined;
    const duplicates = Math.min(count, deliveredCount - sentBefore);
    if (duplicates === 0) return message;
    let offset = 0;
    for (let i = 0; i < duplicates; i++)
      offset = (type === "events" ? decodeWatchEvent(bytes, offset) : decodeKv(bytes, offset)).next;
    const isDropped = type === "events" && duplicates === count;
    // The reader returns credit only for what it receives.
    this.credit(offset + (isDropped ? WATCH_MESSAGE_OVERHEAD_BYTES : 0));
    return isDropped ? undefined : { ...message, bytes: bytes.subarray(offset), count: count - duplicates };
  }
}
