/** Attaches a tool to a running application. It needs none of the application's options, and never runs the node. */
import { join } from "node:path";
import type { Engine } from "../engine/engine.ts";
import { resolveOptions } from "../engine/options/engine-options.ts";
import { PROCESSES_DIRECTORY } from "../protocol/processes/process-messages.ts";
import { attachToOwner } from "./attach.ts";

/** Resolves with undefined if no node responds in time. Rejects like attachToOwner(). */
export async function openGuestEngine(dataDir: string, timeoutMs: number): Promise<Engine | undefined> {
  const { node, settings } = resolveOptions({ dataDir });
  if (node.directory === undefined) return undefined;
  return await attachToOwner({ directory: join(node.directory, PROCESSES_DIRECTORY), settings, timeoutMs });
}
