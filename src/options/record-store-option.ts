/** Checks, reads and resolves the `recordStore` option. */
import { resolve } from "node:path";
import { checkOptions, describeValue } from "../client/validation.ts";
import { invalidArgument } from "../errors.ts";
import type { NodeOptions } from "../node/context/node-options.ts";
import { toModuleSetting } from "../storage/backends/module-setting.ts";
import type { EngineOptions } from "./engine-options.ts";
import { SettingError } from "./setting.ts";
import { quoteValue } from "./setting-values.ts";
import type { SettingsReader } from "./settings-reader.ts";

type RecordStoreOption = EngineOptions["recordStore"];

/** Throws INVALID_ARGUMENT. */
export function checkRecordStore(store: RecordStoreOption, option: string): void {
  if (store === "segments" || store === "sqlite" || store === "memory") return;
  if (typeof store !== "object" || store === null)
    throw invalidArgument(option, `must be "segments", "sqlite" or { module }, got ${describeValue(store)}`);
  checkOptions(store, new Set(["module", "options"]), option);
}

/** A module must look like a file, so that a mistyped name is not imported as a package. Throws SettingError. */
export function readRecordStore(settings: SettingsReader, name: string): RecordStoreOption {
  const text = settings.text(name);
  const builtIn = text?.toLowerCase();
  if (text === undefined || builtIn === "segments" || builtIn === "sqlite") return builtIn as RecordStoreOption;
  if (text.startsWith("file:")) return { module: text };
  if (/\.[cm]?[jt]s$/.test(text)) return { module: resolve(text) };
  throw new SettingError(
    `${settings.nameOf(name)} must be segments, sqlite or the path of a JavaScript file, not ${quoteValue(text)}`,
  );
}

/** Throws INVALID_ARGUMENT. */
export function resolveRecordStore(store: RecordStoreOption, directory: string | undefined): NodeOptions["store"] {
  if (store === undefined || store === "segments" || store === "memory") return store;
  if (directory === undefined)
    throw invalidArgument("recordStore", (spell) => `needs a data directory, but ${spell("dataDir")} is "memory:"`);
  return store === "sqlite" ? store : toModuleSetting(store);
}
