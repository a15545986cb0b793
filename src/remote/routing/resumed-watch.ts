/**
 * Tracks a watch's position so that it resumes on the next connection without gaps or duplicates,
 * transparently to its reader.
 */
import { decodeKv } from "../../core/kv/table/packed-kv.ts";
import { decodeWatchEvent } from "../../core/kv/watches/event.ts";
import type { FromNode, Watched } from "../../node/context/boundary.ts";
import type { Call } from "../../node/context/call-table.ts";
import type { MemberLink } from "./link.ts";
import { WATCH_OUTPUT_BYTES } from "../../core/kv/limits.ts";

export class ResumedWatch {
  readonly #order: Call<"watch">;
  #link: MemberLink | undefined;
  /** The first revision that the reader has not received. Undefined before the first connection and reset. */
  #next: number | undefined;
  #isInitial: boolean;
  #creditBytes: number;
  #wantsProgress = false;
  #isRegistered = false;
  /** The multi-part revision or reset in progress, and how many of its items the reader has received. */
  #parted: Pick<Watched, "what" | "revision" | "count"> | undefined;
  /** How many of those items the current connection has sent. */
  #sent = 0;

  constructor(order: Call<"watch">) {
    this.#order = order;
    this.#next = order.fromRevision;
    this.#isInitial = order.initial;
    this.#creditBytes = order.creditBytes;
  }

  /** Opens the watch on a connection. `seenRevision` is the highest revision that the client has seen. */
  open(link: MemberLink, seenRevision: number): void {
    this.#link = link;
    this.#sent = 0;
    link.send({ ...this.#order, fromRevision: this.#next, initial: this.#isInitial, creditBytes: this.#creditBytes });
    if (this.#wantsProgress) this.requestProgress();
    // The connection may fail after a later write by this client was applied, but before it reports
    // the watch's start revision. The watch must not miss that write.
    if (!this.#isInitial) this.#next ??= seenRevision + 1;
  }

  /** True from detach() until the next open(). */
  get isDetached(): boolean {
    return this.#link === undefined;
  }

  detach(): void {
    this.#link = undefined;
  }

  /**
   * Returns whether this is a failure of the member rather than of the watch, for example because
   * the member has not caught up. A new watch that exceeds a limit is the caller's to handle.
   */
  survives(message: FromNode): boolean {
    if (message.kind !== "failed") return false;
    const { code } = message.error;
    return code === "UNAVAILABLE" || code === "TIMEOUT" || code === "CLOSED" || (code === "OVERLOADED" && this.#isRegistered);
  }

  credit(bytes: number): void {
    this.#creditBytes += bytes;
    this.#link?.send({ kind: "watchCredit", watches: [this.#order.call], bytes: [bytes] });
  }

  requestProgress(): void {
    this.#wantsProgress = true;
    this.#link?.send({ kind: "watchProgress", watch: this.#order.call });
  }

  /** Filters a message for the reader. Returns undefined if it is entirely a duplicate. */
  pass(message: FromNode): FromNode | undefined {
    if (message.kind === "watched") return this.#passWatched(message);
    if (message.kind === "failed") return message;
    if (message.kind !== "watching" || this.#isRegistered) return undefined;
    this.#isRegistered = true;
    if (!this.#isInitial) this.#next = message.revision + 1;
    return message;
  }

  #passWatched(watched: Watched): Watched | undefined {
    const { what, revision, more, bytes } = watched;
    this.#creditBytes -= WATCH_OUTPUT_BYTES + bytes.length;
    if (what === "reset" && !more) this.#isInitial = false;
    if (!more && !this.#isInitial) this.#next = Math.max(this.#next ?? 0, revision + 1);
    if (what === "progress") this.#wantsProgress = false;
    return what === "events" || what === "reset" ? this.#unrepeated(watched) : watched;
  }

  /**
   * A new connection replays a revision or reset from its start, so drop the items that the reader
   * already has.
   */
  #unrepeated(watched: Watched): Watched | undefined {
    const { what, revision, count, more, bytes } = watched;
    const known = this.#parted?.what === what && this.#parted.revision === revision ? this.#parted.count : 0;
    const before = known === 0 ? 0 : this.#sent;
    this.#sent = before + count;
    this.#parted = more ? { what, revision, count: Math.max(known, this.#sent) } : undefined;
    const repeated = Math.min(count, known - before);
    if (repeated === 0) return watched;
    let at = 0;
    for (let i = 0; i < repeated; i++) at = (what === "events" ? decodeWatchEvent(bytes, at) : decodeKv(bytes, at)).next;
    const isDropped = what === "events" && repeated === count;
    // The reader returns credit only for what it receives.
    this.credit(at + (isDropped ? WATCH_OUTPUT_BYTES : 0));
    return isDropped ? undefined : { ...watched, bytes: bytes.subarray(at), count: count - repeated };
  }
}
