/**
 * The inbox holds what has arrived at a node since its last turn. A turn takes a bounded share.
 * The rest waits for the next turn.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Lane } from "../../transport/transport.ts";
import type { ToNode } from "./boundary.ts";

/** The most frames, and the most calls, that one turn takes. */
const TURN_INPUTS_MAX = 10_000;

export interface PeerFrame {
  readonly from: MemberId;
  readonly lane: Lane;
  readonly bytes: Uint8Array;
}

export class Inbox {
  #frames: PeerFrame[] = [];
  #calls: ToNode[] = [];
  /**
   * The calls of this turn, and how many of them were served. If a turn breaks off, the rest can
   * still be answered.
   */
  #turnCalls: readonly ToNode[] = [];
  #turnCallsTaken = 0;

  addFrame(frame: PeerFrame): void {
    this.#frames.push(frame);
  }

  addCalls(calls: readonly ToNode[]): void {
    for (const call of calls) this.#calls.push(call);
  }

  /** Tells whether something waits for the next turn. */
  get hasMore(): boolean {
    return this.#frames.length > 0 || this.#calls.length > 0;
  }

  /**
   * Takes the share of this turn. Returns the frames. The calls are taken one by one with
   * nextCall().
   */
  gather(): readonly PeerFrame[] {
    const calls = this.#calls.length > TURN_INPUTS_MAX ? this.#calls.splice(0, TURN_INPUTS_MAX) : this.#calls;
    if (calls === this.#calls) this.#calls = [];
    this.#turnCalls = calls;
    this.#turnCallsTaken = 0;
    const frames = this.#frames.length > TURN_INPUTS_MAX ? this.#frames.splice(0, TURN_INPUTS_MAX) : this.#frames;
    if (frames === this.#frames) this.#frames = [];
    return frames;
  }

  /** Returns the next call of this turn, or undefined after the last one. */
  nextCall(): ToNode | undefined {
    return this.#turnCalls[this.#turnCallsTaken++];
  }
}
