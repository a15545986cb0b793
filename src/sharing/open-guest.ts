/** Attaches a tool to a running application. It needs none of the application's options, and never runs the node. */
import { join } from "node:path";
import type { Engine } from "../engine/engine.ts";
import { resolveOptions } from "../options/resolve-options.ts";
import { EngineError } from "../errors.ts";
import { PROCESSES_DIRECTORY } from "../protocol/processes/process-messages.ts";
import { attachToHost } from "./attach.ts";
import { isOwnDirectory, tryBecomeHost } from "./hosting.ts";

/**
 * Resolves with undefined if no application has the directory open. Rejects with UNAVAILABLE if one does
 * but its node does not respond in time, and like attachToHost().
 */
export async function openGuestEngine(dataDir: string, timeoutMs: number): Promise<Engine | undefined> {
  // Locks must not be released on exit, because a command that the CLI runs under a lock can outlive the CLI.
  const { node, settings } = resolveOptions({ dataDir, releaseOnExit: false });
  if (node.directory === undefined) return undefined;
  const directory = join(node.directory, PROCESSES_DIRECTORY);
  let isDenied = false;
  const engine = await attachToHost({ directory, settings, timeoutMs, onDenied: () => (isDenied = true) });
  if (engine !== undefined || isDenied || !isOwnDirectory(directory)) return engine;
  const election = await tryBecomeHost(directory);
  election?.release();
  if (election !== undefined) return undefined;
  const message =
    `an application has opened ${node.directory}, but is not ready. ` +
    "It may be recovering its data, waiting for a cluster (discovery) or paused: check its log";
  throw new EngineError("UNAVAILABLE", message, { reason: "noEndpoint" });
}
