/**
 * Implements RaftNode.open: starts a node with a custom state machine, on its own thread or inline,
 * and returns a client for it.
 */
import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";
import { invalidArgument } from "../../errors.ts";
import { createNodeClock } from "../../host/node-clock.ts";
import type { StateMachineModule, NodeOptions } from "../../node/context/node-options.ts";
import type { OpenStateMachine } from "../../node/context/state-machine.ts";
import { checkOptions, describeValue } from "../../client/validation.ts";
import { resolveOptions, type ResolvedOptions } from "../options/resolve-options.ts";
import { openEmbeddedRaftNode } from "./embedded-raft-node.ts";
import { openNode } from "../open-engine.ts";
import type { RaftNode, RaftNodeOptions } from "./raft-node.ts";

const KNOWN_MODULE: ReadonlySet<string> = new Set(["module", "options"]);
const KNOWN_LIMITS: ReadonlySet<string> = new Set(["maxRequestBytes", "maxPendingCalls"]);

/**
 * Resolves once the data directory is locked and recovered, the state machine is restored, and the
 * node is participating in its cluster. It does not wait for a quorum. Rejects like Engine.open,
 * and also with INVALID_ARGUMENT if the state machine cannot be opened or INTERNAL if it fails to
 * restore its snapshot.
 */
export async function openRaftNode(options: RaftNodeOptions): Promise<RaftNode> {
  const resolved = resolveRaftOptions(options);
  return openEmbeddedRaftNode(await openNode(resolved, resolved.openMachine), createNodeClock(), resolved.settings);
}

/** Validates the options of RaftNode.open. Throws INVALID_ARGUMENT. */
export function resolveRaftOptions(
  input: RaftNodeOptions,
): ResolvedOptions & { readonly openMachine: OpenStateMachine<void> | undefined } {
  if (typeof input !== "object" || input === null)
    throw invalidArgument("options", "must be an object with dataDir and stateMachine");
  const { stateMachine, ...options } = input;
  checkOptions(options.limits, KNOWN_LIMITS, "limits");
  const resolved = resolveOptions(options);
  if (resolved.settings.audit !== undefined)
    throw invalidArgument("audit", "is not supported with a custom state machine, which has no users");
  if (resolved.backup !== undefined) throw invalidArgument("backup", "is not supported with a custom state machine");
  if (resolved.discovery !== undefined) throw invalidArgument("discovery", "is not supported with a custom state machine");
  const isFunction = typeof stateMachine === "function";
  if (isFunction && resolved.thread !== "inline")
    throw invalidArgument(
      "stateMachine",
      'a function cannot be passed to a worker thread; specify a module or use thread: "inline"',
    );
  const node: NodeOptions = {
    ...resolved.node,
    stateMachine: isFunction ? { module: "", options: undefined } : resolveModule(stateMachine),
    // The state machine enforces its own size limits.
    maxDataBytes: Number.MAX_SAFE_INTEGER,
    maxKeys: Number.MAX_SAFE_INTEGER,
  };
  return { ...resolved, node, openMachine: isFunction ? stateMachine : undefined };
}

function resolveModule(stateMachine: unknown): StateMachineModule {
  if (typeof stateMachine !== "object" || stateMachine === null)
    throw invalidArgument("stateMachine", `must be { module, options }, got ${describeValue(stateMachine)}`);
  checkOptions(stateMachine, KNOWN_MODULE, "stateMachine");
  const { module, options } = stateMachine as { readonly module?: unknown; readonly options?: unknown };
  try {
    return { module: resolveUrl(module), options: structuredClone(options) };
  } catch (cause) {
    if (!(cause instanceof DOMException)) throw cause;
    throw invalidArgument("stateMachine.options", `must be cloneable with structuredClone: ${cause.message}`);
  }
}

function resolveUrl(module: unknown): string {
  if (module instanceof URL) return module.href;
  if (typeof module === "string" && /^(?:file|data|node):/.test(module)) return module;
  if (typeof module === "string" && isAbsolute(module)) return pathToFileURL(module).href;
  throw invalidArgument(
    "stateMachine.module",
    `must be a file: URL or an absolute path, such as new URL("./machine.js", import.meta.url), got ${describeValue(module)}`,
  );
}
