/**
 * Spreads a client's singletons, or its schedules, over the replicas, using only the tasks' lock
 * queues. A task with n candidates adds 1/n to each candidate's fair share. A replica that holds more than
 * its share, rounded up, yields the surplus by requeuing, and a replica that is at its share passes a task
 * on without starting it. A lone task therefore never moves, and replicas without a balancer keep the tasks
 * that they acquire. If there are very many tasks, only a sample is watched, and the others are assumed to
 * have the same number of candidates.
 */
import { withJitter } from "../../../host/time/backoff.ts";
import type { Timer } from "../../../host/time/clock.ts";
import type { WatchBatch } from "../../../client/watch.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { candidateSuffix, isCandidate } from "../../locks/client/lock-keys.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { assert } from "../../../core/assert.ts";

/**
 * A replica yields its surplus tasks after their TTL plus up to this margin, which covers the expiry
 * of a crashed replica's leases. It is also the retry interval while no task can move.
 */
const TASK_REBALANCE_MARGIN_MS = 2_000;
/** Maximum number of singletons, and of schedules, whose queues a client watches to balance them. A watch takes kilobytes. */
export const TASK_WATCHES_MAX = 128;

export interface BalancedTask {
  readonly scope: Scope;
  readonly name: string;
  readonly ttlMs: number;
  /** Returns whether the task, which this replica holds, may be yielded right now. */
  isMovable(): boolean;
  /** Ends the tenure. */
  move(): void;
}

/** A task's entry in its balancer. */
interface Entry {
  readonly task: BalancedTask;
  /** Set while the task's queue is watched. */
  watched: Cancellation | undefined;
  /** The queue's keys, each with whether its replica has announced that it will requeue. Set once it is watched. */
  candidates: Map<string, boolean> | undefined;
  /** The number of replicas that are between yielding and requeuing. */
  requeuing: number;
  /** The number of replicas that compete for the task, as counted in the fair share. */
  replicas: number;
  /** When this replica last yielded or passed on the task. */
  yieldedAt: number;
  /**
   * Set to `replicas` if no other replica accepted the task. The task then stays on this replica until the number of replicas
   * changes.
   */
  pinnedAt: number | undefined;
}

const balancersByHost = new WeakMap<FeatureHost, Map<string, TaskBalancer>>();

export class TaskBalancer {
  readonly #host: FeatureHost;
  readonly #entries = new Map<BalancedTask, Entry>();
  /** The tasks that this replica holds and is not yielding, oldest first. */
  readonly #held = new Set<Entry>();
  readonly #unsampled = new Set<Entry>();
  /** The number of sampled tasks for each number of replicas. */
  readonly #histogram = new Map<number, number>();
  #timer: Timer | undefined;
  #isRefilling = false;

  /** Namespaces share their client's balancers. */
  static of(host: FeatureHost, kind: "singleton" | "schedule"): TaskBalancer {
    return balancersByHost.getOrInsertComputed(host, () => new Map()).getOrInsertComputed(kind, () => new TaskBalancer(host));
  }

  private constructor(host: FeatureHost) {
    this.#host = host;
  }

  add(task: BalancedTask): void {
    const entry: Entry = {
      task,
      watched: undefined,
      candidates: undefined,
      requeuing: 0,
      replicas: 1,
      yieldedAt: Number.NEGATIVE_INFINITY,
      pinnedAt: undefined,
    };
    this.#entries.set(task, entry);
    if (this.#sampleSize > TASK_WATCHES_MAX) this.#unsampled.add(entry);
    else this.#sample(entry);
  }

  get #sampleSize(): number {
    return this.#entries.size - this.#unsampled.size;
  }

