/**
 * Virtual time. Everything in a simulation is an event in a single queue, ordered by time and then
 * by insertion.
 *
 * The next event starts only after all microtasks from the previous one have run, so ordinary
 * asynchronous code runs deterministically: JavaScript fixes the order of microtasks, and the seed
 * fixes everything else.
 *
 * The scheduler relies on Node.js draining microtasks between setImmediate callbacks. This costs a
 * quarter of a microsecond per event, and lets the real event loop run after each batch.
 */
// Test runners replace the global with a fake, under which no event would ever run.
import { setImmediate } from "node:timers";
import { SIM_INSTANT_EVENTS_MAX, SIM_BATCH_EVENTS } from "../limits.ts";

/** A queued event. */
export interface SimEvent {
  readonly time: number;
  /** Removes the event from the queue. A no-op if it has already run. */
  cancel(): void;
}

class QueuedEvent implements SimEvent {
  readonly time: number;
  readonly sequence: number;
  readonly label: number;
  run: (() => void) | undefined;

  constructor(time: number, sequence: number, label: number, run: () => void) {
    this.time = time;
    this.sequence = sequence;
    this.label = label;
    this.run = run;
  }

  cancel(): void {
    this.run = undefined;
  }
}

export class SimScheduler {
  /** Virtual milliseconds since the simulation started. */
  now = 0;
  /** The number of events that have run. */
  events = 0;
  /**
   * A hash of all notes and of the time and label of every event that has run. Identical runs have
   * the same hash.
   */
  traceHash = 0x811c9dc5;
  /** Called after each event, when its promises have settled. */
  afterEvent: (() => void) | undefined;
  /** Called with the text of each note, for a human-readable trace. */
  onTrace: ((text: string) => void) | undefined;
  readonly #heap: QueuedEvent[] = [];
  #sequence = 0;
  #instantEvents = 0;
  #running = false;

  /**
   * Schedules `run` at virtual time `time`, or as soon as possible if that has passed. `label` only
   * distinguishes traces.
   */
  at(time: number, run: () => void, label = 0): SimEvent {
    const event = new QueuedEvent(time > this.now ? time : this.now, this.#sequence++, label, run);
    this.#push(event);
    return event;
  }

  after(delayMs: number, run: () => void, label = 0): SimEvent {
    return this.at(this.now + delayMs, run, label);
  }

  /** The time of the next event. Undefined if there is none. */
  get nextTime(): number | undefined {
    this.#dropCancelled();
    return this.#heap[0]?.time;
  }

  /** Adds a note to the trace. */
  note(text: string): void {
    for (let i = 0; i < text.length; i++) this.#mix(text.charCodeAt(i));
    this.onTrace?.(`${this.now.toFixed(3).padStart(12)}  ${text}`);
  }

  /**
   * Runs events until `stop()`, which is checked before each one, returns true or none is left.
   * Rejects with anything thrown by an event or the check after it. Runs must not overlap.
   */
  run(stop: () => boolean): Promise<void> {
    if (this.#running) return Promise.reject(new Error("the simulation is already running"));
    this.#running = true;
    return new Promise((resolve, reject) => {
      let isDone = false;
      let settled = true;
      const step = (): void => {
        if (isDone) return;
        try {
          // All microtasks from the previous event have run by now.
          if (!settled) {
            settled = true;
            this.afterEvent?.();
          }
          const event = stop() ? undefined : this.#pop();
          if (event === undefined) {
            isDone = true;
            this.#running = false;
            resolve();
            return;
          }
          settled = false;
          this.#instantEvents = event.time === this.now ? this.#instantEvents + 1 : 0;
          if (this.#instantEvents > SIM_INSTANT_EVENTS_MAX)
            throw new Error(`livelock at ${this.now} ms: events keep being scheduled without time advancing`);
          this.now = event.time;
          this.events++;
          this.#mix(Math.floor(event.time * 1000) | 0);
          this.#mix(event.label);
          (event.run as () => void)();
        } catch (error) {
          isDone = true;
          this.#running = false;
          reject(error as Error);
        }
      };
      const batch = (): void => {
        for (let count = 0; count < SIM_BATCH_EVENTS; count++) setImmediate(step);
        setImmediate(() => {
          if (!isDone) batch();
        });
      };
      batch();
    });
  }

  /** Runs all events in the next `durationMs`, and advances the clock to the end of that interval. */
  async advance(durationMs: number): Promise<void> {
    const end = this.now + durationMs;
    await this.run(() => (this.nextTime ?? Number.POSITIVE_INFINITY) > end);
    this.now = end;
  }

  #mix(value: number): void {
    this.traceHash = Math.imul(this.traceHash ^ (value & 0xffff), 0x01000193);
    this.traceHash = Math.imul(this.traceHash ^ (value >>> 16), 0x01000193) >>> 0;
  }

  #dropCancelled(): void {
    while (this.#heap[0] !== undefined && this.#heap[0].run === undefined) this.#removeFirst();
  }

  #pop(): QueuedEvent | undefined {
    this.#dropCancelled();
    return this.#heap.length === 0 ? undefined : this.#removeFirst();
  }

  #push(event: QueuedEvent): void {
    const heap = this.#heap;
    let index = heap.length;
    heap.push(event);
    while (index > 0) {
      const parentIndex = (index - 1) >>> 1;
      const parent = heap[parentIndex] as QueuedEvent;
      if (!isBefore(event, parent)) break;
      heap[index] = parent;
      index = parentIndex;
    }
    heap[index] = event;
  }

  #removeFirst(): QueuedEvent {
    const heap = this.#heap;
    const first = heap[0] as QueuedEvent;
    const last = heap.pop() as QueuedEvent;
    const size = heap.length;
    if (size > 0) {
      let index = 0;
      for (;;) {
        let child = 2 * index + 1;
        if (child >= size) break;
        if (child + 1 < size && isBefore(heap[child + 1] as QueuedEvent, heap[child] as QueuedEvent)) child++;
        if (!isBefore(heap[child] as QueuedEvent, last)) break;
        heap[index] = heap[child] as QueuedEvent;
        index = child;
      }
      heap[index] = last;
    }
    return first;
  }
}

function isBefore(a: QueuedEvent, b: QueuedEvent): boolean {
  return a.time < b.time || (a.time === b.time && a.sequence < b.sequence);
}
