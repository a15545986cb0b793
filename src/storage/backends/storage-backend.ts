/**
 * A storage backend holds a member's log and its state. The built-in one has a format for each. Any other provides record stores:
 * one for the log, and one for each state.
 */
import { incompatibleError, invalidArgument, messageOf } from "../../errors.ts";
import type { OpenRecordStore, StoreOpener } from "../records/record-store.ts";
import type { BackendSetting } from "../storage.ts";

export interface StorageBackend {
  /** Identifies the format of the data. For a module, it is the export `name`, or else the specifier. */
  readonly name: string;
  readonly setting: BackendSetting;
  /** Undefined for the built-in backend. */
  readonly open: StoreOpener | undefined;
}

export const BUILT_IN_BACKEND: StorageBackend = { name: "segments", setting: "segments", open: undefined };

/** A name is printed, and is a metric's label. Any file: URL can stand in for it. */
const BACKEND_NAME = /^[^\p{Cc}"\\]{1,4096}$/u;

/** Returns whether one backend can open the other's stores as they are. */
export function isSameBackend(a: StorageBackend, b: StorageBackend): boolean {
  return a.name === b.name && JSON.stringify(optionsOf(a.setting)) === JSON.stringify(optionsOf(b.setting));
}

export function optionsOf(setting: BackendSetting): unknown {
  return typeof setting === "object" ? setting.options : undefined;
}

/** Rejects with INVALID_ARGUMENT. */
export async function loadBackendModule(setting: Exclude<BackendSetting, string>): Promise<StorageBackend> {
  const { module, options } = setting;
  let loaded: { readonly default?: unknown; readonly name?: unknown };
  try {
    // The comments keep bundlers from trying to resolve the module.
    loaded = (await import(/* webpackIgnore: true */ /* @vite-ignore */ module)) as typeof loaded;
  } catch (error) {
    throw invalidArgument("recordStore", `failed to load ${module}: ${messageOf(error)}`, { cause: error });
  }
  const { default: open, name = module } = loaded;
  if (typeof open !== "function") throw invalidArgument("recordStore", `default export of ${module} is not a function`);
  if (typeof name !== "string" || !BACKEND_NAME.test(name)) {
    const rule = "must be 1 to 4,096 characters, without control characters, double quotes or backslashes";
    throw invalidArgument("recordStore", `${module} needs an export \`name\`, which ${rule}`);
  }
  if (name === "segments" || name === "sqlite")
    throw invalidArgument("recordStore", `export \`name\` of ${module} is "${name}", which is reserved; choose another`);
  return { name, setting, open: (path) => (open as OpenRecordStore)(path, options) };
}

/** Returns the error for a directory whose data is intact as far as anyone knows, but needs a backend that is not available. */
export function unavailableBackendError(directory: string, name: string, problem: string): Error {
  const message = `the data in ${directory} needs the record store ${name}, and is unchanged: ${problem}`;
  return incompatibleError(message, "record store", name, "the record stores that can be loaded");
}
