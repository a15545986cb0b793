/** The timers that commands have set. It is replicated, apart from their deadlines on this process's clock. */
import { DeadlineHeap, type DeadlineItem } from "../../../core/deadline-heap.ts";
import { encodeRowLines } from "./row-lines.ts";

/** Replicated. */
export const TIMERS_MAX = 4_000_000;
/** The total length of their names and inputs. Replicated. */
export const TIMER_CHARACTERS_MAX: number = 256 << 20;
/** Beyond this many more changes than timers, a delta has all timers instead. */
const SPARE_CHANGES = 1_024;

/** `id` is never used twice. `input` is in the form of encodeData(). */
export type TimerRow = readonly [name: string, id: number, dueAtMs: number, command: string, input: string];

/** In a snapshot. It removes all timers, or sets some and removes those that it only names. */
export type TimerLine = { readonly timers: "none" | readonly (TimerRow | string)[] };

export interface PendingTimer extends DeadlineItem {
  readonly row: TimerRow;
}

export const weighTimer = ([name, , , , input]: TimerRow): number => name.length + input.length;

export class TimerTable {
  /** What to add to the cluster's time of a new timer, to get its deadline on this process's monotonic clock. */
  clockOffsetMs: number;
  characters = 0;
  /** The number of timers that have fired in this object. */
  fired = 0;
  readonly byDeadline: DeadlineHeap<PendingTimer> = new DeadlineHeap();
  readonly #byName = new Map<string, PendingTimer>();
  readonly #countsByCommand = new Map<string, number>();
  /** The names that have changed since the stored snapshot, and the number of changes before them. */
  #changed: string[] = [];
  #firstChange = 0;

  constructor(clockOffsetMs: number) {
    this.clockOffsetMs = clockOffsetMs;
  }

  get size(): number {
    return this.#byName.size;
  }

  /** The commands that the timers will run. */
  get commands(): string[] {
    return [...this.#countsByCommand].flatMap(([command, count]) => (count > 0 ? [command] : []));
  }

  get(name: string): TimerRow | undefined {
    return this.#byName.get(name)?.row;
  }

  /** Sets a timer, or cancels the one with this name. */
  apply(change: TimerRow | string): void {
    this.#store(change);
    const changes = this.#changed.push(typeof change === "string" ? change : change[0]);
    if (changes > this.size + SPARE_CHANGES) this.trim(this.mark());
  }

  #store(change: TimerRow | string): void {
    const name = typeof change === "string" ? change : change[0];
    const old = this.#byName.get(name);
    if (old !== undefined) {
      this.byDeadline.remove(old);
      this.#count(old.row, -1);
    }
    if (typeof change === "string") return void this.#byName.delete(name);
    const timer = { row: change, deadline: change[2] + this.clockOffsetMs, tieBreaker: change[1], heapIndex: -1 };
    this.#byName.set(name, timer);
    this.byDeadline.add(timer);
    this.#count(change, 1);
  }

  #count(row: TimerRow, sign: 1 | -1): void {
    this.characters += sign * weighTimer(row);
    this.#countsByCommand.set(row[3], (this.#countsByCommand.get(row[3]) ?? 0) + sign);
  }

  /** Returns a position from which a delta can start. */
  mark(): number {
    return this.#firstChange + this.#changed.length;
  }

  /** Drops the changes before `mark`. */
  trim(mark: number): void {
    if (mark <= this.#firstChange) return;
    this.#changed = this.#changed.slice(mark - this.#firstChange);
    this.#firstChange = mark;
  }

  /** Returns the lines of a base, or of a delta from `mark`. */
  capture(mark: number | undefined): Iterable<string> {
    const isDelta = mark !== undefined && mark >= this.#firstChange;
    const changes = isDelta
      ? this.#changed.slice(mark - this.#firstChange).map((name) => this.#byName.get(name) ?? name)
      : [...this.#byName.values()];
    return encodeLines(changes, mark !== undefined && !isDelta);
  }

  load({ timers }: TimerLine): void {
    for (const change of timers === "none" ? this.#byName.keys() : timers) this.#store(change);
  }
}

function* encodeLines(changes: readonly (PendingTimer | string)[], startsAnew: boolean): Generator<string, void> {
  if (startsAnew) yield `${JSON.stringify({ timers: "none" })}\n`;
  yield* encodeRowLines(
    changes,
    (change) => (typeof change === "string" ? change.length : weighTimer(change.row)),
    (part) => ({ timers: part.map((change) => (typeof change === "string" ? change : change.row)) }),
  );
}
