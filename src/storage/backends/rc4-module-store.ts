/**
 * With a module, 1.0.0-rc.4 kept only the state in that module's store, without checksums, and the log in segments. It wrote no
 * backend file. Such a directory is migrated by an ordinary move (backend-move.ts) from this backend to the module itself.
 */
import { incompatibleError } from "../../errors.ts";
import { withChecksums } from "../records/checked-store.ts";
import type { RecordStore } from "../records/record-store.ts";
import { StoreManager } from "../records/store-manager.ts";
import type { MemberData } from "./member-data.ts";
import type { RecordLogOptions } from "./record-log.ts";
import type { StorageBackend } from "./storage-backend.ts";

export function hasRc4ModuleStore({ backend, log }: MemberData): boolean {
  return backend.open === undefined && log?.state.base.store?.startsWith("module-") === true;
}

/** Returns the data with stores that read it through `module`. Throws INCOMPATIBLE unless that is a module. */
export function withRc4ModuleStore<Data extends MemberData>(
  options: RecordLogOptions,
  data: Data,
  module: StorageBackend | undefined,
): Data {
  if (typeof module?.setting !== "object") {
    const message =
      `d-engine 1.0.0-rc.4 wrote the data in ${options.directory} with a record store module, and it is intact. ` +
      "Open the member once with that module as its record store, which migrates it";
    throw incompatibleError(message, "record store", "a module", module?.name ?? "none");
  }
  const openStore = async (path: string): Promise<RecordStore> => addChecksums(await module.open!(path));
  return { ...data, stores: new StoreManager({ ...options, openStore }) };
}

function addChecksums(store: RecordStore): RecordStore {
  return {
    async get(key) {
      const value = await store.get(key);
      return value && withChecksums([[key, value]])[0]![1];
    },
    async *entries(range) {
      for await (const page of store.entries(range)) yield withChecksums(page);
    },
    write: () => Promise.reject(new Error("a store that is being migrated is only read")),
    sync: () => store.sync(),
    bytes: () => store.bytes(),
    close: () => store.close(),
  };
}
