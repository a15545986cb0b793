/** The replicas of a round, their bucket and their load, with the means to wait for what the guarantees promise. */
import { appendFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { CheckFailure, isWrite } from "../../simulation/checkers/history.ts";
import { LOADING_MS_MAX, REJOIN_MS_MAX, SERVICE_MS_MAX, TICK_MS } from "./limits.ts";
import { contendForLock, runCalls } from "./load.ts";
import { createFacts, lastRedundantAt, type Facts } from "./oracle.ts";
import type { RoundStore } from "./regional-bucket.ts";
import { Replica, type Boot, type ReplicaContext } from "./replica.ts";
import type { RoundKind } from "./schedule.ts";

export class Deployment implements ReplicaContext {
  readonly directory: string;
  readonly facts: Facts = createFacts();
  readonly bucket: RoundStore;
  readonly synchronousForMs: number;
  /** Two, and for a while a twin. */
  replicas: readonly Replica[] = [];
  /** How long each wait for an acknowledged write took. */
  readonly serviceMs: number[] = [];
  readonly #all: Replica[] = [];
  readonly #calls: Promise<void>[] = [];
  readonly #errors: unknown[] = [];
  readonly #timer = setInterval(() => this.#probe(), TICK_MS);
  #isLoadStopped = false;
  #isClosed = false;

  constructor(directory: string, bucket: RoundStore, age: RoundKind["age"]) {
    this.synchronousForMs = { young: 600_000, lone: 1, old: 0 }[age];
    this.bucket = bucket;
    this.directory = directory;
  }

  get restarts(): number {
    return this.#all.reduce((sum, { restarts }) => sum + restarts, 0);
  }

  log(text: string): void {
    if (!this.#isClosed) appendFileSync(path.join(this.directory, "round.log"), `${Math.round(performance.now())} ${text}\n`);
  }

  onError(error: unknown): void {
    this.#errors.push(error);
  }

  onOpen(boot: Boot): void {
    // So that a kill can follow at once.
    this.#probe();
    this.#calls.push(runCalls(boot, this.facts, () => this.#isLoadStopped));
    contendForLock(boot, this.facts, () => this.#isLoadStopped).catch((error: unknown) => this.onError(error));
  }

  /** Adds a replica with an empty disk, without starting it. */
  async add(region: number): Promise<Replica> {
    const bucket = await this.bucket.openEndpoint(region);
    const replica = new Replica(`r${this.#all.length + 1}`, { region, bucket }, this);
    this.#all.push(replica);
    this.replicas = [...this.replicas, replica];
    return replica;
  }

  remove(replica: Replica): Promise<void> {
    this.replicas = this.replicas.filter((each) => each !== replica);
    return replica.retire();
  }

  /** Records a fault as active while `inject` runs, and for `settleMs` more. */
  async during(settleMs: number, inject: () => Promise<void>): Promise<void> {
    const fault = { from: performance.now(), to: Number.POSITIVE_INFINITY };
    this.facts.faults.push(fault);
    await inject();
    fault.to = performance.now() + settleMs;
  }

  /** Returns whether the condition became true in time. */
  async poll(timeoutMs: number, condition: () => boolean): Promise<boolean> {
    // A process that fails at every start is loading most of the time.
    const latest = performance.now() + timeoutMs + 2 * LOADING_MS_MAX;
    for (let remainingMs = timeoutMs; ;) {
      if (this.#errors.length > 0) throw this.#errors[0];
      if (condition()) return true;
      const now = performance.now();
      if (remainingMs < 0 || now > latest || this.#isClosed) return false;
      await sleep(TICK_MS / 4);
      if (!this.replicas.some(({ boot }) => boot?.isLoading)) remainingMs -= performance.now() - now;
    }
  }

  async expect(expectation: string, timeoutMs: number, condition: () => boolean): Promise<void> {
    if (!(await this.poll(timeoutMs, condition)))
      throw new CheckFailure("recovery", `waited ${timeoutMs / 1_000} s in vain until ${expectation}`);
  }

  /** Returns whether a write that was called after `since` has been acknowledged, by this replica or by any. */
  hasServed(since: number, replica?: Replica): boolean {
    return this.facts.operations.some(
      ({ call, outcome, body, node }) =>
        call > since && outcome === "ok" && isWrite(body) && (replica === undefined || node === replica.boot?.name),
    );
  }

  async expectService(replica?: Replica, since: number = performance.now()): Promise<void> {
    await this.expect(`${replica?.name ?? "a replica"} acknowledges a write`, SERVICE_MS_MAX, () =>
      this.hasServed(since, replica),
    );
    this.serviceMs.push(performance.now() - since);
  }

  /** Resolves at the first sample in which both are ready. */
  expectRedundancy(): Promise<void> {
    const since = performance.now();
    return this.expect("both replicas are ready", REJOIN_MS_MAX, () => lastRedundantAt(this.facts) > since);
  }

  async stopLoad(): Promise<void> {
    this.#isLoadStopped = true;
    await Promise.all(this.#calls);
  }

  /** Kills the processes before it returns, so it also works in an exit handler. */
  async close(): Promise<void> {
    this.#isClosed = this.#isLoadStopped = true;
    clearInterval(this.#timer);
    await Promise.all(this.#all.map((replica) => replica.retire()));
    await this.bucket.close?.();
  }

  #probe(): void {
    const at = performance.now();
    for (const replica of this.replicas) replica.probe(at).catch((error: unknown) => this.onError(error));
  }
}
