/**
 * Waits until the older candidates of a queue no longer block a newer one. All of them block an exclusive candidate, only the
 * exclusive ones block a shared one, and a semaphore's candidate tolerates one fewer than its permits.
 *
 * A client's waiters for one lock share a copy of its queue, which one watch keeps current. A handover therefore costs only the
 * commit that deletes the holder's key. The same watch covers the waiters' own keys, so none takes over at a revision at
 * which its key is gone.
 *
 * While the client's oldest waiter is far from the head of the queue, its waiters watch just one of the keys ahead of them,
 * so that a release wakes few clients.
 */
import { EngineError, fromWire, toWire } from "../../../errors.ts";
import type { KeyValue, Revision } from "../../../client/kv.ts";
import type { WatchBatch } from "../../../client/watch.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { KEY_LOST_REASON, type Candidate } from "./candidate.ts";
import { candidateSuffix, departedSuffix, isCandidate } from "./lock-keys.ts";
import { parseLockValue } from "./lock-values.ts";
import { LOCK_QUEUE_PAGE_KEYS } from "../limits.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import { assert } from "../../../core/assert.ts";

interface Waiter {
  readonly candidate: Candidate;
  readonly suffix: string;
  onBlocked(): void;
  resolve(revision: Revision): void;
  reject(error: unknown): void;
}

/** The candidates of a queue at a revision. */
class QueueCopy {
  revision: Revision;
  /** By the suffix of their keys, oldest first. */
  readonly #entries = new Map<string, { readonly token: number; readonly isShared: boolean }>();
  readonly #name: string;

  private constructor(name: string, kvs: KeyValue[], revision: Revision) {
    this.#name = name;
    this.revision = revision;
    for (const kv of kvs.toSorted((a, b) => a.createRevision - b.createRevision)) this.put(kv);
  }

  /** Any state that includes the candidate's own put is safe, so this needs no round trip to a quorum. */
  static async read({ client, host }: Scope, name: string, minRevision: Revision): Promise<QueueCopy> {
    const freshness = { consistency: host.cheapestConsistency, minRevision };
    const range = { prefix: `${name}/` };
    const page = await client.range(range, { ...freshness, limit: LOCK_QUEUE_PAGE_KEYS });
    const scan = page.more ? client.scan(range, freshness) : undefined;
    const { revision } = (await scan?.ready()) ?? page;
    const kvs: KeyValue[] = [];
    for await (const kv of scan ?? page.kvs) if (isCandidate(name, kv)) kvs.push(kv);
    return new QueueCopy(name, kvs, revision);
  }

