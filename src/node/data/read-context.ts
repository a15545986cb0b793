/** What the components that serve calls from the key-value data share. */
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { EngineError } from "../../errors.ts";
import type { UnreadResponses } from "./unread-responses.ts";
import type { FromNode, CallId } from "../../protocol/messages.ts";

export interface ReadContext {
  /** A snapshot replaces it. Each component's onStateReplaced() is then called. */
  machine: KvMachine;
  /** Backpressure: large responses wait until their thread has consumed earlier ones. */
  readonly unread: UnreadResponses;
  readonly maxResponseBytes: number;
  now(): number;
  /** Returns this member's reading of the lease clock, which is ahead of the last applied entry. */
  readonly clockMs: () => number;
  /** Returns the cluster's feature level according to this member's log. */
  featureLevel(): number;
  post(message: FromNode): void;
  fail(call: CallId, error: EngineError): void;
}
