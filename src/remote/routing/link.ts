/**
 * A client's connection to one member. It takes the calls that a node takes, and gives a node's
 * answers. One kind of link speaks this package's protocol, and one speaks etcd's.
 */
import type { MemberLimits } from "../../api/remote/protocol.ts";
import { EngineError } from "../../errors.ts";
import type { FromNode, NodeStatus, ToNode } from "../../node/context/boundary.ts";

export interface LinkListener {
  onAnswer(answer: FromNode): void;
  /** Is called once, unless the link was closed before. */
  onEnd(error: EngineError): void;
}

/** A link is made only after its member has answered. It never connects again by itself. */
export interface MemberLink {
  readonly protocol: "d-engine" | "etcd";
  readonly limits: MemberLimits;
  /** The status that the member has told last. */
  readonly status: NodeStatus;
  /** The newest revision that the member has told. */
  readonly revision: number;
  /** How long the member had been without a leader when the link was made. An etcd does not tell. */
  readonly leaderlessMs?: number;
  /** The user as whom the member takes this link. It is "" for nobody. An etcd does not tell. */
  readonly user?: string;
  /** This number changes whenever something arrives, also a part of a message. */
  readonly heard: number;
  /** Says why watches cannot ask for progress, or is undefined if they can. */
  readonly progressRefusal?: EngineError | undefined;
  /** The link accepts no new calls, and ends when its writes in flight have completed. */
  readonly isDraining?: boolean;
  /** Replaces the listener. If the link has ended already, the new one is told so at once. */
  listen(listener: LinkListener): void;
  /** Never throws, and never answers before it returns. */
  send(call: ToNode): void;
  /** Makes the member say something. */
  ping(): void;
  close(): void;
}

export interface DialOptions {
  /**
   * A member that is behind this revision catches up with its leader first. So the link's revision
   * is lower only if the cluster has lost data.
   */
  readonly seenRevision: number;
  readonly timeoutMs: number;
  /** Gives the attempt up. It never aborts after the link was made. */
  readonly signal: AbortSignal;
}

/** Connects to the member at an address. Rejects with an EngineError. */
export type Dial = (address: string, options: DialOptions) => Promise<MemberLink>;

/** Passes a link's answers to its listener, and sees that the link ends once. */
export class LinkOutput {
  readonly #release: () => void;
  #listener: LinkListener | undefined;
  #error: EngineError | undefined;
  isEnded = false;

  /** `release` frees the link's connection. */
  constructor(release: () => void) {
    this.#release = release;
  }

  listen(listener: LinkListener): void {
    this.#listener = listener;
    if (this.#error !== undefined) listener.onEnd(this.#error);
  }

  answer(answer: FromNode): void {
    if (!this.isEnded) this.#listener?.onAnswer(answer);
  }

  /** Without an error the link was closed, and the listener is not told. */
  end(error?: EngineError): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.#error = error;
    this.#release();
    if (error !== undefined) this.#listener?.onEnd(error);
  }
}

/** Returns the error of a connection that could not be made, or was lost. */
export function noEndpoint(message: string, cause?: unknown): EngineError {
  return new EngineError("UNAVAILABLE", message, { reason: "noEndpoint" }, cause === undefined ? {} : { cause });
}
