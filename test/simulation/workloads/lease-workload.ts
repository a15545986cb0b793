/**
 * Simulated lease holders. Each grants a lease and attaches a few keys, then keeps it alive, renews
 * it manually, revokes it or lets it expire, and starts over with a new lease. Everything is
 * recorded for the checks in lease-history.ts.
 */
import type { Client } from "../../../src/client/client.ts";
import { EngineError } from "../../../src/errors.ts";
import type { Operation } from "../checkers/history.ts";
import { LEASE_PREFIX, type LeaseHistory, type LeaseRecord } from "../checkers/lease-history.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import type { Workload } from "./workload.ts";
import type { FaultyProcess } from "../../../src/testing/test/faulty-process.ts";

export interface LeasePlan {
  /** Number of holders colocated with each node. */
  readonly holdersPerNode: number;
  readonly minTtlMs: number;
  readonly maxTtlMs: number;
  /** Fraction of leases that the node keeps alive automatically. */
  readonly keepAliveShare: number;
  /** Fractions of the other leases that are renewed manually for a while, or revoked. The rest expire. */
  readonly renewedShare: number;
  readonly revokedShare: number;
}

interface HolderNode {
  readonly name: string;
  readonly boot: number;
  readonly process: FaultyProcess;
  readonly client: Client;
}

export class LeaseWorkload {
  readonly #workload: Workload;
  readonly #history: LeaseHistory;
  readonly #plan: LeasePlan;
  readonly #random: SimRandom;
  #labels = 0;

  constructor(options: {
    readonly workload: Workload;
    readonly history: LeaseHistory;
    readonly plan: LeasePlan;
    readonly random: SimRandom;
  }) {
    this.#workload = options.workload;
    this.#history = options.history;
    this.#plan = options.plan;
    this.#random = options.random;
  }

  /** Starts holders in a node's process. They run as long as it lives. */
  attach(node: HolderNode): void {
    for (let count = 0; count < this.#plan.holdersPerNode; count++) this.#scheduleNext(node);
  }

  /** Stops all renewals, so that all leases expire. */
  stop(): void {
    for (const record of this.#history.records) {
      record.isAbandoned = true;
      if (record.process.alive) record.lease?.abandon();
    }
  }

  #scheduleNext(node: HolderNode): void {
    const pauseMs = 20 + this.#random.below(300);
    node.process.applicationClock.setTimer(pauseMs, () => {
      if (this.#workload.isStopped) return;
      this.#hold(node).then(
        () => this.#scheduleNext(node),
        (error: unknown) => {
          // Faults are expected to fail calls, but a correct engine never returns these codes.
          if (!EngineError.is(error) || error.code === "INVALID_ARGUMENT" || error.code === "INTERNAL")
            this.#workload.unexpected.push(error as Error);
          this.#scheduleNext(node);
        },
      );
    });
  }

  async #hold(node: HolderNode): Promise<void> {
    const random = this.#random;
    const { minTtlMs, maxTtlMs, keepAliveShare, renewedShare, revokedShare } = this.#plan;
    const { process, client } = node;
    const ttlMs = minTtlMs + random.below(maxTtlMs - minTtlMs + 1);
    const record: LeaseRecord = {
      label: `${LEASE_PREFIX}l${++this.#labels}`,
      ttlMs,
      isKeptAlive: random.chance(keepAliveShare),
      process,
      calledAt: this.#workload.now(),
      respondedAt: undefined,
      lease: undefined,
      renewals: [],
      hasIndeterminateRenewal: false,
      revokeCalledAt: undefined,
      attachedAt: undefined,
      isAbandoned: false,
      endedAt: undefined,
    };
    const { timeoutMs } = this.#workload.options;
    const roll = random.fraction();
    const keys = 1 + random.below(3);
    this.#history.add(record);
    record.lease = await client.lease({ ttlMs, keepAlive: record.isKeptAlive, timeoutMs });
    record.respondedAt = this.#workload.now();
    await Promise.all(Array.from({ length: keys }, (_, key) => this.#put(node, record, key)));
    if (record.isKeptAlive) {
      await this.#sleep(node, random.below(4 * ttlMs));
      if (this.#workload.isStopped) return;
      if (random.chance(0.3)) {
        record.isAbandoned = true;
        record.lease.abandon();
      } else await this.#revoke(record);
      return;
    }
    if (roll < renewedShare) {
      for (let times = 1 + random.below(4); times > 0; times--) {
        await this.#sleep(node, random.below(ttlMs));
        if (!(await this.#renew(record, client))) break;
      }
    } else if (roll < renewedShare + revokedShare) {
      await this.#sleep(node, random.below(ttlMs));
      await this.#revoke(record);
    } else if (random.chance(0.5)) {
      // The lease has expired by now, so a late renewal must not find it alive.
      await this.#sleep(node, 2 * ttlMs);
      await this.#renew(record, client);
    }
  }

  #put(node: HolderNode, record: LeaseRecord, number: number): Promise<void> {
    const { lease, label } = record;
    const key = `${label}/${number}`;
    const value = this.#workload.uniqueValue(`holder@${node.name}`);
    const operation: Operation = {
      client: `holder@${node.name}`,
      node: `${node.name}#${node.boot}`,
      call: this.#workload.now(),
      body: { kind: "put", key, value, ttlMs: undefined, lease: lease!.id },
      consistency: "linearizable",
      outcome: "unknown",
      end: Number.POSITIVE_INFINITY,
      revision: undefined,
    };
    return this.#workload.record(operation, async () => {
      const { revision } = await node.client.put(key, value, { lease: lease!, timeoutMs: this.#workload.options.timeoutMs });
      record.attachedAt ??= this.#workload.now();
      return revision;
    });
  }

  async #renew(record: LeaseRecord, client: Client): Promise<boolean> {
    const calledAt = this.#workload.now();
    try {
      await client.leases.renew(record.lease!.id, { timeoutMs: this.#workload.options.timeoutMs });
      record.renewals.push(calledAt);
      return true;
    } catch (error) {
      if (EngineError.is(error, "NOT_FOUND")) return false;
      record.hasIndeterminateRenewal = true;
      throw error;
    }
  }

  async #revoke(record: LeaseRecord): Promise<void> {
    record.revokeCalledAt = this.#workload.now();
    await record.lease!.revoke({ timeoutMs: this.#workload.options.timeoutMs });
  }

  #sleep(node: HolderNode, ms: number): Promise<void> {
    return new Promise((resolve) => void node.process.applicationClock.setTimer(ms, resolve));
  }
}
