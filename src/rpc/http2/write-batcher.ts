/**
 * Batches writes until the end of the event-loop iteration. Each connection with pending output
 * writes once, so everything that the iteration's calls produced costs one system call per
 * connection.
 */
import { ByteBudget } from "../../host/byte-budget.ts";
import { ChunkPool } from "./output-buffer.ts";

/** An object that is flushed at the end of an event-loop iteration. */
export interface Flushable {
  flush(): void;
}

/** Shared by the connections of one server or client. */
export class WriteBatcher {
  readonly pool: ChunkPool = new ChunkPool();
  /** Memory budget for data queued in the streams of all connections. */
  readonly sendMemory: ByteBudget;
  #pending: Flushable[] = [];
  #spare: Flushable[] = [];
  readonly #run: () => void = () => this.#flushAll();

  constructor(maxSendMemoryBytes: number) {
    this.sendMemory = new ByteBudget(maxSendMemoryBytes);
  }

  /** Schedules a flush. The caller must not add the connection again before it is flushed. */
  add(connection: Flushable): void {
    if (this.#pending.push(connection) === 1) setImmediate(this.#run);
  }

  #flushAll(): void {
    const pending = this.#pending;
    this.#pending = this.#spare;
    this.#spare = pending;
    for (let i = 0; i < pending.length; i++) pending[i]!.flush();
    pending.length = 0;
  }
}
