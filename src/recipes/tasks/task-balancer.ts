/**
 * Spreads a client's singletons, or its schedules, over the replicas, using only the jobs' lock
 * queues. A job with n candidates adds 1/n to each candidate's fair share. A replica that holds more than
 * its share, rounded up, yields the surplus by requeuing, and a replica that is at its share passes a job
 * on without starting it. A lone job therefore never moves, and replicas without a balancer keep the jobs
 * that they acquire. If there are very many jobs, only a sample is watched, and the others are assumed to
 * have the same number of candidates.
 */
import { withJitter } from "../../host/backoff.ts";
import type { Timer } from "../../host/clock.ts";
import type { WatchBatch } from "../../client/watch.ts";
import { Cancellation } from "../cancellation.ts";
import { JOB_REBALANCE_MARGIN_MS, JOB_WATCHES_MAX } from "../limits.ts";
import { candidateSuffix, isCandidate } from "../locks/lock-keys.ts";
import { closedError } from "../recipe-errors.ts";
import type { RecipeHost, Scope } from "../scope.ts";

export interface BalancedJob {
  readonly scope: Scope;
  readonly name: string;
  readonly ttlMs: number;
  /** Returns whether the job, which this replica holds, may be yielded right now. */
  isMovable(): boolean;
  /** Ends the tenure. */
  move(): void;
}

/** A job's entry in its balancer. */
interface Entry {
  readonly job: BalancedJob;
  readonly removed: Cancellation;
  /** The queue's keys, each with whether its replica has announced that it will requeue. */
  readonly candidates: Map<string, boolean>;
  /** The number of replicas that are between yielding and requeuing. */
  requeuing: number;
  /** The number of replicas that compete for the job, as counted in the fair share. */
  replicas: number;
  isWatched: boolean;
  /** When this replica last yielded or passed on the job. */
  yieldedAt: number;
  /**
   * Set to `replicas` if no other replica accepted the job. The job then stays on this replica until the number of replicas
   * changes.
   */
  pinnedAt: number | undefined;
}

const balancersByHost = new WeakMap<RecipeHost, Map<string, TaskBalancer>>();

export class TaskBalancer {
  readonly #host: RecipeHost;
  readonly #entries = new Map<BalancedJob, Entry>();
  /** The jobs that this replica holds and is not yielding, oldest first. */
  readonly #held = new Set<Entry>();
  readonly #unsampled = new Set<Entry>();
  /** The number of sampled jobs for each number of replicas. */
  readonly #histogram = new Map<number, number>();
  #timer: Timer | undefined;

  /** Namespaces share their client's balancers. */
  static of(host: RecipeHost, kind: "singleton" | "schedule"): TaskBalancer {
    const balancers = balancersByHost.get(host) ?? new Map<string, TaskBalancer>();
    const balancer = balancers.get(kind) ?? new TaskBalancer(host);
    balancersByHost.set(host, balancers.set(kind, balancer));
    return balancer;
  }

  private constructor(host: RecipeHost) {
    this.#host = host;
  }

