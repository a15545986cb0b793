/** Validates a reference to a backend's module, in the caller's thread. */
import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";
import { invalidArgument } from "../../errors.ts";
import type { ModuleRef } from "../records/record-store.ts";
import type { BackendSetting } from "../storage.ts";

/** Maximum length of a module's options as JSON. They are stored in the backend file. */
const RECORD_STORE_OPTIONS_LENGTH_MAX = 64 * 1024;

/** Normalizes the module to a specifier that import() accepts. Throws INVALID_ARGUMENT. */
export function toModuleSetting({ module, options }: ModuleRef): Exclude<BackendSetting, string> {
  const specifier = module instanceof URL ? module.href : module;
  if (typeof specifier !== "string" || specifier === "" || specifier.startsWith("."))
    throw invalidArgument("recordStore.module", "must be a file: URL, an absolute path or a package name");
  const resolved = isAbsolute(specifier) ? pathToFileURL(specifier).href : specifier;
  return options === undefined ? { module: resolved } : { module: resolved, options: toJson(options) };
}

/** Sorts the fields, so that their order does not count as a change of backend. */
function toJson(options: unknown): unknown {
  let json: string;
  try {
    json = JSON.stringify(options, function (this: Record<string, unknown>, field: string) {
      const value = this[field];
      if (Object.prototype.toString.call(value) === "[object Object]")
        return Object.fromEntries(Object.entries(value as object).sort(([a], [b]) => (a < b ? -1 : 1)));
      const isScalar =
        value === undefined || value === null || Number.isFinite(value) || /^(?:string|boolean)$/.test(typeof value);
      if (isScalar || Array.isArray(value)) return value;
      throw new TypeError();
    });
  } catch {
    throw invalidArgument("recordStore.options", "must be plain JSON, because it is stored in the data directory");
  }
  if (json.length > RECORD_STORE_OPTIONS_LENGTH_MAX)
    throw invalidArgument("recordStore.options", `must be at most ${RECORD_STORE_OPTIONS_LENGTH_MAX} characters as JSON`);
  return JSON.parse(json);
}
