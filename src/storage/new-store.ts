/**
 * Fills a new store, while the disk writes the earlier records. Each part is a batch of its own, which is safe because a store
 * holds no state until it has a header.
 */
import { EngineError } from "../errors.ts";
import { PartWriter } from "./records/store-format.ts";
import type { StateStore, Storage } from "./storage.ts";

/** Parts that the disk may be behind. They keep the caller busy while the disk syncs. */
const NEW_STORE_PARTS_IN_FLIGHT_MAX = 8;

/** Calls must not overlap, except that abandon() may be called at any time. */
export class NewStore {
  /** Takes the records of the next part. flush() replaces it. */
  parts: PartWriter = new PartWriter();
  readonly #storage: Pick<Storage, "createStore">;
  /** Oldest first. Each resolves with its buffer, which is then free. */
  readonly #inFlight: Promise<PartWriter>[] = [];
  #store: Promise<StateStore> | undefined;
  #isAbandoned = false;

  constructor(storage: Pick<Storage, "createStore">) {
    this.#storage = storage;
  }

  /** Starts writing the current part, and waits if the disk is far behind. Rejects if an earlier part has failed. */
  async flush(): Promise<void> {
    const store = await this.#getStore();
    const { parts } = this;
    const written = store.write(parts.take(), { last: true, isInsertOnly: true }).then(() => parts);
    written.catch(() => {}); // Whoever waits for the buffer gets the error.
    this.#inFlight.push(written);
    this.parts = this.#inFlight.length < NEW_STORE_PARTS_IN_FLIGHT_MAX ? new PartWriter() : await this.#inFlight.shift()!;
  }

  /** Resolves with the store once it has all flushed parts. */
  async settle(): Promise<StateStore> {
    await Promise.all(this.#inFlight.splice(0));
    return await this.#getStore();
  }

  /** Removes the store, unless it has been activated. Never rejects. */
  async abandon(): Promise<void> {
    this.#isAbandoned = true;
    const store = await this.#store?.catch(() => undefined);
    await store?.abandon();
  }

  async #getStore(): Promise<StateStore> {
    if (!this.#isAbandoned) this.#store ??= this.#storage.createStore();
    const store = await this.#store;
    if (this.#isAbandoned || store === undefined) throw new EngineError("CLOSED", "the new store was abandoned", {});
    return store;
  }
}