  /** Returns false if an old key has only now become a candidate, in which case the order is no longer right. */
  put(kv: KeyValue): boolean {
    const suffix = candidateSuffix(this.#name, kv);
    const isInOrder = kv.version === 1 || this.#entries.has(suffix);
    this.#entries.set(suffix, { token: kv.createRevision, isShared: parseLockValue(kv.value).isShared });
    return isInOrder;
  }

  delete(suffix: string): void {
    this.#entries.delete(suffix);
  }

  has(suffix: string, { token }: Candidate): boolean {
    return this.#entries.get(suffix)?.token === token;
  }

  /** Returns the waiters that nothing blocks. None has more than `maxPermits`. */
  findAdmitted<T extends Pick<Waiter, "candidate">>(waiters: ReadonlyMap<string, T>, maxPermits: number): T[] {
    const admitted: T[] = [];
    let olderCount = 0;
    let areAllShared = true;
    for (const [suffix, { token, isShared }] of this.#entries) {
      if (!areAllShared && olderCount >= maxPermits) break;
      const waiter = waiters.get(suffix);
      const request = waiter?.candidate.token === token ? waiter.candidate.request : undefined;
      if (request !== undefined && (request.isShared ? areAllShared : olderCount < request.permits)) admitted.push(waiter!);
      olderCount++;
      areAllShared &&= isShared;
    }
    return admitted;
  }
}

const followersByScope = new WeakMap<Scope, Map<string, QueueFollower>>();

function suffixOf(candidate: Candidate, name: string): string {
  return candidate.keyIn(name).slice(name.length + 1);
}

/** Resolves with the revision at which nothing blocks the candidate, or with undefined if something does now. Throws LOST. */
export async function checkTurn(scope: Scope, candidate: Candidate, name: string): Promise<Revision | undefined> {
  if (await isBlockedByOldest(scope, candidate, name)) return undefined;
  const queue = await QueueCopy.read(scope, name, candidate.token);
  const suffix = suffixOf(candidate, name);
  if (!queue.has(suffix, candidate)) candidate.markLost(KEY_LOST_REASON);
  candidate.throwIfLost();
  const admitted = queue.findAdmitted(new Map([[suffix, { candidate }]]), candidate.request.permits);
  return admitted.length > 0 ? queue.revision : undefined;
}

/** Reads only the head of the queue. Otherwise, each of n simultaneous tries would read n keys. */
async function isBlockedByOldest({ client, host }: Scope, { token, request }: Candidate, name: string): Promise<boolean> {
  const { isShared, permits } = request;
  const oldest = { sortBy: "createRevision", maxCreateRevision: token - 1, limit: LOCK_QUEUE_PAGE_KEYS + permits } as const;
  const freshness = { consistency: host.cheapestConsistency, minRevision: token };
  const { kvs } = await client.range({ prefix: `${name}/` }, { ...oldest, ...freshness });
  return kvs.filter((kv) => isCandidate(name, kv) && !(isShared && parseLockValue(kv.value).isShared)).length >= permits;
}

/**
 * Resolves with the revision at which nothing blocks the candidate. Rejects with LOST, or with the error of a read or
 * watch. Closing the candidate ends the wait. `onBlocked` is called if it does have to wait.
 */
export function waitForTurn(scope: Scope, candidate: Candidate, name: string, onBlocked: () => void): Promise<Revision> {
  candidate.throwIfLost();
  const followers = followersByScope.getOrInsertComputed(scope, () => new Map());
  const follower = followers.getOrInsertComputed(name, () => new QueueFollower(scope, name, () => followers.delete(name)));
  return follower.wait(candidate, onBlocked);
}

/** Runs from a client's first waiter for a queue until its last one has left. */
class QueueFollower {
  readonly #scope: Scope;
  readonly #name: string;
  readonly #onStopped: () => void;
  /** By the suffix of their keys. */
  readonly #waiters = new Map<string, Waiter>();
  /** The waiters whose keys have yet to be found in the copy. */
  readonly #unconfirmed = new Set<Waiter>();
  #maxPermits = 1;
  #queue: QueueCopy | undefined;
  /** While far back, the waiter that blocks all others of this client. */
  #oldest: Candidate | undefined;
  /** Ends the current stage. */
  #stage: Cancellation | undefined;

  constructor(scope: Scope, name: string, onStopped: () => void) {
    this.#scope = scope;
    this.#name = name;
    this.#onStopped = onStopped;
  }

