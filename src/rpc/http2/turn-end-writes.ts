/**
 * Batches writes until the end of the event-loop iteration. Each connection with pending output
 * writes once, so everything that the iteration's calls produced costs one system call per
 * connection.
 */
import { ByteBudget } from "../../host/byte-budget.ts";
import { ChunkPool } from "./output.ts";

/** An object that is flushed at the end of an event-loop iteration. */
export interface Flushable {
  flush(): void;
}

/** Shared by the connections of one server or client. */
export class Turn {
  readonly pool: ChunkPool = new ChunkPool();
  /** Memory budget for data queued in the streams of all connections. */
  readonly sendMemory: ByteBudget;
  #waiting: Flushable[] = [];
  #spare: Flushable[] = [];
  readonly #run: () => void = () => this.#flushAll();

  constructor(sendMemoryBytesMax: number) {
    this.sendMemory = new ByteBudget(sendMemoryBytesMax);
  }

  /** Schedules a flush. The caller must not add the connection again before it is flushed. */
  add(connection: Flushable): void {
    if (this.#waiting.push(connection) === 1) setImmediate(this.#run);
  }

  #flushAll(): void {
    const waiting = this.#waiting;
    this.#waiting = this.#spare;
    this.#spare = waiting;
    for (let i = 0; i < waiting.length; i++) waiting[i]!.flush();
    waiting.length = 0;
  }
}
