/**
 * A model checker for one writer and one reader of shared memory, which runs their real code.
 *
 * The writer does not depend on the reader, so it runs first, and its stores are recorded. The
 * reader then runs once for each way in which ECMAScript's memory model lets its loads see them:
 *
 *   1. The reader is synchronized with the writer up to some time. A load sees the last store before
 *      that time, or any later one.
 *   2. That time advances only when an atomic load sees an atomic store. Plain accesses may thus
 *      appear out of order, as they do on ARM64.
 *   3. If the reader's atomic addition precedes the writer's, it has seen nothing that follows it.
 *
 * This covers every preemption of either thread between two accesses, with two bounds: the number of
 * loads that see a later store, and that the writer stands still once the reader has validated. A
 * reader that starts over is covered by the executions that start later.
 */
import assert from "node:assert/strict";

type View = Uint8Array | Uint32Array | BigUint64Array;
type Value = number | bigint;
type Access = "plain" | "atomic" | "addition";

/** A store to a 32-bit word, or to a 64-bit slot. */
interface Store {
  readonly time: number;
  readonly value: Value;
  readonly access: Access;
}

const NATIVE = { Uint8Array, Uint32Array, BigUint64Array, Atomics };

export class RecordedMemory {
  /** The number of recorded stores or, during explore(), the time up to which the reader is synchronized. */
  time = 0;
  #mode: "direct" | "recording" | "exploring" = "direct";
  readonly #views = new WeakMap<object, View>();
  /** By buffer and byte offset. Each list starts with the initial value. */
  readonly #stores = new Map<ArrayBufferLike, Map<number, Store[]>>();
  /** The current execution: for each load with several outcomes, which one it takes. */
  readonly #choices: { taken: number; readonly count: number }[] = [];
  #nextChoice = 0;
  #racesLeft = 0;
  #latestSeen = 0;

  /** Runs a synchronous function, and intercepts the views of shared memory that it creates. */
  intercept<T>(run: () => T): T {
    const construct = (type: object, args: unknown[]): View => {
      const view = Reflect.construct(type as typeof Uint8Array, args) as View;
      return args[0] instanceof SharedArrayBuffer ? this.#wrap(view) : view;
    };
    const unwrap = (proxy: View, index: number): View => {
      const view = this.#views.get(proxy)!;
      if (!(index < view.length)) throw new RangeError("invalid atomic access index");
      return view;
    };
    Object.assign(globalThis, {
      Uint8Array: new Proxy(Uint8Array, { construct }),
      Uint32Array: new Proxy(Uint32Array, { construct }),
      BigUint64Array: new Proxy(BigUint64Array, { construct }),
      Atomics: {
        load: (view: View, index: number) => this.#load(unwrap(view, index), index, "atomic"),
        store: (view: View, index: number, value: Value) => this.#store(unwrap(view, index), index, value, "atomic"),
        add: (view: View, index: number, amount: number) => {
          const value = this.#load(unwrap(view, index), index, "addition") as number;
          if (amount !== 0) this.#store(unwrap(view, index), index, value + amount, "addition");
          return value;
        },
      },
    });
    try {
      return run();
    } finally {
      Object.assign(globalThis, NATIVE);
    }
  }

  /** Earlier stores happen before every read. */
  startRecording(): void {
    this.#mode = "recording";
  }

  /**
   * Calls `read` for each execution that starts at `time`, and in which at most `maxRaces` loads
   * see a later store.
   */
  explore(time: number, maxRaces: number, read: () => void): void {
    this.#mode = "exploring";
    const choices = this.#choices;
    do {
      this.time = time;
      this.#latestSeen = time;
      this.#racesLeft = maxRaces;
      this.#nextChoice = 0;
      read();
      while (choices.length > 0 && ++choices.at(-1)!.taken === choices.at(-1)!.count) choices.pop();
    } while (choices.length > 0);
  }

