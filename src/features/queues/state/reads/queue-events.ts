/**
 * The events of a queue. They follow from the log, so every member derives the same ones, and none is stored
 * (node/queue-event-log.ts). A lookup returns:
 *
 *   u8 hasGap | f64 index | f64 serial | f64 count | event ...
 *   event   f64 index | u32 serial | u8 kind | u8 from | f64 number | bytes id | bytes value
 */
import { ByteReader } from "../../../../core/byte-reader.ts";
import type { ByteWriter } from "../../../../core/bytes.ts";

/** A kind's position is its encoding. */
const EVENT_KINDS = [
  /** `value` has the job's options. */
  "added",
  "waiting",
  /** `number` is when it is due. */
  "delayed",
  "waiting-children",
  "active",
  /** `value` has the progress, the result or the error. */
  "progress",
  "completed",
  "failed",
  /** `number` counts the attempts. */
  "retries-exhausted",
  "stalled",
  /** `number` is the job's priority. */
  "removed",
  "duplicated",
  /** `value` has the key, which is `number` bytes long, and then the ID of the job that was dropped. */
  "deduplicated",
  "drained",
  /** `value` has its fields, as JSON. */
  "published",
] as const;
export type EventKind = (typeof EVENT_KINDS)[number];

const NO_LIST = 0xff;

export interface QueueEvent {
  readonly kind: EventKind;
  readonly id: Uint8Array;
  /** The list that the job has left. */
  readonly from: number | undefined;
  readonly number: number;
  readonly value: Uint8Array;
}

/** The index of an entry, and the number of an event among those of that entry. It means the same on every member. */
export type EventPosition = readonly [index: number, serial: number];

export interface EventPage {
  /** Whether the member no longer has all events after the requested position. */
  readonly hasGap: boolean;
  /** Where the next page starts. */
  readonly position: EventPosition;
  /** How many events the member has of this queue. */
  readonly count: number;
  readonly events: readonly (QueueEvent & { readonly position: EventPosition })[];
}

export function isAfter([index, serial]: EventPosition, other: EventPosition): boolean {
  return index === other[0] ? serial > other[1] : index > other[0];
}

export function writeEvent(writer: ByteWriter, index: number, serial: number, event: QueueEvent): void {
  writer.f64(index);
  writer.u32(serial);
  writer.u8(EVENT_KINDS.indexOf(event.kind));
  writer.u8(event.from ?? NO_LIST);
  writer.f64(event.number);
  writer.bytes(event.id);
  writer.bytes(event.value);
}

export function readEvents(reader: ByteReader): EventPage["events"][number][] {
  const events = [];
  while (reader.hasMore) {
    const position = [reader.f64(), reader.u32()] as const;
    const kind = EVENT_KINDS[reader.u8()];
    const list = reader.u8();
    const details = {
      from: list === NO_LIST ? undefined : list,
      number: reader.f64(),
      id: reader.bytes(),
      value: reader.bytes(),
    };
    // A newer member may have more kinds.
    if (kind !== undefined) events.push({ position, kind, ...details });
  }
  return events;
}

export function writeEventPageHeader(writer: ByteWriter, { hasGap, position, count }: Omit<EventPage, "events">): void {
  writer.u8(Number(hasGap));
  writer.f64(position[0]);
  writer.f64(position[1]);
  writer.f64(count);
}

/** The events alias `bytes`. Returns undefined if they are malformed. */
export function decodeEventPage(bytes: Uint8Array): EventPage | undefined {
  const reader = new ByteReader().open(bytes);
  const hasGap = reader.flag();
  const position = [reader.f64(), reader.f64()] as const;
  const page = { hasGap, position, count: reader.f64(), events: readEvents(reader) };
  return reader.close() ? page : undefined;
}
