/**
 * Tests whether a bucket's conditional writes are atomic. In each round, two writers create one name. Both hold back their last
 * byte, so a server that checks the condition when a request begins accepts both. They then finish together, which is the best
 * chance to expose a server that checks later, but without a lock.
 *
 * SeaweedFS 4.09 checks when a request begins. The last bytes wait for no response, because MinIO makes the second writer wait
 * for the first. Releasing them in turn would not test a server behind a proxy that buffers requests.
 */
import { assert } from "../../core/assert.ts";
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { randomId, type Random } from "../../host/random.ts";

/** Concurrent races in the probe of a bucket. Behind a proxy that buffers requests, each exposes a flaw only by chance. */
export const DISCOVERY_PROBE_ROUNDS = 8;
/** How long the probe keeps both writes of a race incomplete, so that the server has begun to handle both. */
const DISCOVERY_PROBE_HOLD_MS = 50;
/** Cloudflare R2 accepts one write a second to a name. */
const DISCOVERY_PROBE_PAUSE_MS = 1_100;

export interface StoreProbeOptions {
  readonly bucket: Omit<Bucket, "close">;
  readonly clock: Clock;
  readonly random: Random;
  /** Whether the probe waits for its objects to be deleted, and rejects if that fails. */
  readonly checksDeletes?: boolean;
}

/** What each of the two writers stores. */
const BODIES: readonly [Uint8Array, Uint8Array] = [Uint8Array.of(0x30, 0x0a), Uint8Array.of(0x31, 0x0a)];

export class StoreProbe {
  readonly #options: StoreProbeOptions;
  #roundsLeft: number;
  #flaw: string | undefined;
  #running: Promise<string | undefined> | undefined;

  constructor(options: StoreProbeOptions) {
    this.#options = options;
    this.#roundsLeft = options.bucket.inspectDatabase === undefined ? DISCOVERY_PROBE_ROUNDS : 1;
  }

  /**
   * Resolves to what is wrong with the store, as the predicate of a sentence, or to undefined. Rejects as the bucket does,
   * and the next call repeats only the rounds that are missing.
   */
  run(): Promise<string | undefined> {
    return (this.#running ??= this.#runRounds().catch((error: unknown) => {
      this.#running = undefined;
      throw error;
    }));
  }

  async #runRounds(): Promise<string | undefined> {
    const outcomes = await Promise.allSettled(Array.from({ length: this.#roundsLeft }, () => this.#runRound()));
    if (this.#flaw === undefined) for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
    return this.#flaw;
  }

  async #runRound(): Promise<void> {
    const { bucket, random } = this.#options;
    const name = `discovery/probes/${randomId(random)}`;
    try {
      const flaw = await this.#findFlaw(name).catch((error: unknown) => {
        if (EngineError.is(error, "UNSUPPORTED")) return "does not implement conditional writes";
        throw error;
      });
      this.#flaw ??= flaw;
      if (this.#options.checksDeletes === true) await bucket.delete(name);
      assert(this.#roundsLeft > 0, "each round of a probe is counted once");
      this.#roundsLeft--;
    } finally {
      const deletion = bucket.delete(name).catch(() => {}); // A leftover is harmless.
      // After a flaw the replica exits, and without this wait each restart would leave objects behind.
      if (this.#flaw !== undefined) await deletion;
    }
  }

  async #findFlaw(name: string): Promise<string | undefined> {
    const { bucket } = this.#options;
    // A primary key is atomic, so only the role's privileges are in question.
    if (bucket.inspectDatabase !== undefined) return void (await bucket.create(name, BODIES[0]));
    let outcomes = await this.#race(name);
    // An outage must not turn the race into two consecutive writes.
    if (outcomes.every((outcome) => outcome === undefined)) outcomes = await this.#race(name);
    // S3 may reject the loser of a race with a conflict, and expects a retry.
    for (const [writer, body] of BODIES.entries()) outcomes[writer] ??= await this.#repeat(name, body, outcomes.includes(true));
    if (outcomes.every(Boolean)) {
      const overwrites = await bucket.create(name, BODIES[0]).catch(() => false); // It only refines the message.
      return overwrites ? "ignores conditional writes" : "accepts both of two overlapping conditional writes";
    }
    const stored = await bucket.get(name);
    if (stored === undefined) return "does not return an object after a conditional write";
    const author = BODIES.findIndex((body) => body.length === stored.length && body.every((byte, at) => byte === stored[at]));
    // Nobody wins if a response was lost, and the write then lost against its own retry.
    const isWinner = author >= 0 && (outcomes[author] === true || !outcomes.includes(true));
    return isWinner ? undefined : "stores the loser of two conditional writes";
  }

  async #repeat(name: string, body: Uint8Array, hasWinner: boolean): Promise<boolean> {
    const { bucket, clock } = this.#options;
    try {
      return await bucket.create(name, body);
    } catch (error) {
      if (!hasWinner || !EngineError.is(error, "UNAVAILABLE")) throw error;
      await new Promise<void>((resolve) => clock.setTimer(DISCOVERY_PROBE_PAUSE_MS, resolve));
      return await bucket.create(name, body);
    }
  }

  /** Returns whether each writer created the object, or undefined if its request failed. */
  async #race(name: string): Promise<(boolean | undefined)[]> {
    const { bucket, clock } = this.#options;
    const notYetHeld = new Set(BODIES);
    const { promise: released, resolve: release } = Promise.withResolvers<void>();
    const write = async (body: Uint8Array): Promise<boolean | undefined> => {
      // The release must not wait for a response, because MinIO makes the second writer wait for the first.
      const hold = (): Promise<void> => {
        if (notYetHeld.delete(body) && notYetHeld.size === 0) clock.setTimer(DISCOVERY_PROBE_HOLD_MS, release);
        return released;
      };
      const outcome = await bucket.create(name, body, hold).catch(() => undefined); // The retry reports the error.
      release();
      return outcome;
    };
    return await Promise.all(BODIES.map(write));
  }
}
