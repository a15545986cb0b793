/**
 * Decides hits without the cluster, for a limiter with a `tolerance`.
 *
 * With its first hit in a key's window, a client takes a *share* of that window's tolerance. It then allows hits by itself while
 * the key seems to be below `max`, and while those that the cluster has not confirmed fit into its share. A window's shares are
 * issued once and add up to less than the tolerance, so neither a partition nor a crash lets a key exceed it. Only the cluster
 * denies, and it counts a reported hit only in the window that allowed it, so no key is denied early.
 *
 * Shares of a whole limiter would make first hits local too, but a late report could not name its window, and each restart would
 * add a share.
 */
import type { CallOptions } from "../../../client/kv.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { encodeKey } from "../../../client/scope/record-names.ts";
import type { LimiterResult, ShareResult } from "../commands/limiter-result.ts";
import { limiterMemoryOf, type LimiterMemory, type WindowShare } from "./limiter-memory.ts";
import { EngineError } from "../../../errors.ts";
import type { Clock } from "../../../host/time/clock.ts";
import { SHARE_RETRY_MS } from "../limits.ts";

/** Hits are reported this long after the first of them, or once they fill half of their share. */
const REPORT_DELAY_MS = 1_000;
/** They are also reported once this many keys have some, so that reports stay far below the limit on pending calls. */
const REPORT_KEYS_MAX = 1_000;
/** A count is read again at this age, because it lacks what other clients have consumed since. */
const COUNT_AGE_MS_MAX = 1_000;

/** The limiter's commands for shares. They may throw instead of rejecting. */
export interface ShareCalls {
  takeShare(key: Uint8Array): Promise<ShareResult>;
  report(key: Uint8Array, windowId: number, cost: number): Promise<LimiterResult>;
}

type Hit = Readonly<Record<"cost" | "max", number>>;

export class WindowShares {
  readonly #clock: Clock;
  readonly #client: { readonly isClosed: boolean };
  readonly #memory: LimiterMemory;
  readonly #prefix: string;
  readonly #tolerance: number;
  readonly #calls: ShareCalls;

  constructor(scope: Scope, prefix: string, tolerance: number, calls: ShareCalls) {
    this.#clock = scope.host.clock;
    this.#client = scope.internalCalls.context;
    this.#memory = limiterMemoryOf(scope.host);
    this.#prefix = prefix;
    this.#tolerance = tolerance;
    this.#calls = calls;
  }

  /**
   * Returns the result of a hit that may be allowed locally, or "stale" if the caller must first observe() a newer count.
   * Otherwise it reports the key's hits, and returns undefined.
   */
  allow(key: string, { cost, max }: Hit, { signal }: CallOptions): LimiterResult | "stale" | undefined {
    const share = this.#find(key);
    if (share === undefined) return undefined;
    const size = this.#sizeOf(share.number, max);
    const unconfirmed = share.unconfirmed + cost;
    const isRejected = signal?.aborted === true || this.#client.isClosed;
    if (cost <= 0 || unconfirmed > size || share.stored + unconfirmed > max || isRejected) return void this.report(key);
    const now = this.#clock.now();
    if (now - share.seenAt > COUNT_AGE_MS_MAX) return "stale";
    share.unconfirmed = unconfirmed;
    share.unsent += cost;
    if (share.unsent > size / 2) void this.report(key);
    else this.#reportLater(key, share);
    const resetAfterMs = Math.ceil(share.endsAt - now);
    return { outcome: "done", windowId: share.windowId, used: share.stored + unconfirmed, resetAfterMs, waitMs: 0 };
  }