  add(job: BalancedJob): void {
    const entry: Entry = {
      job,
      removed: new Cancellation(),
      candidates: new Map(),
      requeuing: 0,
      replicas: 1,
      isWatched: false,
      yieldedAt: Number.NEGATIVE_INFINITY,
      pinnedAt: undefined,
    };
    this.#entries.set(job, entry);
    if (this.#entries.size > JOB_WATCHES_MAX) this.#unsampled.add(entry);
    else this.#sample(entry);
  }

  #sample(entry: Entry): void {
    this.#tally(1, 1);
    // A lone job needs no watch.
    if (this.#entries.size === 2) for (const each of this.#entries.values()) this.#watch(each);
    else if (this.#entries.size > 2) this.#watch(entry);
  }

  remove(job: BalancedJob): void {
    const entry = this.#entries.get(job);
    if (entry === undefined) return;
    this.#entries.delete(job);
    this.#held.delete(entry);
    entry.removed.cancel(() => closedError(`job ${job.name}`));
    if (!this.#unsampled.delete(entry)) {
      this.#tally(entry.replicas, -1);
      const [next] = this.#unsampled;
      if (next !== undefined && this.#unsampled.delete(next)) this.#sample(next);
    }
    this.#updateTimer();
  }

  /** Called with the lock held. Returns whether the job should pass to the next replica without starting. */
  shouldPass(job: BalancedJob): boolean {
    const entry = this.#entries.get(job);
    if (entry === undefined || !this.#isFullFor(entry)) return false;
    const now = this.#host.clock.now();
    const hasReturned = now - entry.yieldedAt < job.ttlMs + JOB_REBALANCE_MARGIN_MS;
    if (!hasReturned) entry.yieldedAt = now;
    return !hasReturned;
  }

  /** Called at the start of a tenure. */
  onAccepted(job: BalancedJob): void {
    const entry = this.#entries.get(job);
    if (entry === undefined) return;
    entry.pinnedAt = this.#isFullFor(entry) ? this.#replicasOf(entry) : undefined;
    this.#held.add(entry);
    this.#updateTimer();
  }

  #isFullFor(entry: Entry): boolean {
    return this.#surplus() >= 0 && this.#replicasOf(entry) > 1;
  }

  /** Called at the end of a tenure. */
  onReleased(job: BalancedJob, wasMoved: boolean): void {
    const entry = this.#entries.get(job);
    if (entry === undefined) return;
    if (wasMoved) entry.yieldedAt = this.#host.clock.now();
    this.#held.delete(entry);
    this.#updateTimer();
  }

  /** Returns this replica's average share of one job. */
  #fraction(): number {
    let share = 0;
    for (const [replicas, jobs] of this.#histogram) share += jobs / replicas;
    return share / Math.max(1, this.#entries.size - this.#unsampled.size);
  }

  #surplus(): number {
    return this.#held.size - Math.ceil(this.#fraction() * this.#entries.size - 1e-9);
  }

  #replicasOf(entry: Entry): number {
    return this.#unsampled.has(entry) ? Math.round(1 / this.#fraction()) : entry.replicas;
  }

  #tally(replicas: number, change: number): void {
    const jobs = (this.#histogram.get(replicas) ?? 0) + change;
    if (jobs === 0) this.#histogram.delete(replicas);
    else this.#histogram.set(replicas, jobs);
  }

  /**
   * Rebalance only if a surplus outlasts the TTL. A shorter one may be due to the stale keys of a crashed
   * replica that has restarted, or to a rolling deployment.
   */
  #updateTimer(): void {
    if (this.#surplus() <= 0) {
      this.#timer?.cancel();
      this.#timer = undefined;
    } else if (this.#timer === undefined) {
      let ttlMs = 0;
      for (const { job } of this.#held) ttlMs = Math.max(ttlMs, job.ttlMs);
      this.#rebalanceAfter(ttlMs);
    }
  }

  /** The jitter keeps a retry from always coinciding with a schedule's runs. */
  #rebalanceAfter(ms: number): void {
    const { clock, random } = this.#host;
    this.#timer = clock.setTimer(ms + withJitter(JOB_REBALANCE_MARGIN_MS, random), () => this.#rebalance());
    this.#timer.unref?.();
  }

  #rebalance(): void {
    for (const entry of this.#entries.values()) {
      entry.requeuing = 0;
      if (!this.#unsampled.has(entry)) this.#recount(entry);
    }
    let surplus = this.#surplus();
    for (const entry of [...this.#held].toReversed()) {
      if (surplus <= 0) break;
      const replicas = this.#replicasOf(entry);
      if (replicas === 1 || entry.pinnedAt === replicas || !entry.job.isMovable()) continue;
      this.#held.delete(entry);
      entry.job.move();
      surplus--;
    }
    this.#timer = undefined;
    if (surplus > 0) this.#rebalanceAfter(0);
  }

  #recount(entry: Entry): void {
    this.#tally(entry.replicas, -1);
    entry.replicas = Math.max(1, entry.candidates.size + entry.requeuing);
    this.#tally(entry.replicas, 1);
  }

  #watch(entry: Entry): void {
    if (entry.isWatched || entry.job.scope.isClosed) return;
    entry.isWatched = true;
    const { scope, name } = entry.job;
    const follow = async (): Promise<void> => {
      const watch = scope.client.watch({ prefix: `${name}/` }, { initial: true, ifCompacted: "reset", progressMs: 0 });
      await entry.removed.consumeWatch(watch, (batch) => {
        if (!entry.removed.isCancelled()) this.#apply(entry, batch);
        return false;
      });
    };
    // Watch errors are not reported here, because the job reports any error that also keeps it from running. Until the retry, the
    // job counts as having no other candidates.
    follow().catch(async () => {
      if (entry.removed.isCancelled()) return;
      this.#apply(entry, { kind: "reset", kvs: [], revision: 0, reason: "initial" });
      await entry.removed.sleep(this.#host.clock, entry.job.ttlMs);
      entry.isWatched = entry.removed.isCancelled();
      this.#watch(entry);
    });
  }

  #apply(entry: Entry, batch: WatchBatch): void {
    const { candidates, job } = entry;
    if (batch.kind === "reset") {
      candidates.clear();
      entry.requeuing = 0;
      for (const kv of batch.kvs) if (isCandidate(job.name, kv)) candidates.set(candidateSuffix(job.name, kv), false);
    }
    for (const event of batch.kind === "events" ? batch.events : []) {
      if (event.kind === "delete") {
        const suffix = candidateSuffix(job.name, event);
        if (candidates.get(suffix) === true) entry.requeuing++;
        candidates.delete(suffix);
      } else if (isCandidate(job.name, event.kv)) {
        // A yielding replica rewrites its key first. Otherwise every move would briefly look like a
        // departure, and raise the others' shares just when they decide whether to accept the job.
        candidates.set(candidateSuffix(job.name, event.kv), !event.created);
        if (event.created && entry.requeuing > 0) entry.requeuing--;
      }
    }
    this.#recount(entry);
    this.#updateTimer();
  }
}