  #sample(entry: Entry): void {
    this.#tally(1, 1);
    // A lone task needs no watch.
    if (this.#entries.size === 2) for (const each of this.#entries.values()) this.#watch(each);
    else if (this.#entries.size > 2) this.#watch(entry);
  }

  remove(task: BalancedTask): void {
    const entry = this.#entries.get(task);
    if (entry === undefined) return;
    this.#entries.delete(task);
    this.#held.delete(entry);
    entry.watched?.cancel(() => closedError(`task ${task.name}`));
    if (!this.#unsampled.delete(entry)) this.#tally(entry.replicas, -1);
    if (this.#isRefilling) return;
    this.#isRefilling = true;
    // Tasks often close together, and each would otherwise be sampled just before its own removal.
    void Promise.resolve().then(() => this.#refillSample());
  }

  #refillSample(): void {
    this.#isRefilling = false;
    for (const entry of this.#unsampled) {
      if (this.#sampleSize >= TASK_WATCHES_MAX) break;
      this.#unsampled.delete(entry);
      this.#sample(entry);
    }
    this.#updateTimer();
  }

  /** Called with the lock held. Returns whether the task should pass to the next replica without starting. */
  shouldPass(task: BalancedTask): boolean {
    const entry = this.#entries.get(task);
    if (entry === undefined || !this.#isFullFor(entry)) return false;
    const now = this.#host.clock.now();
    const hasReturned = now - entry.yieldedAt < task.ttlMs + TASK_REBALANCE_MARGIN_MS;
    if (!hasReturned) entry.yieldedAt = now;
    return !hasReturned;
  }

  /** Called at the start of a tenure. */
  onAccepted(task: BalancedTask): void {
    const entry = this.#entries.get(task);
    if (entry === undefined) return;
    entry.pinnedAt = this.#isFullFor(entry) ? this.#replicasOf(entry) : undefined;
    this.#held.add(entry);
    this.#updateTimer();
  }

  #isFullFor(entry: Entry): boolean {
    return this.#surplus() >= 0 && this.#replicasOf(entry) > 1;
  }

  /** Called at the end of a tenure. */
  onReleased(task: BalancedTask, wasMoved: boolean): void {
    const entry = this.#entries.get(task);
    if (entry === undefined) return;
    if (wasMoved) entry.yieldedAt = this.#host.clock.now();
    this.#held.delete(entry);
    this.#updateTimer();
  }

  /** Returns this replica's average share of one task. */
  #fraction(): number {
    let share = 0;
    for (const [replicas, tasks] of this.#histogram) share += tasks / replicas;
    return share / Math.max(1, this.#sampleSize);
  }

  #surplus(): number {
    return this.#held.size - Math.ceil(this.#fraction() * this.#entries.size - 1e-9);
  }

  #replicasOf(entry: Entry): number {
    return this.#unsampled.has(entry) ? Math.round(1 / this.#fraction()) : entry.replicas;
  }

  #tally(replicas: number, change: number): void {
    const tasks = (this.#histogram.get(replicas) ?? 0) + change;
    assert(tasks >= 0, "each sampled task is counted once, under its number of replicas");
    if (tasks === 0) this.#histogram.delete(replicas);
    else this.#histogram.set(replicas, tasks);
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
      for (const { task } of this.#held) ttlMs = Math.max(ttlMs, task.ttlMs);
      this.#rebalanceAfter(ttlMs);
    }
  }

  /** The jitter keeps a retry from always coinciding with a schedule's runs. */
  #rebalanceAfter(ms: number): void {
    const { clock, random } = this.#host;
    this.#timer = clock.setTimer(ms + withJitter(TASK_REBALANCE_MARGIN_MS, random), () => this.#rebalance());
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
      if (replicas === 1 || entry.pinnedAt === replicas || !entry.task.isMovable()) continue;
      this.#held.delete(entry);
      entry.task.move();
      surplus--;
    }
    this.#timer = undefined;
    if (surplus > 0) this.#rebalanceAfter(0);
  }

  #recount(entry: Entry): void {
    this.#tally(entry.replicas, -1);
    entry.replicas = Math.max(1, (entry.candidates?.size ?? 0) + entry.requeuing);
    this.#tally(entry.replicas, 1);
  }

  #watch(entry: Entry): void {
    if (entry.watched !== undefined || entry.task.scope.isClosed) return;
    const watched = (entry.watched = new Cancellation());
    const { scope, name } = entry.task;
    const follow = async (): Promise<void> => {
      const watch = scope.client.watch({ prefix: `${name}/` }, { initial: true, ifCompacted: "reset", progressMs: 0 });
      await watched.consumeWatch(watch, (batch) => {
        if (!watched.isCancelled()) this.#apply(entry, batch);
        return false;
      });
    };
    // Watch errors are not reported here, because the task reports any error that also keeps it from running. Until the retry,
    // the task counts as having no other candidates.
    follow().catch(async () => {
      if (watched.isCancelled()) return;
      this.#apply(entry, { kind: "reset", kvs: [], revision: 0, reason: "initial" });
      await watched.sleep(this.#host.clock, entry.task.ttlMs);
      if (watched.isCancelled()) return;
      entry.watched = undefined;
      this.#watch(entry);
    });
  }

  #apply(entry: Entry, batch: WatchBatch): void {
    const { task } = entry;
    const candidates = (entry.candidates ??= new Map<string, boolean>());
    if (batch.kind === "reset") {
      candidates.clear();
      entry.requeuing = 0;
      for (const kv of batch.kvs) if (isCandidate(task.name, kv)) candidates.set(candidateSuffix(task.name, kv), false);
    }
    for (const event of batch.kind === "events" ? batch.events : []) {
      if (event.kind === "delete") {
        const suffix = candidateSuffix(task.name, event);
        if (candidates.get(suffix) === true) entry.requeuing++;
        candidates.delete(suffix);
      } else if (isCandidate(task.name, event.kv)) {
        // A yielding replica rewrites its key first. Otherwise every move would briefly look like a
        // departure, and raise the others' shares just when they decide whether to accept the task.
        candidates.set(candidateSuffix(task.name, event.kv), !event.created);
        if (event.created && entry.requeuing > 0) entry.requeuing--;
      }
    }
    this.#recount(entry);
    this.#updateTimer();
  }
}