  /** Takes a share of the window that a hit has just been sent for, unless this client has asked already. */
  take(key: string, { cost, max }: Hit): void {
    const clock = this.#clock;
    // The stores pass the highest `max` if they do not know their library's limit.
    if (cost > this.#sizeOf(1, max) || max === Number.MAX_SAFE_INTEGER || this.#find(key) !== undefined) return;
    const sentAt = clock.now();
    const sentWallAt = clock.wallNow();
    const share: WindowShare = {
      windowId: 0,
      number: 0,
      stored: 0,
      seenAt: 0,
      unconfirmed: 0,
      unsent: 0,
      endsAt: 0,
      until: sentAt + SHARE_RETRY_MS,
      wallUntil: sentWallAt + SHARE_RETRY_MS,
    };
    this.#memory.shares.set(this.#prefix, key, share);
    const send = (): Promise<ShareResult> => this.#calls.takeShare(encodeKey(key));
    void trySend(send, ({ windowId, used, resetAfterMs, shareNumber }) => {
      if (windowId === 0) return;
      // Allows for a cluster whose clock runs a little faster than this one.
      const usableMs = Math.floor(resetAfterMs * 0.99) - 1;
      share.windowId = windowId;
      share.number = shareNumber;
      share.stored = used;
      share.seenAt = clock.now();
      share.until = sentAt + usableMs;
      share.wallUntil = sentWallAt + usableMs;
      share.endsAt = clock.now() + resetAfterMs;
    });
  }

  /** Learns the key's state from a command's result, and returns that result. */
  observe(key: string, result: LimiterResult): LimiterResult {
    const share = this.#memory.shares.get(this.#prefix, key);
    if (share !== undefined) observe(share, result, this.#clock.now());
    return result;
  }

  /** Sends the key's unsent hits, ahead of any command that follows. Never rejects. */
  async report(key: string, share: WindowShare | undefined = this.#memory.shares.get(this.#prefix, key)): Promise<void> {
    if (share === undefined || share.unsent === 0) return;
    const { windowId, unsent: cost } = share;
    share.unsent = 0;
    const send = (): Promise<LimiterResult> => this.#calls.report(encodeKey(key), windowId, cost);
    // The hits of a failed report keep using up the share. It may have been applied, so repeating it could deny the key early.
    await trySend(send, (result) => {
      share.unconfirmed -= cost;
      observe(share, result, this.#clock.now());
    });
  }

  /** Returns the key's share, unless its window may have ended. The monotonic clock stops while the machine is suspended. */
  #find(key: string): WindowShare | undefined {
    const clock = this.#clock;
    const share = this.#memory.shares.get(this.#prefix, key);
    if (share === undefined || (clock.now() < share.until && clock.wallNow() < share.wallUntil)) return share;
    void this.report(key, share);
    this.#memory.shares.delete(this.#prefix, key);
    return undefined;
  }

  /** The first two shares have a quarter of the tolerance each, the next two an eighth, and so on. */
  #sizeOf(shareNumber: number, max: number): number {
    return shareNumber === 0 ? 0 : Math.floor((max * this.#tolerance) / 2 ** (1 + Math.ceil(shareNumber / 2)));
  }

  #reportLater(key: string, share: WindowShare): void {
    const { dueReports } = this.#memory;
    if (dueReports.has(share)) return;
    const reportAll = (): void => {
      for (const report of dueReports.values()) report();
      dueReports.clear();
    };
    if (dueReports.size === 0) this.#clock.setTimer(REPORT_DELAY_MS, reportAll).unref?.();
    dueReports.set(share, () => void this.report(key, share));
    if (dueReports.size >= REPORT_KEYS_MAX) reportAll();
  }
}

/** A failure only makes this client decide exactly, and an exact hit reports the cause to its caller. */
async function trySend<Result>(send: () => Promise<Result>, onResult: (result: Result) => void): Promise<void> {
  try {
    onResult(await send());
  } catch (error) {
    if (!EngineError.is(error)) throw error;
  }
}

function observe(share: WindowShare, { windowId, used, waitMs }: LimiterResult, now: number): void {
  if (share.windowId === 0) return;
  share.stored = Math.max(share.stored, used);
  share.seenAt = now;
  // The key has been reset, or is being denied.
  if (windowId !== share.windowId) share.until = 0;
  else if (waitMs > 0) share.number = 0;
}
