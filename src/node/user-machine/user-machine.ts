/**
 * Wraps every call to a custom state machine, validating its results and translating its exceptions
 * into engine errors. user-state.ts decides how the node reacts to them.
 */
import { readPages } from "../../storage/image.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { StateStore } from "../../storage/storage.ts";
import type { StateHost } from "../context/replicated-state.ts";
import type { Command, StateMachine } from "../context/state-machine.ts";
import { UserSnapshotReader, UserSnapshotSource } from "./user-snapshot.ts";

/** Calls slower than SLOW_MS are logged, at most once per SLOW_TOLD_EVERY_MS. */
const SLOW_MS = 100;
const SLOW_TOLD_EVERY_MS = 10_000;

export class UserMachine {
  /** The machine's name in messages. */
  readonly name: string;
  /** Logs faults and slow calls. Set to the node's logger once it has one. */
  log: StateHost["log"] = () => {};
  readonly #machine: StateMachine;
  readonly #clock: Clock;
  #slowToldAt = Number.NEGATIVE_INFINITY;
  #closing = false;

  constructor({ machine, name, clock }: { readonly machine: StateMachine; readonly name: string; readonly clock: Clock }) {
    this.#machine = machine;
    this.name = name;
    this.#clock = clock;
  }

  /**
   * Applies commands. Throws INTERNAL, naming the machine and the entry, if the machine throws or
   * does not return bytes for every command.
   */
  apply(commands: readonly Command[], index: number): readonly Uint8Array[] {
    const began = this.#clock.now();
    let answers: unknown;
    try {
      answers = this.#machine.apply(commands);
    } catch (cause) {
      throw this.#broken(`threw while applying entry ${index}`, `must apply entry ${index} without throwing`, cause);
    }
    this.#noteSlow("apply", began);
    const wanted = `must return bytes for each command of entry ${index}`;
    if (!Array.isArray(answers))
      throw this.#broken(`did not return an array of results for entry ${index}: apply() must not be async`, wanted);
    if (answers.length !== commands.length)
      throw this.#broken(`returned ${answers.length} results for the ${commands.length} commands of entry ${index}`, wanted);
    for (const answer of answers as readonly unknown[]) {
      if (!(answer instanceof Uint8Array))
        throw this.#broken(`returned a result for entry ${index} that is not a Uint8Array`, wanted);
    }
    return answers as readonly Uint8Array[];
  }

  /**
   * Evaluates a query. Propagates the machine's exceptions, and throws a TypeError if the result is
   * not a Uint8Array.
   */
  read(query: Uint8Array): Uint8Array {
    const began = this.#clock.now();
    try {
      const answer: unknown = this.#machine.read(query);
      if (!(answer instanceof Uint8Array)) throw new TypeError("read() did not return a Uint8Array");
      return answer;
    } finally {
      this.#noteSlow("read", began);
    }
  }

  /** Starts a snapshot. Propagates the machine's exceptions. */
  snapshot(): UserSnapshotSource {
    const began = this.#clock.now();
    try {
      return new UserSnapshotSource(this.#machine.snapshot(), () => this.#clock.now());
    } finally {
      this.#noteSlow("snapshot", began);
    }
  }

  /**
   * Feeds a snapshot's chunks to the machine. Rejects with CORRUPT if the snapshot is damaged, or
   * with INTERNAL if the machine throws or does not read it to the end.
   */
  async restore(store: StateStore): Promise<void> {
    const place = `the snapshot at ${store.header!.meta.lastIncludedIndex}`;
    const stream = { fault: undefined as unknown, isWhole: false };
    try {
      await this.#machine.restore(this.#pieces(store, stream));
    } catch (cause) {
      if (stream.fault === undefined) throw this.#broken(`failed to restore ${place}`, `must restore ${place}`, cause);
    }
    if (stream.fault !== undefined) throw stream.fault as Error;
    if (!stream.isWhole) throw this.#broken(`did not read ${place} to the end`, `must read ${place} to the end`);
  }

  async *#pieces(store: StateStore, stream: { fault: unknown; isWhole: boolean }): AsyncGenerator<Uint8Array, void> {
    const reader = new UserSnapshotReader();
    const pages = readPages(store);
    const corrupt = (found: string): EngineError =>
      new EngineError("CORRUPT", `${store.file}: ${found}`, {
        path: store.file,
        offset: 0,
        expected: "a snapshot of a custom state machine",
        found,
      });
    for (;;) {
      let piece: Uint8Array;
      try {
        if (this.#closing) throw new EngineError("CLOSED", "the node is closed", {});
        // oxlint-disable-next-line no-await-in-loop -- a piece at a time
        const page = await pages.next();
        const told = page.done === true ? reader.finish() : reader.write(page.value);
        if (typeof told === "string") throw corrupt(told);
        if (told === undefined) break;
        piece = new Uint8Array(told);
      } catch (error) {
        stream.fault = error;
        throw error;
      }
      if (piece.byteLength > 0) yield piece;
    }
    stream.isWhole = true;
  }

  /** Makes a running restore fail at its next chunk. */
  endRestoring(): void {
    this.#closing = true;
  }

  async close(): Promise<void> {
    await this.#machine.close?.();
  }

  #noteSlow(call: string, began: number): void {
    const now = this.#clock.now();
    if (now - began < SLOW_MS || now - this.#slowToldAt < SLOW_TOLD_EVERY_MS) return;
    this.#slowToldAt = now;
    this.log("warn", "slow state machine call blocked the node", { machine: this.name, call, ms: Math.round(now - began) });
  }

  #broken(what: string, invariant: string, ...thrown: readonly unknown[]): EngineError {
    const [cause] = thrown;
    if (cause instanceof Error) this.log("error", "the state machine threw", { machine: this.name, stack: String(cause.stack) });
    const reason = thrown.length === 0 ? "" : `: ${describeThrown(cause)}`;
    return new EngineError(
      "INTERNAL",
      `the state machine ${this.name} ${what}${reason}`,
      { invariant: `the state machine ${this.name} ${invariant}` },
      thrown.length === 0 ? {} : { cause },
    );
  }
}

/** Converts any thrown value to a string, even if its own conversion throws. */
export function describeThrown(error: unknown): string {
  try {
    return String(error);
  } catch {
    return "(unprintable value)";
  }
}
