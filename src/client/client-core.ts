/**
 * The stateful part of a client: it sends calls through one port, routes the responses and watch
 * events that come back, and closes them on shutdown. The port leads to an in-process node (the
 * embedded engine) or to a router (connect()), so both validate, batch and decode calls alike.
 */
import { EngineError } from "../errors.ts";
import type { Clock } from "../host/clock.ts";
import type { FromNode, NodePort, Opened } from "../node/context/boundary.ts";
import { EngineContext } from "./calls/call-context.ts";
import { Calls } from "./calls/calls.ts";
import { postOrFail } from "./calls/posting.ts";
import { EngineStatus } from "./cluster/state-and-members.ts";
import { LocalReads } from "./data/reads.ts";
import { HeldLeases } from "./leases/held-leases.ts";
import { Lifecycle, type LifecycleOptions } from "./opening/lifecycle.ts";
import type { ClientSettings } from "./settings.ts";
import { LocalWatches } from "./watches/watches.ts";

export interface ClientCoreOptions
  extends Pick<LifecycleOptions, "finishClosing">, Partial<Pick<LifecycleOptions, "beginClosing">> {
  readonly port: NodePort;
  readonly clock: Clock;
  readonly settings: ClientSettings;
  readonly opened: Pick<Opened, "status" | "firstCall">;
  /** Called once no more responses will arrive: the client has closed, or its node is gone. */
  onEnd?(): void;
}

export class ClientCore {
  readonly context: EngineContext;
  readonly status: EngineStatus;
  readonly reads: LocalReads;
  readonly watches: LocalWatches;
  readonly heldLeases: HeldLeases;
  readonly lifecycle: Lifecycle;

  constructor(options: ClientCoreOptions) {
    const { port, clock, settings, opened } = options;
    const calls = new Calls({
      clock,
      pendingCallsMax: settings.pendingCallsMax,
      requestBytesMax: settings.requestBytesMax,
      userResultBytesMax: settings.answerBytesMax,
      firstCall: opened.firstCall === undefined ? undefined : opened.firstCall + 1,
      post: (messages) => {
        this.heldLeases.onPost();
        postOrFail(port, messages, (failure) => this.receive(failure));
      },
    });
    calls.featureLevel = opened.status.members.featureLevel;
    const context = (this.context = new EngineContext({ calls, clock, settings }));
    const status = (this.status = new EngineStatus(context, opened.status));
    this.reads = new LocalReads(context, undefined);
    this.watches = new LocalWatches(context, {
      revision: () => port.revision?.() ?? this.reads.revision(),
      warn: (message, fields) => status.log("warn", message, fields),
    });
    this.reads.isWatchUnderWay = () => this.watches.isRegistering;
    this.heldLeases = new HeldLeases(context);
    this.lifecycle = new Lifecycle({
      ...options,
      context,
      status,
      beginClosing: () => {
        this.heldLeases.end();
        options.beginClosing?.();
      },
      endStreams: (reason) => {
        this.watches.end(reason);
        options.onEnd?.();
      },
    });
  }

  receive(message: FromNode): void {
    const { calls } = this.context;
    switch (message.kind) {
      case "status": {
        calls.featureLevel = message.status.members.featureLevel;
        const failure = this.status.onStatus(message.status, this.lifecycle.isClosing);
        // A failed node sends nothing more to watches.
        if (failure !== undefined)
          this.watches.end(new EngineError("CLOSED", `node has failed: ${failure.message}`, {}, { cause: failure }));
        return;
      }
      case "watching":
        return this.watches.onRegistered(message.call, message.revision);
      case "watched":
        return this.watches.onWatched(message);
      case "lost":
        return this.heldLeases.onLost(message.call);
      case "log":
        return this.status.log(message.level, message.message, message.fields);
      case "closed":
        return this.lifecycle.onClosed();
      case "failed":
        if (!calls.receive(message)) this.watches.onRefused(message.call, message.error);
        return;
      default:
        calls.receive(message);
    }
  }
}
