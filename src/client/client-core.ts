/**
 * The stateful part of a client: it sends calls through one port, routes the responses and watch
 * events that come back, and closes them on shutdown. The port leads to an in-process node (the
 * embedded engine) or to a router (connect()), so both validate, batch and decode calls alike.
 */
import { EngineError, fromWire } from "../errors.ts";
import type { Clock } from "../host/time/clock.ts";
import type { FromNode, NodePort, Opened } from "../protocol/messages.ts";
import { ClientContext } from "./calls/client-context.ts";
import { Calls } from "./calls/calls.ts";
import { postOrFail } from "./calls/post-messages.ts";
import { StatusTracker } from "./cluster/status-tracker.ts";
import { LocalReads } from "./data/reads.ts";
import { HeldLeases } from "./leases/held-leases.ts";
import { FeatureLeases } from "./leases/feature-leases.ts";
import { ProcessRef } from "./process-ref.ts";
import { Lifecycle, type LifecycleOptions } from "./lifecycle.ts";
import type { ClientSettings } from "./settings.ts";
import { LocalWatches } from "./watches/watches.ts";

export interface ClientCoreOptions extends Pick<LifecycleOptions, "finishClosing">, Partial<Pick<LifecycleOptions, "onClosing">> {
  readonly port: Omit<NodePort, "onMessages" | "onExit">;
  readonly clock: Clock;
  readonly settings: ClientSettings;
  readonly opened: Pick<Opened, "status" | "firstCall">;
  /** Called once no more responses will arrive: the client has closed, or its node is gone. */
  onEnd?(): void;
}

export class ClientCore {
  readonly context: ClientContext;
  readonly status: StatusTracker;
  readonly reads: LocalReads;
  readonly watches: LocalWatches;
  readonly heldLeases: HeldLeases;
  readonly lifecycle: Lifecycle;

  constructor(options: ClientCoreOptions) {
    const { port, clock, settings, opened } = options;
    const calls = new Calls({
      clock,
      timeoutMs: settings.timeoutMs,
      maxPendingCalls: settings.maxPendingCalls,
      maxRequestBytes: settings.maxRequestBytes,
      maxUserResultBytes: settings.maxResponseBytes,
      firstCall: opened.firstCall === undefined ? undefined : opened.firstCall + 1,
      isAwaitingNode: () => port.isAwaitingNode === true,
      post: (messages) => {
        this.heldLeases.onPost();
        postOrFail(port, messages, (failure) => this.receive(failure));
      },
    });
    calls.featureLevel = opened.status.members.featureLevel;
    const context = new ClientContext({ calls, clock, settings, processRef: new ProcessRef(port) });
    this.context = context;
    const status = new StatusTracker(context, opened.status);
    this.status = status;
    this.reads = new LocalReads(context);
    this.reads.seenRevision = port.revision?.bind(port);
    this.watches = new LocalWatches(context, {
      revision: () => this.reads.revision(),
      warn: (message, fields) => status.log("warn", message, fields),
    });
    this.reads.isWatchInFlight = () => this.watches.isRegistering;
    this.heldLeases = new HeldLeases(context, new FeatureLeases(context, port));
    this.lifecycle = new Lifecycle({
      ...options,
      context,
      status,
      onClosing: () => {
        this.heldLeases.close();
        options.onClosing?.();
      },
      closeStreams: (reason) => {
        this.watches.close(reason);
        options.onEnd?.();
      },
    });
  }

  receive(message: FromNode): void {
    const { calls } = this.context;
    switch (message.kind) {
      case "status": {
        calls.featureLevel = message.status.members.featureLevel;
        calls.onNodeHeard();
        const failure = this.status.onStatus(message.status, this.lifecycle.isClosing);
        // A failed node sends nothing more to watches.
        if (failure !== undefined)
          this.watches.close(new EngineError("CLOSED", `node has failed: ${failure.message}`, {}, { cause: failure }));
        return;
      }
      case "watchCreated":
        return this.watches.onRegistered(message.call, message.revision);
      case "watchUpdate":
        return this.watches.onMessage(message);
      case "lost":
        return this.heldLeases.onLost(message.call);
      case "restored":
        return this.watches.onRestored();
      case "disconnected":
        return calls.failPending(fromWire(message.error));
      case "log":
        return this.status.log(message.level, message.message, message.fields, message.isUrgent);
      case "closed":
        return this.lifecycle.onClosed();
      case "failed":
        if (!calls.receive(message)) this.watches.onRejected(message.call, message.error);
        return;
      default:
        calls.receive(message);
    }
  }
}
