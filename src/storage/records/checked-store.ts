/**
 * A backend's record store as the engine uses it. Whatever the store throws becomes a FileError, and each value ends with a
 * CRC-32 of its key and itself, because databases such as SQLite do not notice a changed value.
 */
import { EngineError, messageOf } from "../../errors.ts";
import { systemErrorCode } from "../../host/best-effort.ts";
import { FileError, type FileSystem } from "../../host/files/file-system.ts";
import { zlibCrc32 } from "../../host/node-builtins.ts";
import { rangeChecksum } from "./store-format.ts";
import { corruptDataError } from "../storage-errors.ts";
import type { RecordBatch, RecordRange, RecordStore, StoreOpener } from "./record-store.ts";

const CHECKSUM_BYTES = 4;
const CHECKSUM_MISMATCH = "a checksum mismatch";
const METHODS = ["get", "entries", "write", "sync", "bytes", "close"] as const;

/** The `operation` of a failed write. With ENOSPC, such a write has changed nothing, and may be repeated. */
export const STORE_WRITE_OPERATION = "store write";

export class CheckedStore {
  readonly path: string;
  readonly #store: RecordStore;

  private constructor(path: string, store: RecordStore) {
    this.path = path;
    this.#store = store;
  }

  /** Creates the store's directory, which is durable when this resolves. */
  static async create(fileSystem: FileSystem, path: string, open: StoreOpener): Promise<CheckedStore> {
    fileSystem.makeDirectory(path);
    return await CheckedStore.open(fileSystem, path, open);
  }

  /** Rejects with CORRUPT if the directory is missing, because the backend would put an empty store in its place. */
  static async open(fileSystem: FileSystem, path: string, open: StoreOpener): Promise<CheckedStore> {
    if (!fileSystem.exists(path)) throw corruptDataError(`${path} is missing`, path, "a record store", "no directory");
    const store = await translateErrors(path, "store open", async () => {
      const opened = (await open(path)) as Partial<RecordStore> | undefined;
      const missing = METHODS.find((method) => typeof opened?.[method] !== "function");
      if (missing !== undefined) throw new TypeError(`the module returned a store without the method ${missing}()`);
      return opened as RecordStore;
    });
    const checked = new CheckedStore(path, store);
    return await closeOnError(checked, async () => {
      fileSystem.syncDirectory(path);
      return checked;
    });
  }

  /** The sizes only inform, so nonsense counts as 0. */
  get bytes(): { readonly used: number; readonly free: number } {
    try {
      const { used, free } = this.#store.bytes();
      return { used: toSize(used), free: Math.min(toSize(used), toSize(free)) };
    } catch {
      return { used: 0, free: 0 };
    }
  }

  /** Returns a value that owns its buffer. */
  get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return translateErrors(this.path, "store get", async () => {
      const stored = await this.#store.get(key);
      return stored === undefined ? undefined : new Uint8Array(this.#verify(key, stored));
    });
  }

  async *entries(range: RecordRange): AsyncGenerator<(readonly [key: Uint8Array, value: Uint8Array])[], void> {
    try {
      for await (const page of this.#store.entries(range)) yield page.map(([key, stored]) => [key, this.#verify(key, stored)]);
    } catch (error) {
      throw translateError(this.path, "store entries", error);
    }
  }

  /** Copies the puts before it returns. */
  write({ puts, deletes }: RecordBatch): Promise<void> {
    const sealed = withChecksums(puts);
    return translateErrors(this.path, STORE_WRITE_OPERATION, () => this.#store.write({ puts: sealed, deletes }));
  }

  sync(): Promise<void> {
    return translateErrors(this.path, "store sync", () => this.#store.sync());
  }

  close(): Promise<void> {
    return translateErrors(this.path, "store close", () => this.#store.close());
  }

  #verify(key: Uint8Array, stored: Uint8Array): Uint8Array {
    const end = stored.length - CHECKSUM_BYTES;
    const value = new Uint8Array(stored.buffer, stored.byteOffset, Math.max(0, end));
    const expected = stored[end]! | (stored[end + 1]! << 8) | (stored[end + 2]! << 16) | (stored[end + 3]! << 24);
    if (end >= 0 && expected >>> 0 === zlibCrc32(value, zlibCrc32(key))) return value;
    const found = `${CHECKSUM_MISMATCH} in record ${key.toHex()}`;
    throw corruptDataError(`${this.path} is corrupt: found ${found}`, this.path, "valid records", found);
  }
}

/** Returns whether a store has returned another value than it was given, without noticing any damage itself. */
export function isChecksumMismatch(error: unknown): boolean {
  return EngineError.is(error, "CORRUPT") && error.details.found.startsWith(CHECKSUM_MISMATCH);
}

/** Closes something if `use` rejects, and reports the original error. */
export async function closeOnError<T>(opened: { close(): unknown }, use: () => Promise<T>): Promise<T> {
  try {
    return await use();
  } catch (error) {
    await Promise.allSettled([(async () => await opened.close())()]);
    throw error;
  }
}

function toSize(value: number): number {
  return Number.isFinite(value) && value > 0 ? Math.round(value) : 0;
}

/** Copies the records into one buffer, because allocating one for each would cost more than the backend's work. */
export function withChecksums(puts: RecordBatch["puts"]): RecordBatch["puts"] {
  const bytes = new Uint8Array(puts.reduce((sum, [key, value]) => sum + key.length + value.length + CHECKSUM_BYTES, 0));
  const view = new DataView(bytes.buffer);
  let offset = 0;
  return puts.map(([key, value]) => {
    const [keyOffset, valueOffset, end] = [offset, offset + key.length, offset + key.length + value.length];
    bytes.set(key, keyOffset);
    bytes.set(value, valueOffset);
    view.setUint32(end, rangeChecksum(view, keyOffset, end), true);
    offset = end + CHECKSUM_BYTES;
    return [bytes.subarray(keyOffset, valueOffset), bytes.subarray(valueOffset, offset)];
  });
}

async function translateErrors<T>(path: string, operation: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run();
  } catch (error) {
    throw translateError(path, operation, error);
  }
}

function translateError(path: string, operation: string, error: unknown): Error {
  if (EngineError.is(error, "CORRUPT") || FileError.is(error)) return error;
  const errno = systemErrorCode(error);
  const reason = messageOf(error);
  if (errno === "CORRUPT") return corruptDataError(`${path} is corrupt: ${reason}`, path, "a valid store", reason);
  return new FileError({ operation, path, errno: errno ?? "UNKNOWN", reason, cause: error });
}
