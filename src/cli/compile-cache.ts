/** Node's compile cache, which the CLI enables. An embedded engine leaves that to the application. */
import module from "node:module";
import path from "node:path";

/**
 * Enables the cache in the user's cache directory. Node's default is under the shared temporary
 * directory, where another user could plant code for a server to run. Never throws.
 */
export function enableCompileCache(): void {
  // oxlint-disable-next-line node/no-process-env -- runs before the CLI has read its settings
  const { HOME = "", LOCALAPPDATA, XDG_CACHE_HOME } = process.env;
  const directory = XDG_CACHE_HOME ?? LOCALAPPDATA ?? path.join(HOME, ".cache");
  // Deno has no compile cache.
  if (path.isAbsolute(directory)) module.enableCompileCache?.(path.join(directory, "d-engine"));
}
