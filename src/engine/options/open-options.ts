/** The public type of the options of Engine.open. settings/with-environment.ts turns them into EngineOptions. */
import type { EngineOptions, PeerOptions } from "./engine-options.ts";

/**
 * The options that an application passes to Engine.open. `D_ENGINE_*` variables supply those that it omits. See
 * docs/configuration.md.
 */
export interface OpenOptions extends Omit<EngineOptions, "dataDir" | "peer"> {
  /**
   * The data directory, created if missing: a path, a file: URL, or "memory:", which persists nothing. Defaults to
   * D_ENGINE_DATA_DIR, or else to "d-engine-data" in the working directory. Do not store other files in it.
   */
  readonly dataDir?: string | URL | undefined;
  /** If neither this nor a variable sets a peer option, the node forms a single-member cluster. */
  readonly peer?: PeerOptions | undefined;
  /**
   * On SIGINT or SIGTERM, runs the functions of `Engine.onShutdown`, closes the engine within `closeTimeoutMs`, and exits the
   * process, with status 1 if closing failed. If Engine.open is still pending, it never settles. Further signals are ignored,
   * except that a second Ctrl+C aborts running functions. With a discovery bucket, the process also stops in this way if the engine
   * fails, and hands over its vote or seals before an uncaught exception ends it. Set it for every data directory and client of the process. Defaults to false.
   */
  readonly handleSignals?: boolean | undefined;
  /**
   * The variables to read, or false for none. Defaults to `process.env`, or to false if `dataDir` is
   * "memory:". The variables describe one member, so pass false for any other engine in the process.
   *
   * @example
   * const shared = await Engine.open(); // D_ENGINE_DATA_DIR, D_ENGINE_JOIN, ...
   * const local = await Engine.open({ dataDir: "./cache", env: false });
   */
  readonly env?: Readonly<Record<string, string | undefined>> | false | undefined;
}
