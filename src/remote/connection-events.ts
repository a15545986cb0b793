/** An internal option of connect(), through which the CLI follows the state of its connection. */
export const ON_CONNECTION_EVENT: unique symbol = Symbol("onConnectionEvent");

export type ConnectionEvent =
  | { readonly kind: "connected" }
  | { readonly kind: "lost"; readonly reason: string }
  /** A search found no acceptable member. `failures` has the reason for each address, usually as an EngineError. */
  | { readonly kind: "unreachable"; readonly reason: string; readonly failures: readonly unknown[] };

export interface ConnectionEventOptions {
  readonly [ON_CONNECTION_EVENT]?: (event: ConnectionEvent) => void;
}
