/** Assembles the client for a node that runs a custom state machine. */
import { types } from "node:util";
import { invalidArgument } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { FromNode, NodePort, ToNode, Opened } from "../../protocol/messages.ts";
import { CALL_OPTIONS, describeValue } from "../../client/validation.ts";
import { ClientContext } from "../../client/calls/client-context.ts";
import { Calls } from "../../client/calls/calls.ts";
import { postOrFail } from "../../client/calls/post-messages.ts";
import type { Bytes, CallOptions } from "../../client/kv.ts";
import type { EngineSettings } from "../options/resolve-options.ts";
import { StatusTracker } from "../../client/cluster/status-tracker.ts";
import { openNodeClient, type NodeListener } from "../node-opening.ts";
import { NodeClient } from "../node-client.ts";
import { OpaqueCalls } from "./opaque-calls.ts";
import type { ProposeResult, QueryOptions, RaftNode } from "./raft-node.ts";
import { Lifecycle } from "../../client/lifecycle.ts";
import { watchCertificates } from "../certificates/certificate-watcher.ts";
import type { Members } from "../../client/cluster.ts";

const KNOWN_READ: ReadonlySet<string> = new Set([...CALL_OPTIONS, "consistency", "maxStalenessMs"]);

/** Waits for the node to open. Rejects like RaftNode.open. */
export function openEmbeddedRaftNode(port: NodePort, clock: Clock, settings: EngineSettings): Promise<EmbeddedRaftNode> {
  return openNodeClient(port, (opened) => new EmbeddedRaftNode(port, clock, settings, opened));
}

/** See the RaftNode interface for method documentation. */
export class EmbeddedRaftNode extends NodeClient implements RaftNode, NodeListener {
  readonly #context: ClientContext;
  readonly #status: StatusTracker;
  readonly #calls: OpaqueCalls;
  readonly #lifecycle: Lifecycle;

  constructor(port: NodePort, clock: Clock, settings: EngineSettings, opened: Opened) {
    const { maxPendingCalls, maxRequestBytes } = settings;
    const post = (messages: readonly ToNode[]): void => postOrFail(port, messages, (failure) => this.receive(failure));
    const calls = new Calls({ clock, maxPendingCalls, maxRequestBytes, post });
    const context = new ClientContext({ calls, clock, settings });
    const status = new StatusTracker(context, opened.status);
    super(port, context, status);
    this.#context = context;
    this.#status = status;
    this.#calls = new OpaqueCalls(calls);
    const certificates = watchCertificates(settings, context, status);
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

  members(options?: CallOptions): Promise<Members> {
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
    const { maxRequestBytes } = this.#context.settings;
    if (bytes.byteLength > maxRequestBytes)
      throw invalidArgument(
        argument,
        `must be at most ${maxRequestBytes} bytes (limits.maxRequestBytes), got ${bytes.byteLength}`,
      );
    return bytes;
  }

  close(): Promise<void> {
    return this.#lifecycle.close();
  }
}
