/**
 * The steps by which a member leaves its cluster, or seals it as the last voter. close() takes them on the application's thread,
 * and an exit on the backup thread. Each is idempotent, so an exit can repeat those of a close() that it has interrupted.
 */
import { hedge } from "../../backup/hedge.ts";
import type { FlushOptions } from "../../backup/upload/upload-term.ts";
import { assert } from "../../core/assert.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { type Clock, raceTimer } from "../../host/time/clock.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { Generation, Ledger } from "../ledger/ledger.ts";
import { DISCOVERY_POLL_MS_MIN } from "../limits.ts";
import type { NodeAccess } from "../../member/node-access.ts";

export interface MemberDepartureOptions {
  /** Undefined if there is none, or if this thread cannot reach it. */
  readonly ledger: Ledger | undefined;
  /** Called only with a ledger. */
  getGeneration(): Generation;
  /** See Uploader.flush(). Without it, the last voter cannot seal. */
  readonly flush: ((options?: FlushOptions) => Promise<boolean>) | undefined;
  /** The member's peer address, which is empty if it only dials. */
  readonly address: string;
  readonly electionTimeoutMs: number;
  readonly callTimeoutMs: number;
  /** Whether the replica has been ready in this process. */
  isStarted(): boolean;
  isStopped(): boolean;
}

export function isOnlyVoter({ memberId, members: { members } }: NodeStatus): boolean {
  const voters = members.filter(({ role }) => role === "voter");
  return voters.length === 1 && voters[0]!.id === memberId;
}

export class MemberDeparture {
  /** Whether the cluster no longer needs this member. Only the cleanup may remain. */
  isComplete = false;
  /** Why the last attempt to leave has failed. */
  failure: string | undefined;
  readonly #node: NodeAccess;
  readonly #options: MemberDepartureOptions;
  readonly #clock: Clock;

  constructor(node: NodeAccess, options: MemberDepartureOptions) {
    this.#node = node;
    this.#options = options;
    this.#clock = node.context.clock;
  }

  get #status(): NodeStatus {
    return this.#node.status.node;
  }

  /** Resolves within the timeout, with whether the member has left or sealed. */
  async leave(timeoutMs: number): Promise<boolean> {
    const deadline = this.#clock.now() + timeoutMs;
    const left = Promise.race([this.#keepTrying(deadline), this.#waitForSealByPeer(deadline)]);
    return (await raceTimer(this.#clock, timeoutMs, left)) === true || this.isComplete;
  }

  /** Completes a seal that is in the log. It is idempotent, and waits for as long as the uploads fail. */
  async finishSeal(options?: FlushOptions): Promise<void> {
    const { ledger, flush, address, callTimeoutMs } = this.#options;
    if (ledger === undefined || flush === undefined) throw new Error("this replica has no backup settings");
    assert(this.#status.isSealed === true, "the ledger records a seal only after the log has it");
    assert(address !== "", "only a replica that listens completes a seal");
    const generation = this.#options.getGeneration();
    const { context, status } = this.#node;
    // A linearizable read, after which the seal is committed and applied.
    const { index } = (await context.calls.members(callTimeoutMs).reply).members;
    if (!(await flush(options))) throw new Error("the upload was interrupted");
    // An earlier process may have recorded this seal, and a failover may have lost that together with the successors.
    const epoch = this.#options.isStarted() ? undefined : generation.epoch;
    await hedge(this.#clock, () => ledger.seal(generation.number, { index, timeMs: Math.floor(this.#clock.wallNow()), epoch }));
    this.isComplete = true;
    status.log("info", "sealed the backup; the next replica to start continues from it", {});
  }

  async #keepTrying(deadline: number): Promise<boolean> {
    while (!this.#options.isStopped()) {
      try {
        await this.#attempt(Math.max(1, deadline - this.#clock.now()));
        return true;
      } catch (error) {
        this.failure = messageOf(error);
        const { state, isSealed } = this.#status;
        if (state.kind === "removed") return true;
        if (state.kind === "failed" || (isSealed !== true && EngineError.is(error, "REJECTED"))) return false;
      }
      await new Promise<void>((resolve) => this.#clock.setTimer(DISCOVERY_POLL_MS_MIN, resolve));
    }
    this.failure = "the node has stopped";
    return this.#status.state.kind === "removed";
  }

  async #attempt(timeoutMs: number): Promise<void> {
    const { ledger, flush, address, electionTimeoutMs } = this.#options;
    const { calls } = this.#node.context;
    const { memberId: id, clusterId } = this.#status;
    if (this.#status.isSealed !== true)
      await calls.changeMember({ what: "leave", id, seals: flush !== undefined }, timeoutMs).reply;
    // The status may arrive after the response.
    await calls.inspect(timeoutMs).reply;
    if (this.#status.isSealed === true && address !== "") await this.finishSeal();
    this.isComplete = true;
    // If the cleanup fails, the leader does it later.
    // It is async because a call may throw at once, which would leave the other request without a handler.
    const removeMember = async (): Promise<void> => {
      if (this.#status.isSealed !== true) await calls.changeMember({ what: "remove", id }, electionTimeoutMs).reply;
    };
    await raceTimer(
      this.#clock,
      electionTimeoutMs,
      Promise.allSettled([ledger?.removeAddress(clusterId, address), removeMember()]),
    );
  }

  /**
   * Resolves to true if the ledger has a seal while this member has no leader. It has then missed the seal, and nobody is left to
   * confirm its departure. Otherwise it never settles.
   */
  #waitForSealByPeer(deadline: number): Promise<boolean> {
    const { ledger } = this.#options;
    return new Promise((resolve) => {
      const poll = (): void => {
        if (ledger === undefined || this.#options.isStopped() || this.#clock.now() >= deadline) return;
        this.#clock.setTimer(DISCOVERY_POLL_MS_MIN, poll).unref?.();
        if (this.#status.leader !== undefined) return;
        const onResult = (isSealed: boolean): void => (isSealed ? resolve(true) : undefined);
        ledger.has(this.#options.getGeneration().number, "seal").then(onResult, () => {}); // The next poll tries again.
      };
      poll();
    });
  }
}
