/**
 * Batches writes until the end of the event-loop iteration. Each connection with pending output
 * writes once, so everything that the iteration's calls produced costs one system call per
 * connection.
 */
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { ChunkPool } from "./output-buffer.ts";

/** Shared by the connections of one server or client. */
export class WriteBatcher {
  readonly pool: ChunkPool = new ChunkPool();
  /** Memory budget for data queued in the streams of all connections. */
  readonly sendMemory: ByteBudget;
  readonly #pending: { flush(): void }[] = [];
  readonly #run: () => void = () => {
    for (const connection of this.#pending.splice(0)) connection.flush();
  };

  constructor(maxSendMemoryBytes: number) {
    this.sendMemory = new ByteBudget(maxSendMemoryBytes);
  }

  /** Schedules a flush. The caller must not add the connection again before it is flushed. */
  add(connection: { flush(): void }): void {
    if (this.#pending.push(connection) === 1) setImmediate(this.#run);
  }
}
