/**
 * The recent events of BullMQ's queues (queue-events.ts). Storing them would triple the writes per job, and flow into every
 * backup. Instead each member keeps those of the entries that it has applied since it started, and reports what it lacks.
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";
import { QUEUE_EVENTS_MAX } from "../limits.ts";
import {
  isAfter,
  readEvents,
  writeEvent,
  writeEventPageHeader,
  type EventPosition,
  type QueueEvent,
} from "../state/reads/queue-events.ts";

/** Limits on all queues together. The largest log gives way first, and the least recently active queue. */
const EVENT_LOG_BYTES_MAX = 16 << 20;
const EVENT_LOG_QUEUES_MAX = 1_000;
/** Events are discarded in chunks of this size, as Redis trims its streams. */
const CHUNK = { maxEvents: 100, maxBytes: 64 << 10 };
/** A new chunk is this much larger than the last, so that it rarely grows. */
const CHUNK_SLACK_BYTES = 256;
/** A page ends with the first chunk beyond this size. */
const EVENT_PAGE_BYTES_MAX = 1 << 20;
const LAST_SERIAL = 0xffff_ffff;

interface Chunk {
  readonly writer: ByteWriter;
  count: number;
  lastIndex: number;
  lastSerial: number;
}

interface QueueLog {
  readonly chunks: Chunk[];
  count: number;
  bytes: number;
  /** It has all events after this one. */
  start: EventPosition;
}

const endOf = ({ lastIndex, lastSerial }: Chunk): EventPosition => [lastIndex, lastSerial];

export class QueueEventLog {
  readonly #queues = new Map<string, QueueLog>();
  #bytes = 0;
  #index = 0;
  #serial = 0;
  /** A queue without a log has had no event after this one. */
  #start: EventPosition;

  constructor(appliedIndex: number) {
    this.#start = [appliedIndex, LAST_SERIAL];
  }

  append(prefixText: string, index: number, event: QueueEvent): void {
    this.#serial = index === this.#index ? this.#serial + 1 : 0;
    this.#index = index;
    const log = this.#queues.get(prefixText) ?? { chunks: [], count: 0, bytes: 0, start: this.#start };
    let chunk = log.chunks.at(-1);
    if (chunk === undefined || chunk.count === CHUNK.maxEvents || chunk.writer.length >= CHUNK.maxBytes)
      chunk = this.#addChunk(prefixText, log);
    const { length } = chunk.writer;
    writeEvent(chunk.writer, index, this.#serial, event);
    chunk.count++;
    chunk.lastIndex = index;
    chunk.lastSerial = this.#serial;
    log.count++;
    log.bytes += chunk.writer.length - length;
    this.#bytes += chunk.writer.length - length;
    while (this.#bytes > EVENT_LOG_BYTES_MAX) this.#dropChunk(this.#largest());
  }

  /** Keeps at least `maxCount` events. */
  trim(prefixText: string, maxCount: number): void {
    const log = this.#queues.get(prefixText);
    while (log !== undefined && log.count > 0 && log.count - log.chunks[0]!.count >= maxCount) this.#dropChunk(log);
  }

  /** Returns whether read() would report nothing. */
  isCaughtUp(prefixText: string, after: EventPosition, appliedIndex: number): boolean {
    const last = this.#queues.get(prefixText)?.chunks.at(-1);
    return !this.#hasGap(prefixText, after, appliedIndex) && (last === undefined || !isAfter(endOf(last), after));
  }

  /** Returns an encoded EventPage. */
  read(prefixText: string, after: EventPosition | undefined, appliedIndex: number): Uint8Array {
    const log = this.#queues.get(prefixText);
    const events = new ByteWriter();
    let position: EventPosition = [appliedIndex, LAST_SERIAL];
    for (const chunk of after === undefined ? [] : (log?.chunks ?? [])) {
      if (!isAfter(endOf(chunk), after!)) continue;
      if (events.length > 0) events.raw(chunk.writer.written());
      else copyAfter(chunk, after!, events);
      if (events.length < EVENT_PAGE_BYTES_MAX) continue;
      position = endOf(chunk);
      break;
    }
    const page = new ByteWriter(events.length + 32);
    const hasGap = after !== undefined && this.#hasGap(prefixText, after, appliedIndex);
    writeEventPageHeader(page, { hasGap, position, count: log?.count ?? 0 });
    page.raw(events.written());
    return page.take();
  }

  /** A position in the future is from before a restore. */
  #hasGap(prefixText: string, after: EventPosition, appliedIndex: number): boolean {
    return after[0] > appliedIndex || isAfter(this.#queues.get(prefixText)?.start ?? this.#start, after);
  }

  #addChunk(prefixText: string, log: QueueLog): Chunk {
    this.trim(prefixText, QUEUE_EVENTS_MAX);
    this.#queues.delete(prefixText);
    this.#queues.set(prefixText, log);
    if (this.#queues.size > EVENT_LOG_QUEUES_MAX) this.#forgetOldestQueue();
    const capacity = Math.min((log.chunks.at(-1)?.writer.length ?? 0) + CHUNK_SLACK_BYTES, CHUNK.maxBytes);
    const chunk = { writer: new ByteWriter(capacity), count: 0, lastIndex: 0, lastSerial: 0 };
    log.chunks.push(chunk);
    return chunk;
  }

  #forgetOldestQueue(): void {
    const [prefixText, log] = this.#queues.entries().next().value!;
    this.trim(prefixText, 0);
    this.#queues.delete(prefixText);
    if (isAfter(log.start, this.#start)) this.#start = log.start;
  }

  #largest(): QueueLog {
    return [...this.#queues.values()].reduce((largest, log) => (log.bytes > largest.bytes ? log : largest));
  }

  #dropChunk(log: QueueLog): void {
    const chunk = log.chunks.shift()!;
    log.start = endOf(chunk);
    log.count -= chunk.count;
    log.bytes -= chunk.writer.length;
    this.#bytes -= chunk.writer.length;
  }
}

function copyAfter(chunk: Chunk, after: EventPosition, writer: ByteWriter): void {
  for (const event of readEvents(new ByteReader().open(chunk.writer.written())))
    if (isAfter(event.position, after)) writeEvent(writer, ...event.position, event);
}
