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
import type { Timer } from "../../host/time/clock.ts";
import { DeadlineHeap, type DeadlineItem } from "../../core/deadline-heap.ts";

/** Maximum number of events at one virtual instant. More indicate a livelock. Must exceed SIM_BACKLOG_EVENTS_MAX. */
const SIM_INSTANT_EVENTS_MAX = 50_000;
/** Number of events that the scheduler runs per batch. The real event loop runs between batches. */
const SIM_BATCH_EVENTS = 64;

interface QueuedEvent extends DeadlineItem {
  readonly label: number;
  run(): void;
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
  readonly #heap = new DeadlineHeap<QueuedEvent>();
  #sequence = 0;
  #instantEvents = 0;
  #running = false;

  /**
   * Schedules `run` at virtual time `time`, or as soon as possible if that has passed. `label` only
   * distinguishes traces.
   */
  at(time: number, run: () => void, label = 0): Timer {
    const event = { deadline: time > this.now ? time : this.now, tieBreaker: this.#sequence++, heapIndex: -1, label, run };
    this.#heap.add(event);
    return { cancel: () => this.#heap.remove(event) };
  }

  after(delayMs: number, run: () => void, label = 0): Timer {
    return this.at(this.now + delayMs, run, label);
  }

  /** The time of the next event. Undefined if there is none. */
  get nextTime(): number | undefined {
    return this.#heap.first?.deadline;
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
          const event = stop() ? undefined : this.#heap.first;
          if (event === undefined) {
            isDone = true;
            this.#running = false;
            resolve();
            return;
          }
          this.#heap.remove(event);
          settled = false;
          this.#instantEvents = event.deadline === this.now ? this.#instantEvents + 1 : 0;
          if (this.#instantEvents > SIM_INSTANT_EVENTS_MAX)
            throw new Error(`livelock at ${this.now} ms: events keep being scheduled without time advancing`);
          this.now = event.deadline;
          this.events++;
          this.#mix(Math.floor(event.deadline * 1000) | 0);
          this.#mix(event.label);
          event.run();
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
}
