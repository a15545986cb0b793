/**
 * Input that has reached the node since its last iteration. Each iteration takes a bounded share
 * and leaves the rest for the next.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { ToNode } from "../../protocol/messages.ts";

/**
 * Maximum number of frames, and of calls, per iteration. The rest wait for the next one, which
 * keeps iterations short.
 */
const ITERATION_INPUTS_MAX = 10_000;

export interface PeerFrame {
  readonly from: MemberId;
  readonly bytes: Uint8Array;
}

export class Inbox {
  /** Peers whose connection has come up, gone down, and failed to come up again. The node drains the lists. */
  readonly connected: MemberId[] = [];
  readonly disconnected: MemberId[] = [];
  readonly redialFailed: MemberId[] = [];
  #frames: PeerFrame[] = [];
  #calls: ToNode[] = [];
  /**
   * This iteration's calls and how many have been served, so that the rest can still get a response
   * if it aborts.
   */
  #currentCalls: readonly ToNode[] = [];
  #nextCallIndex = 0;

  addFrame(frame: PeerFrame): void {
    this.#frames.push(frame);
  }

  addCalls(calls: readonly ToNode[]): void {
    for (const call of calls) this.#calls.push(call);
  }

  /** Whether input is waiting for the next iteration. */
  get hasMore(): boolean {
    return this.#frames.length > 0 || this.#calls.length > 0;
  }

  /** Takes this iteration's share and returns its frames. Calls are consumed individually with nextCall(). */
  gather(): readonly PeerFrame[] {
    const calls = this.#calls.length > ITERATION_INPUTS_MAX ? this.#calls.splice(0, ITERATION_INPUTS_MAX) : this.#calls;
    if (calls === this.#calls) this.#calls = [];
    this.#currentCalls = calls;
    this.#nextCallIndex = 0;
    const frames = this.#frames.length > ITERATION_INPUTS_MAX ? this.#frames.splice(0, ITERATION_INPUTS_MAX) : this.#frames;
    if (frames === this.#frames) this.#frames = [];
    return frames;
  }

  /** Returns this iteration's next call, or undefined after the last. */
  nextCall(): ToNode | undefined {
    return this.#currentCalls[this.#nextCallIndex++];
  }
}
