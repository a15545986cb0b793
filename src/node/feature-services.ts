/** Runs the features' services (feature-hooks.ts) as one component of the node. */
import type { MemberId } from "../core/raft/configuration.ts";
import type { EngineError } from "../errors.ts";
import { NODE_FEATURES } from "../features/node.ts";
import type { CallId, ToNode } from "../protocol/messages.ts";
import type { NodeComponent } from "./context/node-component.ts";
import type { NodeContext } from "./context/node-context.ts";
import type { FeatureService } from "./feature-hooks.ts";

export class FeatureServices implements NodeComponent {
  readonly handlers: FeatureService["handlers"] = {};
  readonly #services: readonly FeatureService[];
  readonly #byFrameType = new Map<number | undefined, FeatureService>();
  readonly #directCalls = new Set<ToNode["kind"]>();

  constructor(context: NodeContext) {
    this.#services = NODE_FEATURES.flatMap((feature) => feature.createService?.(context) ?? []);
    for (const service of this.#services) {
      Object.assign(this.handlers, service.handlers);
      this.#byFrameType.set(service.frameType, service);
      for (const kind of service.directCalls) this.#directCalls.add(kind);
    }
  }

  /** When flush() is next due. */
  get flushAt(): number {
    let flushAt = Number.POSITIVE_INFINITY;
    for (const service of this.#services) flushAt = Math.min(flushAt, service.flushAt);
    return flushAt;
  }

  /** Whether closing now would lose frames to a peer that is responding. */
  get isSending(): boolean {
    return this.#services.some((service) => service.isSending);
  }

  /** Returns whether the call may be served between two iterations. */
  readonly isDirectCall = ({ kind }: ToNode): boolean => this.#directCalls.has(kind);

  ownsFrame(bytes: Uint8Array): boolean {
    return this.#byFrameType.has(bytes[0]);
  }

  /** Ignores a frame that no service owns, because a newer member may send one. */
  onFrame(from: MemberId, bytes: Uint8Array, now: number): void {
    this.#byFrameType.get(bytes[0])?.onFrame(from, bytes, now);
  }

  onConnected(member: MemberId): void {
    for (const service of this.#services) service.onConnected(member);
  }

  onDisconnected(member: MemberId): void {
    for (const service of this.#services) service.onDisconnected(member);
  }

  flush(now: number): void {
    for (const service of this.#services) service.flush(now);
  }

  cancel(call: CallId): void {
    for (const service of this.#services) service.cancel(call);
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const service of this.#services) service.failAll(createError);
  }

  inspect(): ReturnType<FeatureService["inspect"]> {
    return this.#services.reduce((all, service) => ({ ...all, ...service.inspect() }), {});
  }
}