  wait(candidate: Candidate, onBlocked: () => void): Promise<Revision> {
    return new Promise((resolve, reject) => {
      const leave = (): void => {
        undo();
        this.#leave(waiter);
      };
      const waiter: Waiter = {
        candidate,
        suffix: suffixOf(candidate, this.#name),
        onBlocked,
        resolve: (revision) => (leave(), resolve(revision)),
        reject: (error) => (leave(), reject(error as Error)),
      };
      const undo = candidate.cancellation.onCancel(() => waiter.reject(candidate.cancellation.reason));
      assert(!this.#waiters.has(waiter.suffix), "a lease has one candidate in a queue at a time");
      this.#waiters.set(waiter.suffix, waiter);
      this.#unconfirmed.add(waiter);
      const { token, request } = candidate;
      this.#maxPermits = Math.max(this.#maxPermits, request.permits);
      if (this.#stage === undefined) void this.#run();
      else if (this.#queue !== undefined) this.#admit(this.#queue);
      else if (this.#oldest === undefined) return;
      else if (token < this.#oldest.token || request.permits > 1) this.#endStage();
      else onBlocked();
    });
  }

  #leave(waiter: Waiter): void {
    if (!this.#waiters.delete(waiter.suffix)) return;
    this.#unconfirmed.delete(waiter);
    if (this.#waiters.size === 0) this.#onStopped();
    if (this.#waiters.size === 0 || waiter.candidate === this.#oldest) this.#endStage();
  }

  #endStage(): void {
    this.#stage?.cancel(() => closedError("observer"));
  }

  async #run(): Promise<void> {
    while (this.#waiters.size > 0) {
      const stage = (this.#stage = new Cancellation());
      try {
        if (!(await this.#waitFarBack(stage))) await this.#follow(stage);
      } catch (error) {
        if (stage.isCancelled() || EngineError.is(error, "COMPACTED")) continue;
        // The waiters' own puts may have caused an overload, so failing on it would let none of a burst succeed.
        // Each gets its own copy of any other error, because its stack is rewritten.
        if (EngineError.is(error, "OVERLOADED")) await stage.sleep(this.#scope.host.clock, OUTAGE_RETRY_DELAY_MS);
        else for (const waiter of this.#waiters.values()) waiter.reject(EngineError.is(error) ? fromWire(toWire(error)) : error);
      } finally {
        this.#queue = this.#oldest = undefined;
      }
    }
  }

  /** Waits for a candidate that is about a page ahead to leave. Returns false, without waiting, if the turn may be near. */
  async #waitFarBack(stage: Cancellation): Promise<boolean> {
    const name = this.#name;
    const oldest = [...this.#waiters.values()].map(({ candidate }) => candidate).reduce((a, b) => (a.token < b.token ? a : b));
    const { token, request, keysAhead } = oldest;
    if (keysAhead < LOCK_QUEUE_PAGE_KEYS || request.isShared || this.#maxPermits > 1) return false;
    this.#oldest = oldest;
    // Not keysOnly, with which etcd 3.7 omits the leases that identify candidates.
    const nearest = { sortBy: "createRevision", order: "descending", limit: LOCK_QUEUE_PAGE_KEYS } as const;
    const consistency = this.#scope.host.cheapestConsistency;
    const options = { ...nearest, consistency, minRevision: token, maxCreateRevision: token - 1 };
    const page = await stage.race(this.#scope.client.range({ prefix: `${name}/` }, options));
    const ahead = page.more ? page.kvs.findLast((kv) => isCandidate(name, kv)) : undefined;
    if (ahead === undefined) {
      this.#oldest = undefined;
      return false;
    }
    for (const waiter of this.#waiters.values()) waiter.onBlocked();
    const watch = this.#scope.client.watch(ahead.keyBytes, { fromRevision: page.revision + 1, progressMs: 0 });
    await stage.consumeWatch(watch, ({ kind }) => kind === "events");
    return true;
  }

  /** Returns when the stage ends, or the queue must be read again. */
  async #follow(stage: Cancellation): Promise<void> {
    const name = this.#name;
    const newestToken = [...this.#waiters.values()].reduce((newest, { candidate }) => Math.max(newest, candidate.token), 0);
    const queue = await stage.race(QueueCopy.read(this.#scope, name, newestToken));
    for (const waiter of this.#waiters.values()) this.#unconfirmed.add(waiter);
    this.#queue = queue;
    this.#admit(queue);
    if (stage.isCancelled()) return;
    const watch = this.#scope.client.watch({ prefix: `${name}/` }, { fromRevision: queue.revision + 1, progressMs: 0 });
    await stage.consumeWatch(watch, (batch) => !this.#apply(queue, batch));
  }

  /** Returns false if the queue must be read again. */
  #apply(queue: QueueCopy, batch: WatchBatch): boolean {
    if (batch.kind !== "events") return true;
    // Nobody may be admitted in the middle of a revision.
    this.#queue = undefined;
    for (const event of batch.events) {
      const departed = departedSuffix(this.#name, event);
      if (departed !== undefined) {
        queue.delete(departed);
        // A reused lease has the same key as before, so this may be the release of an earlier lock.
        const waiter = this.#waiters.get(departed);
        if (waiter !== undefined) this.#unconfirmed.add(waiter);
      } else if (event.kind === "put" && !queue.put(event.kv)) return false;
    }
    if (batch.more === true) return true;
    queue.revision = batch.revision;
    this.#queue = queue;
    this.#admit(queue);
    return true;
  }

  #admit(queue: QueueCopy): void {
    for (const waiter of queue.findAdmitted(this.#waiters, this.#maxPermits)) waiter.resolve(queue.revision);
    for (const waiter of this.#unconfirmed) {
      if (waiter.candidate.token > queue.revision) continue;
      this.#unconfirmed.delete(waiter);
      if (queue.has(waiter.suffix, waiter.candidate)) waiter.onBlocked();
      else waiter.candidate.markLost(KEY_LOST_REASON);
    }
  }
}
