/**
 * Wraps every call to a custom state machine, validating its results and translating its exceptions
 * into engine errors. user-state.ts decides how the node reacts to them.
 */
import { readPages } from "../../storage/snapshot-stream.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { StateStore } from "../../storage/storage.ts";
import type { StateHost } from "../context/replicated-state.ts";
import type { Command, StateMachine } from "../context/state-machine.ts";
import { UserSnapshotReader, UserSnapshotSource } from "./user-snapshot.ts";
import { corruptDataError } from "../../storage/storage-errors.ts";
import { STATE_MACHINE_SLOW_LOG_INTERVAL_MS } from "../limits.ts";

/** Calls to a custom state machine that take longer than this are logged, because they block the node. */
const STATE_MACHINE_SLOW_MS = 100;

export class UserMachine {
  /** The machine's name in messages. */
  readonly name: string;
  /** Logs faults and slow calls. Set to the node's logger once it has one. */
  log: StateHost["log"] = () => {};
  readonly #machine: StateMachine;
  readonly #clock: Clock;
  #slowLoggedAt = Number.NEGATIVE_INFINITY;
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
    const startedAt = this.#clock.now();
    let results: unknown;
    try {
      results = this.#machine.apply(commands);
    } catch (cause) {
      throw this.#machineError(`threw while applying entry ${index}`, `must apply entry ${index} without throwing`, cause);
    }
    this.#logIfSlow("apply", startedAt);
    const invariant = `must return bytes for each command of entry ${index}`;
    if (!Array.isArray(results))
      throw this.#machineError(`did not return an array of results for entry ${index}: apply() must not be async`, invariant);
    if (results.length !== commands.length)
      throw this.#machineError(
        `returned ${results.length} results for the ${commands.length} commands of entry ${index}`,
        invariant,
      );
    for (const result of results as readonly unknown[]) {
      if (!(result instanceof Uint8Array))
        throw this.#machineError(`returned a result for entry ${index} that is not a Uint8Array`, invariant);
    }
    return results as readonly Uint8Array[];
  }

  /**
   * Evaluates a query. Propagates the machine's exceptions, and throws a TypeError if the result is
   * not a Uint8Array.
   */
  read(query: Uint8Array): Uint8Array {
    const startedAt = this.#clock.now();
    try {
      const result: unknown = this.#machine.read(query);
      if (!(result instanceof Uint8Array)) throw new TypeError("read() did not return a Uint8Array");
      return result;
    } finally {
      this.#logIfSlow("read", startedAt);
    }
  }

  /** Starts a snapshot. Propagates the machine's exceptions. */
  snapshot(): UserSnapshotSource {
    const startedAt = this.#clock.now();
    try {
      return new UserSnapshotSource(this.#machine.snapshot(), () => this.#clock.now());
    } finally {
      this.#logIfSlow("snapshot", startedAt);
    }
  }

  /**
   * Feeds a snapshot's chunks to the machine. Rejects with CORRUPT if the snapshot is damaged, or
   * with INTERNAL if the machine throws or does not read it to the end.
   */
  async restore(store: StateStore): Promise<void> {
    const snapshotName = `the snapshot at ${store.header!.meta.lastIncludedIndex}`;
    const stream = { fault: undefined as unknown, isComplete: false };
    try {
      await this.#machine.restore(this.#readChunks(store, stream));
    } catch (cause) {
      if (stream.fault === undefined)
        throw this.#machineError(`failed to restore ${snapshotName}`, `must restore ${snapshotName}`, cause);
    }
    if (stream.fault !== undefined) throw stream.fault as Error;
    if (!stream.isComplete)
      throw this.#machineError(`did not read ${snapshotName} to the end`, `must read ${snapshotName} to the end`);
  }

  async *#readChunks(store: StateStore, stream: { fault: unknown; isComplete: boolean }): AsyncGenerator<Uint8Array, void> {
    const reader = new UserSnapshotReader();
    const pages = readPages(store);
    const corrupt = (found: string): EngineError =>
      corruptDataError(`${store.file}: ${found}`, store.file, "a snapshot of a custom state machine", found);
    for (;;) {
      let chunk: Uint8Array;
      try {
        if (this.#closing) throw new EngineError("CLOSED", "the node is closed", {});
        const page = await pages.next();
        const result = page.done === true ? reader.finish() : reader.write(page.value);
        if (typeof result === "string") throw corrupt(result);
        if (result === undefined) break;
        chunk = new Uint8Array(result);
      } catch (error) {
        stream.fault = error;
        throw error;
      }
      if (chunk.byteLength > 0) yield chunk;
    }
    stream.isComplete = true;
  }

  /** Makes a running restore fail at its next chunk. */
  cancelRestore(): void {
    this.#closing = true;
  }

  async close(): Promise<void> {
    await this.#machine.close?.();
  }

  #logIfSlow(call: string, startedAt: number): void {
    const now = this.#clock.now();
    if (now - startedAt < STATE_MACHINE_SLOW_MS || now - this.#slowLoggedAt < STATE_MACHINE_SLOW_LOG_INTERVAL_MS) return;
    this.#slowLoggedAt = now;
    this.log("warn", "slow state machine call blocked the node", { machine: this.name, call, ms: Math.round(now - startedAt) });
  }

  #machineError(problem: string, invariant: string, ...thrown: readonly unknown[]): EngineError {
    const [cause] = thrown;
    if (cause instanceof Error) this.log("error", "the state machine threw", { machine: this.name, stack: String(cause.stack) });
    const reason = thrown.length === 0 ? "" : `: ${describeThrown(cause)}`;
    return new EngineError(
      "INTERNAL",
      `the state machine ${this.name} ${problem}${reason}`,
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