  #wrap(view: View): View {
    const set = (values: ArrayLike<Value>, at: number): void => {
      for (let i = 0; i < values.length; i++) this.#store(view, at + i, values[i]!, "plain");
    };
    const members: Record<string, unknown> = {
      buffer: view.buffer,
      length: view.length,
      set,
      indexOf: view.indexOf.bind(view),
      fill: (value: number, from: number, to: number) => set(new NATIVE.Uint32Array(to - from).fill(value), from),
      copyWithin: (at: number, from: number, to: number) => set(view.slice(from, to), at),
      slice: (from: number, to: number) => this.#slice(view as Uint8Array, from, to),
    };
    const proxy = new Proxy({} as View, {
      get: (_, name: string) => {
        const index = Number(name);
        if (!Number.isNaN(index)) return this.#load(view, index, "plain");
        return members[name] ?? assert.fail(`${name} is not modeled`);
      },
      set: (_, name: string, value: Value) => {
        this.#store(view, Number(name), value, "plain");
        return true;
      },
    });
    this.#views.set(proxy, view);
    return proxy;
  }

  #slice(view: Uint8Array, from: number, to: number): Uint8Array {
    const copy = view.slice(from, to);
    for (const offset of this.#stores.get(view.buffer)?.keys() ?? [])
      for (let at = Math.max(from, offset); at < Math.min(to, offset + 4); at++)
        copy[at - from] = this.#load(view, at, "plain") as number;
    return copy;
  }

  #store(view: View, index: number, value: Value, access: Access): void {
    assert.ok(this.#mode !== "exploring", "the reader must not write");
    if (this.#mode === "direct" || (access === "plain" && view[index] === value)) {
      view[index] = value;
      return;
    }
    const offset = offsetOf(view, index);
    const word = view.BYTES_PER_ELEMENT === 1 ? new NATIVE.Uint32Array(view.buffer, offset, 1) : view.subarray(index);
    const byOffset = this.#stores.get(view.buffer) ?? new Map<number, Store[]>();
    const stores = byOffset.get(offset) ?? [{ time: 0, value: word[0]!, access: "plain" }];
    view[index] = value;
    stores.push({ time: ++this.time, value: word[0]!, access });
    this.#stores.set(view.buffer, byOffset.set(offset, stores));
  }

  #load(view: View, index: number, access: Access): Value | undefined {
    const stores = this.#mode === "exploring" ? this.#stores.get(view.buffer)?.get(offsetOf(view, index)) : undefined;
    if (stores === undefined) return view[index];
    const valueOf = ({ value }: Store): Value =>
      view.BYTES_PER_ELEMENT === 1 ? ((value as number) >>> (8 * (index & 3))) & 0xff : value;
    const outcomes: Store[] = [];
    for (let at = stores.findLastIndex(({ time }) => time <= this.time); at < stores.length; at++) {
      const store = stores[at]!;
      const next = stores[at + 1];
      if (access === "addition" && next?.access === "addition" && next.time <= this.#latestSeen) continue;
      // Of equivalent stores, the earliest allows everything that the others do.
      if (!outcomes.some((other) => valueOf(other) === valueOf(store) && (other.access === "plain" || store.access !== "plain")))
        outcomes.push(store);
      if (this.#racesLeft === 0) break;
    }
    const seen = outcomes[this.#choose(outcomes.length)]!;
    this.#latestSeen = Math.max(this.#latestSeen, seen.time);
    if (access !== "plain" && seen.access !== "plain") this.time = Math.max(this.time, seen.time);
    if (access === "addition") this.#racesLeft = 0;
    return valueOf(seen);
  }

  #choose(count: number): number {
    if (count === 1) return 0;
    const { taken } = (this.#choices[this.#nextChoice++] ??= { taken: 0, count });
    if (taken > 0) this.#racesLeft--;
    return taken;
  }
}

const offsetOf = (view: View, index: number): number => (view.byteOffset + index * view.BYTES_PER_ELEMENT) & ~3;
