/** Node's compile cache, which the CLI enables on Node.js 22.8 and later. An embedded engine leaves that to the application. */
import module from "node:module";
import path from "node:path";

/** Missing from Node.js 20 and its type declarations. */
const runtime = module as { enableCompileCache?(directory: string): unknown };

/**
 * Enables the cache in the user's cache directory. Node's default is under the shared temporary
 * directory, where another user could plant code for a server to run. Never throws.
 */
export function enableCompileCache(): void {
  // oxlint-disable-next-line node/no-process-env -- runs before the CLI has read its settings
  const { HOME = "", LOCALAPPDATA, XDG_CACHE_HOME } = process.env;
  const directory = XDG_CACHE_HOME ?? LOCALAPPDATA ?? path.join(HOME, ".cache");
  if (path.isAbsolute(directory)) runtime.enableCompileCache?.(path.join(directory, "d-engine"));
}
