/**
 * A client's connection to one member, with the same calls and responses as a node. There are three
 * implementations: for d-engine's protocol, for etcd's, and for a node on the same data directory.
 */
import type { MemberLimits } from "../../wire/remote-protocol.ts";
import { EngineError } from "../../errors.ts";
import type { FromNode, NodeStatus, ToNode } from "../../protocol/messages.ts";

export interface MemberConnectionListener {
  onResponse(response: FromNode): void;
  /** Called once, unless the connection was closed first. */
  onEnd(error: EngineError): void;
}

/** Created only after the member has responded. It never reconnects. */
export interface MemberConnection {
  readonly protocol: "d-engine" | "etcd" | "local";
  readonly limits: MemberLimits;
  /** The member's last reported status. */
  readonly status: NodeStatus;
  /** The highest revision that the member has reported. */
  readonly revision: number;
  /** How long the member had been without a leader at connect time. Not reported by etcd. */
  readonly leaderlessMs?: number;
  /** The user that the connection is authenticated as, or "" if anonymous. Not reported by etcd. */
  readonly user?: string;
  /** Changes whenever anything is received, even part of a message. */
  readonly bytesReceived: number;
  /** Why watches cannot request progress, or undefined if they can. */
  readonly progressError?: EngineError | undefined;
  /** The connection accepts no new calls, and closes once its in-flight writes complete. */
  readonly isDraining?: boolean;
  /** Replaces the listener. If the connection has already ended, the new one is notified immediately. */
  listen(listener: MemberConnectionListener): void;
  /** Never throws, and never responds synchronously. */
  send(call: ToNode): void;
  /** Transmits the calls that were sent, without waiting for the end of the event-loop iteration. */
  flush?(): void;
  /** Elicits a response from the member. */
  ping(): void;
  close(): void;
}

export interface DialOptions {
  /**
   * A member that is behind this revision first catches up with the leader, so the connection's
   * revision is lower only if the cluster has lost data.
   */
  readonly seenRevision: number;
  readonly timeoutMs: number;
  /** Aborts the attempt. Never fires once the connection is established. */
  readonly signal: AbortSignal;
}

/** Connects to the member at an address. Rejects with an EngineError. */
export type Dial = (address: string, options: DialOptions) => Promise<MemberConnection>;

/** Forwards a connection's responses to its listener, and ensures that it ends only once. */
export abstract class ConnectionEmitter {
  #listener: MemberConnectionListener | undefined;
  #error: EngineError | undefined;
  isEnded = false;

  /** Frees the underlying transport. */
  protected abstract release(): void;

  listen(listener: MemberConnectionListener): void {
    this.#listener = listener;
    if (this.#error !== undefined) listener.onEnd(this.#error);
  }

  close(): void {
    this.end();
  }

  protected emit(response: FromNode): void {
    if (!this.isEnded) this.#listener?.onResponse(response);
  }

  /** No error means a deliberate close, of which the listener is not notified. */
  protected end(error?: EngineError): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.#error = error;
    this.release();
    if (error !== undefined) this.#listener?.onEnd(error);
  }
}

/** Returns the error for a connection that failed or was lost. */
export function noEndpointError(message: string, cause?: unknown): EngineError {
  return new EngineError("UNAVAILABLE", message, { reason: "noEndpoint" }, cause === undefined ? {} : { cause });
}
