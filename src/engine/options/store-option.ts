/** The `store` option, which selects where key-value data is stored besides the WAL. */
import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";
import { invalidArgument } from "../../errors.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";
import type { ModuleRef } from "../../storage/records/record-store.ts";
import { checkOptions, describeValue } from "../../client/validation.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["module", "options"]);

/** Throws INVALID_ARGUMENT. A module is normalized to a specifier that import() accepts. */
export function resolveStore(store: "segments" | "memory" | ModuleRef = "segments"): NodeOptions["store"] {
  if (store === "segments" || store === "memory") return store;
  if (typeof store !== "object" || store === null) {
    throw invalidArgument("store", `must be "segments", "memory" or { module }, got ${describeValue(store)}`);
  }
  checkOptions(store, KNOWN_OPTIONS, "store");
  const { module, options } = store;
  if (module instanceof URL) return { module: module.href, options };
  if (typeof module !== "string" || module === "" || module.startsWith(".")) {
    throw invalidArgument("store.module", "must be a file: URL, an absolute path or a package name");
  }
  return { module: isAbsolute(module) ? pathToFileURL(module).href : module, options };
}
