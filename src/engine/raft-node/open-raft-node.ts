/** Implements RaftNode.open, and the client for a node with a custom state machine. */
import { types } from "node:util";
import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";
import { invalidArgument } from "../../errors.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import type { StateMachineModule, NodeOptions } from "../../node/context/node-options.ts";
import type { OpenStateMachine } from "../../node/context/state-machine.ts";
import { checkOptions, describeValue, CALL_OPTIONS } from "../../client/validation.ts";
import { resolveOptions, type ResolvedOptions, type EngineSettings } from "../options/resolve-options.ts";
import { openNode } from "../open-engine.ts";
import type { RaftNode, RaftNodeOptions, ProposeResult, QueryOptions } from "./raft-node.ts";
import { Calls } from "../../client/calls/calls.ts";
import { ClientContext } from "../../client/calls/client-context.ts";
import { postOrFail } from "../../client/calls/post-messages.ts";
import type { Members } from "../../client/cluster.ts";
import { StatusTracker } from "../../client/cluster/status-tracker.ts";
import type { CallOptions, Bytes } from "../../client/common-types.ts";
import { ProcessRef } from "../../client/process-ref.ts";
import { Lifecycle } from "../../client/lifecycle.ts";
import { CertificateManager } from "../certificates/certificate-manager.ts";
import { openNodeClient, NodeClient } from "../node-client.ts";
import { OpaqueCalls } from "./opaque-calls.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { NodePort, Opened, ToNode, FromNode } from "../../protocol/messages.ts";
import { withGitignore } from "../gitignore.ts";

const KNOWN_MODULE: ReadonlySet<string> = new Set(["module", "options"]);
const KNOWN_READ: ReadonlySet<string> = new Set([...CALL_OPTIONS, "consistency", "maxStalenessMs"]);
const KNOWN_LIMITS: ReadonlySet<string> = new Set(["maxRequestBytes", "maxPendingCalls"]);

/**
 * Resolves once the data directory is locked and recovered, the state machine is restored, and the
 * node is participating in its cluster. It does not wait for a quorum. Rejects like Engine.open,
 * and also with INVALID_ARGUMENT if the state machine cannot be opened or INTERNAL if it fails to
 * restore its snapshot.
 */
export async function openRaftNode(options: RaftNodeOptions): Promise<RaftNode> {
  const resolved = resolveRaftOptions(options);
  const port = await withGitignore(resolved.node.directory, () => openNode(resolved, resolved.openMachine));
  return openEmbeddedRaftNode(port, createNodeClock(), resolved.settings);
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
  const unsupported = "is not supported with a custom state machine";
  if (resolved.settings.audit !== undefined) throw invalidArgument("audit", `${unsupported}, which has no users`);
  for (const name of ["backup", "discovery"] as const) if (resolved[name] !== undefined) throw invalidArgument(name, unsupported);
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

/** Waits for the node to open. Rejects like RaftNode.open. */
export function openEmbeddedRaftNode(port: NodePort, clock: Clock, settings: EngineSettings): Promise<EmbeddedRaftNode> {
  return openNodeClient(port, (opened) => new EmbeddedRaftNode(port, clock, settings, opened));
}

/** See the RaftNode interface for method documentation. */
export class EmbeddedRaftNode extends NodeClient implements RaftNode {
  readonly #context: ClientContext;
  readonly #status: StatusTracker;
  readonly #calls: OpaqueCalls;
  readonly #lifecycle: Lifecycle;

  constructor(port: NodePort, clock: Clock, settings: EngineSettings, opened: Opened) {
    const { maxPendingCalls, maxRequestBytes } = settings;
    const post = (messages: readonly ToNode[]): void => postOrFail(port, messages, (failure) => this.receive(failure));
    const calls = new Calls({ clock, maxPendingCalls, maxRequestBytes, post });
    const context = new ClientContext({ calls, clock, settings, processRef: new ProcessRef(port) });
    const status = new StatusTracker(context, opened.status);
    super(context, status);
    this.#context = context;
    this.#status = status;
    this.#calls = new OpaqueCalls(calls);
    const certificates = new CertificateManager(settings, context, status);
    const stopWatching = (): void => certificates.close();
    this.#lifecycle = new Lifecycle({ port, context, status, onClosing: stopWatching, closeStreams: stopWatching });
  }

  receive(message: FromNode): void {
    if (message.kind === "status") this.#status.onStatus(message.status, this.#lifecycle.isClosing);
    else if (message.kind === "log") this.#status.log(message.level, message.message, message.fields);
    else if (message.kind === "closed") this.#lifecycle.onClosed();
    else this.#context.calls.receive(message);
  }

  onExit(reason: string | undefined): void {
    this.#lifecycle.onExit(reason);
  }

  listMembers(options?: CallOptions): Promise<Members> {
    return this.#status.readMembers(options);
  }

  async propose(command: Uint8Array, options: CallOptions = {}): Promise<ProposeResult> {
    const bytes = this.#checkBytes(command, "command");
    const { signal, timeoutMs } = this.#context.checkCall(options);
    return this.#context.abortable<ProposeResult>(signal, true, (resolve, reject) => {
      this.#calls.propose(bytes, timeoutMs, { onResult: (result, index) => resolve({ index, result }), reject });
    });
  }

  async read(query: Uint8Array, options: QueryOptions = {}): Promise<Bytes> {
    const freshness = this.#context.checkRead(options, KNOWN_READ);
    const bytes = this.#checkBytes(query, "query");
    return this.#context.abortable<Bytes>(options.signal, false, (resolve, reject) => {
      this.#calls.read(bytes, freshness, { onResult: resolve, reject });
    });
  }

  #checkBytes(bytes: Uint8Array, argument: string): Uint8Array {
    if (!types.isUint8Array(bytes)) throw invalidArgument(argument, `must be a Uint8Array, got ${describeValue(bytes)}`);
    const max = this.#context.settings.maxRequestBytes;
    if (bytes.byteLength <= max) return bytes;
    throw invalidArgument(argument, `must be at most ${max} bytes (limits.maxRequestBytes), got ${bytes.byteLength}`);
  }

  close(): Promise<void> {
    return this.#lifecycle.close();
  }
}
