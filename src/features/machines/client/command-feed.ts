/** Delivers the commands that a process applies to the consumers of watchCommands(). Each gets its own copies. */
import type { Revision } from "../../../client/kv.ts";
import { alreadyIteratedError } from "../../../client/validation.ts";
import { closingIterator } from "../../../client/views/closing-iterator.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { overLimitError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { MACHINE_WAITERS_MAX } from "../limits.ts";
import type { CommandOrigin } from "./command-context.ts";
import type { LoggedCommand } from "../format.ts";
import { inputOf } from "./machine-replica.ts";
import { copyValue, isObjectValue, kindOfValue } from "./machine-values.ts";

/** Beyond either limit, a consumer's events are dropped and it gets a reset, so it never holds up the machine. */
const BUFFER = { maxEvents: 10_000, maxBytes: 16 << 20 };

type ResetReason = "reloaded" | "migrated" | "overflow" | "uncopyable";
type FeedEvent = { readonly kind: "command" | "reset"; readonly revision: Revision; readonly [field: string]: unknown };

export class CommandFeed {
  readonly #readers = new Set<FeedReader>();

  get hasReaders(): boolean {
    return this.#readers.size > 0;
  }

  /** The iteration ends with `ended`, and throws its reason unless that is CLOSED. */
  subscribe(ended: Cancellation, signal: AbortSignal | undefined): AsyncIterable<FeedEvent> {
    if (this.#readers.size >= MACHINE_WAITERS_MAX) {
      const message = `too many callers are watching this machine (limit ${MACHINE_WAITERS_MAX})`;
      throw overLimitError(message, "machineWatchers", MACHINE_WAITERS_MAX, RETRY_AFTER_QUEUE_MS);
    }
    const reader = new FeedReader();
    const { cancellation } = reader;
    this.#readers.add(reader);
    cancellation.onCancel(() => this.#readers.delete(reader));
    cancellation.onCancel(cancellation.cancelWith(ended));
    cancellation.onCancel(cancellation.cancelOnAbort(signal));
    return reader;
  }

  /** Copies the input before the command can change it. Returns the function that publishes it, if anyone is watching. */
  prepare(command: LoggedCommand, { revision, atMs }: CommandOrigin): ((result: unknown) => void) | undefined {
    if (this.#readers.size === 0) return undefined;
    const input = bestEffort(() => copyValue(inputOf(command)));
    return (result) => {
      const event = {
        kind: "command",
        name: command[0],
        input,
        result: copyValue(result),
        revision,
        sentAt: dateOf(atMs),
      } as const;
      const bytes = estimateBytes([event.input, event.result]);
      for (const reader of this.#readers) reader.add(event, bytes);
    };
  }

  reset(reason: ResetReason, revision: Revision): void {
    for (const reader of this.#readers) reader.add({ kind: "reset", revision, reason }, 0);
  }
}

function estimateBytes(roots: readonly unknown[]): number {
  let bytes = 0;
  const objects = new Set<object>();
  const count = (value: unknown): void => {
    bytes += 8 + (typeof value === "string" ? value.length : 0);
    if (isObjectValue(value)) objects.add(value);
  };
  roots.forEach(count);
  for (const object of objects) {
    const kind = kindOfValue(object);
    if (kind === "bytes") bytes += (object as ArrayBuffer).byteLength;
    else for (const child of kind === "map" || kind === "set" ? (object as Set<unknown>) : Object.values(object)) count(child);
  }
  return bytes;
}

class FeedReader implements AsyncIterable<FeedEvent> {
  readonly cancellation = new Cancellation();
  /** Shared with the other readers. */
  #buffer: FeedEvent[] = [];
  #bytes = 0;
  #isIterated = false;
  #wake: (() => void) | undefined;

  constructor() {
    this.cancellation.onCancel(() => this.#wake?.());
  }

  add(event: FeedEvent, bytes: number): void {
    if (this.#buffer.length >= BUFFER.maxEvents || this.#bytes >= BUFFER.maxBytes) {
      this.#buffer = [{ kind: "reset", revision: event.revision, reason: "overflow" }];
      this.#bytes = 0;
    }
    this.#buffer.push(event);
    this.#bytes += bytes;
    this.#wake?.();
  }

  [Symbol.asyncIterator](): AsyncIterator<FeedEvent> {
    if (this.#isIterated) throw alreadyIteratedError("watch");
    this.#isIterated = true;
    return closingIterator(this.#events(), () => this.cancellation.cancel(() => closedError("iterator")));
  }

  async *#events(): AsyncGenerator<FeedEvent, void> {
    const { cancellation } = this;
    while (!cancellation.isCancelled()) {
      const events = this.#buffer;
      [this.#buffer, this.#bytes] = [[], 0];
      if (events.length === 0) await new Promise<void>((resolve) => (this.#wake = resolve));
      for (const event of events) if (!cancellation.isCancelled()) yield copyValue(event);
    }
    if (cancellation.reason?.code !== "CLOSED") cancellation.throwIfCancelled();
  }
}
