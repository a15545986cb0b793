/** Loads backends on a real machine, in the thread that performs the file I/O. */
import { findOtherOwner } from "../../host/files/node-file-owner.ts";
import { BUILT_IN_BACKEND, loadBackendModule, type StorageBackend } from "./storage-backend.ts";
import type { BackendSetting } from "../storage.ts";
import type { BackendChoice } from "./open-data.ts";
import { loadSqlite, openSqliteStore } from "./node-sqlite-store.ts";

export interface BackendOptions {
  readonly directory: string;
  /** Skips all syncs, except those of a module. Acknowledged writes may then be lost if the machine goes down. */
  readonly unsafeNoFsync: boolean;
  /** The backend to use. Existing data is moved to it. Default: the directory's, or the built-in one for a new directory. */
  readonly store?: BackendSetting | undefined;
  /** Leaves existing data in its backend, so that `store` applies only to a directory without a log. */
  readonly keepsBackend?: boolean | undefined;
}

/** Rejects with INVALID_ARGUMENT if the configured backend cannot be loaded. */
export async function chooseBackends({ directory, unsafeNoFsync, store, keepsBackend }: BackendOptions): Promise<BackendChoice> {
  const load = async (setting: BackendSetting, isConfigured: boolean): Promise<StorageBackend> => {
    if (setting === "segments") return BUILT_IN_BACKEND;
    if (setting === "sqlite") {
      loadSqlite();
      return { name: setting, setting, open: (path) => openSqliteStore(path, { sync: !unsafeNoFsync }) };
    }
    // Whoever can write the backend file chooses the module, and would get root's privileges.
    if (!isConfigured && findOtherOwner(directory) !== undefined)
      throw new Error(`root does not load ${setting.module} for another user's directory; run this as the directory's owner`);
    return await loadBackendModule(setting);
  };
  return { configured: store === undefined ? undefined : await load(store, true), keepsBackend, load };
}
