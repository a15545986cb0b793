/**
 * Client workloads for a cluster under fault injection. They run in the test process, so killing a
 * member loses no recorded history. Each call goes to a running member.
 *
 *   registers   puts, deletions, swaps and reads, half of them through the etcd client port
 *   bank        transfers between accounts, which preserve the total
 *   counters    swaps, retried until one succeeds
 *   lists       each element is appended with a swap
 *   locks       a leased key, whose holder writes to a register while it holds the lock
 *   leases      keys that expire, or whose lease is renewed or revoked
 *   watches     resumed from history on another member whenever they end
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { Consistency, Txn } from "d-engine";
import type { Operation, OperationBody, ReadValue } from "../simulation/checkers/history.ts";
import type { WatchRecord } from "../simulation/checkers/watch-checker.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { BANK_ACCOUNT_PREFIX, parseAmount, balance, COUNTER_PREFIX, TXN_PREFIX } from "../simulation/workloads/bank.ts";
import type { PerformResult } from "../support/node-commands.ts";
import { NodeCommandError } from "../support/process-cluster.ts";
import { recordCall } from "../support/recorded-clients.ts";
import { ChaosEtcdClient, isSupportedByEtcdClient } from "./etcd-client.ts";
import type { MemberCommand, WatchNotification } from "./member-protocol.ts";
import type { ChaosMember, ChaosMembers } from "./members.ts";

const REGISTERS = 8;
const ACCOUNT_COUNT = 5;
const INITIAL_BALANCE = 100;
/** The sum of all accounts. */
export const TOTAL_BALANCE: number = ACCOUNT_COUNT * INITIAL_BALANCE;
export const LIST_PREFIX = "list/";
/** A list that reaches this length rolls over to the next one. */
const LIST_CHARACTERS_MAX = 600;
export const LOCK_PREFIX = "lock/";
export const LEASE_PREFIX = "lease/";
const LEASE_MS_MAX = 3_000;
const FILL_BYTES = 100_000;
const FILL_INTERVAL_MS = 500;
const PAUSE_MS_MAX = 40;
const CONSISTENCIES: readonly Consistency[] = ["linearizable", "linearizable", "lease", "eventual"];

const now = (): number => performance.now();

/** A lease, and what its holder knows about it. */
export interface LeaseRecord {
  /** The attached key and its value, which is unique across all keys. */
  readonly key: string;
  readonly value: string;
  readonly ttlMs: number;
  /** When the lease was requested or last renewed. */
  readonly grantedAt: number;
  /** The last time at which the holder could rely on the lease, or 0 if it never could. */
  heldAt: number;
  /** When the key's put was acknowledged. */
  readonly attachedAt: number;
  /** When revocation of the lease was requested. */
  revokedAt: number;
}

/** Everything that the clients of a run have recorded. */
export interface History {
  readonly operations: Operation[];
  readonly watches: WatchRecord[];
  readonly leases: LeaseRecord[];
}

/** One logical watch, served by several members in succession. */
interface ResumableWatch {
  readonly record: WatchRecord;
  /** The watch ID on the current member. */
  id: number;
  /** Called when the current member stops serving it. */
  onEnd: () => void;
}

export class ChaosClients {
  readonly history: History = { operations: [], watches: [], leases: [] };
  readonly #members: ChaosMembers;
  readonly #random: SimRandom;
  readonly #etcdClients = new Map<string, ChaosEtcdClient>();
  readonly #activeWatches = new Set<ResumableWatch>();
  readonly #running: Promise<void>[] = [];
  readonly #watchLoops: Promise<void>[] = [];
  #isStopped = false;
  #isClosed = false;
  #lastValueId = 0;
  #lastWatchId = 0;

  constructor(members: ChaosMembers, random: SimRandom) {
    this.#members = members;
    this.#random = random;
  }

  /** Starts two clients of each kind, so that they contend. */
  start(): void {
    for (const count of [1, 2]) {
      this.#run(`register${count}`, (name) => this.#register(name));
      this.#run(`bank${count}`, (name) => this.#transfer(name));
      this.#run(`counter${count}`, (name) => this.#increment(name));
      this.#run(`list${count}`, (name) => this.#append(name));
      this.#run(`lock${count}`, (name) => this.#lock(name));
      this.#run(`lease${count}`, (name) => this.#lease(name));
    }
    this.#run("filler", (name) => this.#fill(name));
    for (const prefix of ["key/", TXN_PREFIX, LIST_PREFIX, LOCK_PREFIX, LEASE_PREFIX])
      this.#watchLoops.push(this.#runWatch(prefix));
  }

  /** Opens the bank accounts and writes enough data to make snapshots slow. */
  async prepare(megabytes: number): Promise<void> {
    const puts = Array.from({ length: ACCOUNT_COUNT }, () => balance(INITIAL_BALANCE, this.#uniqueValue("open")));
    await this.#txn(
      "open",
      { success: puts.map((value, i) => ({ put: `${BANK_ACCOUNT_PREFIX}${i}`, value })) },
      { prefix: TXN_PREFIX, puts },
    );
    for (let i = 0; i < megabytes; i++) {
      const value = this.#uniqueValue("large").padEnd(1_000_000, ".");
      await this.call("large", { kind: "put", key: `large/${i}`, value, ttlMs: undefined });
    }
  }

  /** Resolves once no client has a call in flight. The watches continue. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#running);
  }

  /** Waits until all watches have caught up to this revision, and returns those that timed out. */
  async finishWatches(revision: number, timeoutMs: number): Promise<readonly WatchRecord[]> {
    const deadline = now() + timeoutMs;
    const lagging = (): readonly WatchRecord[] =>
      [...this.#activeWatches].map(({ record }) => record).filter((record) => nextRevision(record) <= revision);
    while (lagging().length > 0 && now() < deadline) await sleep(50);
    return lagging();
  }

  /** Stops everything that is still running. In-flight calls must complete on their own. */
  async close(): Promise<void> {
    this.#isStopped = true;
    this.#isClosed = true;
    for (const { onEnd } of this.#activeWatches) onEnd();
    await Promise.all([...this.#etcdClients.values()].map((client) => client.close()));
    await Promise.all([...this.#running, ...this.#watchLoops]);
  }

  /** Makes and records one call through any running member. */
  async call(
    client: string,
    body: OperationBody,
    {
      consistency = "linearizable",
      member,
    }: { readonly consistency?: Consistency; readonly member?: ChaosMember | undefined } = {},
  ): Promise<Operation> {
    const target = member ?? (await this.#anyMember());
    const { node } = target;
    const viaEtcdApi = member === undefined && isSupportedByEtcdClient(body) && this.#random.chance(0.5);
    const origin = { client: viaEtcdApi ? `${client} (etcd)` : client, node: `${target.name}/${node?.pid}`, body, consistency };
    return recordCall(this.history.operations, origin, async () => {
      if (node === undefined)
        throw new NodeCommandError({ code: "GONE", mayHaveApplied: false, message: `${target.name} is not running` });
      return viaEtcdApi
        ? this.#etcdClient(target).perform(body, consistency)
        : node.request<PerformResult>({ kind: "perform", body, consistency });
    });
  }

  #etcdClient({ clientAddress }: ChaosMember): ChaosEtcdClient {
    const client = this.#etcdClients.get(clientAddress) ?? new ChaosEtcdClient(clientAddress);
    this.#etcdClients.set(clientAddress, client);
    return client;
  }

  async #anyMember(): Promise<ChaosMember> {
    for (;;) {
      const { open, all } = this.#members;
      if (open.length > 0) return this.#random.pick(open);
      // At shutdown no member is running, so pick any and let the call fail.
      if (this.#isClosed) return this.#random.pick(all);
      await sleep(20);
    }
  }

  #uniqueValue(client: string): string {
    this.#lastValueId += 1;
    return `${client}-${this.#lastValueId}`;
  }

  #run(name: string, step: (name: string) => Promise<void>): void {
    const run = async (): Promise<void> => {
      while (!this.#isStopped) {
        await step(name);
        await sleep(this.#random.below(PAUSE_MS_MAX));
      }
    };
    this.#running.push(run());
  }

  /** Grows the log, so that a member that was down for a few seconds needs a snapshot. */
  async #fill(name: string): Promise<void> {
    await this.call(name, {
      kind: "put",
      key: "large/filler",
      value: this.#uniqueValue(name).padEnd(FILL_BYTES, "."),
      ttlMs: undefined,
    });
    await sleep(FILL_INTERVAL_MS);
  }

  async #register(name: string): Promise<void> {
    const random = this.#random;
    const key = `key/${random.below(REGISTERS)}`;
    const consistency = random.pick(CONSISTENCIES);
    const draw = random.below(10);
    if (draw < 3) await this.call(name, { kind: "put", key, value: this.#uniqueValue(name), ttlMs: undefined });
    else if (draw < 4) await this.call(name, { kind: "delete", key });
    else if (draw < 6) {
      const current = await this.#get(name, key, consistency);
      if (current !== undefined)
        await this.call(name, { kind: "compareAndSwap", key, expected: current.value, value: this.#uniqueValue(name) });
    } else if (draw < 7) await this.call(name, { kind: "range", prefix: "key/", limit: 0 }, { consistency });
    else await this.#get(name, key, consistency);
  }

  /** Returns undefined if there was no response. */
  async #get(client: string, key: string, consistency: Consistency = "linearizable"): Promise<ReadValue | undefined> {
    const { outcome, body } = await this.call(client, { kind: "get", keys: [key] }, { consistency });
    return outcome === "ok" && body.kind === "get" ? body.values?.[0] : undefined;
  }

  async #txn(
    client: string,
    txn: Txn,
    { prefix, puts }: { readonly prefix: string; readonly puts: readonly string[] },
  ): Promise<Operation> {
    return this.call(client, { kind: "txn", prefix, txn, puts });
  }

  async #transfer(name: string): Promise<void> {
    const random = this.#random;
    const keys = random.shuffle(Array.from({ length: ACCOUNT_COUNT }, (_, i) => `${BANK_ACCOUNT_PREFIX}${i}`)).slice(0, 2);
    const { outcome, body } = await this.call(name, { kind: "get", keys }, { consistency: random.pick(CONSISTENCIES) });
    const [from, to] = outcome === "ok" && body.kind === "get" ? (body.values ?? []) : [];
    if (from?.value === undefined || to?.value === undefined) return;
    const amount = random.below(parseAmount(from.value) + 1);
    const puts = [
      balance(parseAmount(from.value) - amount, this.#uniqueValue(name)),
      balance(parseAmount(to.value) + amount, this.#uniqueValue(name)),
    ] as const;
    const compare = [from, to].map(({ key, modRevision }) => ({ key, modRevision }));
    const success = [
      { put: from.key, value: puts[0] },
      { put: to.key, value: puts[1] },
    ];
    await this.#txn(
      name,
      { compare, success, failure: [{ range: { prefix: BANK_ACCOUNT_PREFIX } }] },
      { prefix: TXN_PREFIX, puts },
    );
  }

  /** Increments a counter, retrying until a swap succeeds or its outcome is unknown. */
  async #increment(name: string): Promise<void> {
    const key = `${COUNTER_PREFIX}${this.#random.below(2)}`;
    while (!this.#isStopped) {
      const current = await this.#get(name, key, this.#random.pick(CONSISTENCIES));
      if (current === undefined) continue;
      const value = balance((current.value === undefined ? 0 : parseAmount(current.value)) + 1, this.#uniqueValue(name));
      const { outcome, body } = await this.call(name, { kind: "compareAndSwap", key, expected: current.value, value });
      if (outcome === "unknown" || (body.kind === "compareAndSwap" && body.swapped === true)) return;
    }
  }

  /** Appends an element to the last list, retrying until a swap succeeds. */
  async #append(name: string): Promise<void> {
    for (let list = 0; !this.#isStopped;) {
      const key = `${LIST_PREFIX}${list}`;
      const current = await this.#get(name, key);
      if (current === undefined) continue;
      const { value: elements } = current;
      if (elements !== undefined && elements.length > LIST_CHARACTERS_MAX) {
        list += 1;
        continue;
      }
      const value = [...(elements === undefined ? [] : [elements]), this.#uniqueValue(name)].join(" ");
      const { body, outcome } = await this.call(name, { kind: "compareAndSwap", key, expected: elements, value });
      if (outcome === "unknown" || (body.kind === "compareAndSwap" && body.swapped === true)) return;
    }
  }

  /**
   * Sends a command to one member, which responds late if it is paused. Returns undefined if there
   * is no response.
   */
  async #request<T>(member: ChaosMember, command: MemberCommand): Promise<T | undefined> {
    try {
      return await member.process?.request<T>(command);
    } catch (error) {
      if (!(error instanceof NodeCommandError)) throw error;
      return undefined;
    }
  }

  /** Attaches a key to a new lease. Returns undefined on failure. */
  async #attach(
    name: string,
    member: ChaosMember,
    { key, ttlMs, keepAlive }: { readonly key: string; readonly ttlMs: number; readonly keepAlive: boolean },
  ): Promise<{ readonly id: string; readonly record: LeaseRecord } | undefined> {
    const grantedAt = now();
    const id = await this.#request<string>(member, { kind: "grant", ttlMs, keepAlive });
    if (id === undefined) return undefined;
    const value = this.#uniqueValue(name);
    const { outcome, body, end } = await this.call(
      name,
      { kind: "compareAndSwap", key, expected: undefined, value, lease: id },
      { member },
    );
    if (outcome !== "ok" || body.kind !== "compareAndSwap" || body.swapped !== true) {
      await this.#request(member, { kind: "release", lease: id, mode: outcome === "unknown" ? "abandon" : "revoke" });
      return undefined;
    }
    const record: LeaseRecord = { key, value, ttlMs, grantedAt, heldAt: 0, attachedAt: end, revokedAt: Number.POSITIVE_INFINITY };
    this.history.leases.push(record);
    return { id, record };
  }

  /** Returns whether the holder can still rely on the lease, and records the time if so. */
  async #isHeld(member: ChaosMember, lease: string, record: LeaseRecord): Promise<boolean> {
    const requestedAt = now();
    const isHeld = (await this.#request<boolean>(member, { kind: "isHeld", lease })) === true;
    if (isHeld) record.heldAt = requestedAt;
    return isHeld;
  }

  async #release(member: ChaosMember, lease: string, record: LeaseRecord): Promise<void> {
    if (this.#random.chance(0.3)) {
      await this.#request(member, { kind: "release", lease, mode: "abandon" });
      return;
    }
    record.revokedAt = now();
    await this.#request(member, { kind: "release", lease, mode: "revoke" });
  }

  /** Acquires a lock, writes to its register while holding it, and releases it. */
  async #lock(name: string): Promise<void> {
    const random = this.#random;
    const member = await this.#anyMember();
    const lock = `${LOCK_PREFIX}${random.below(2)}/`;
    const held = await this.#attach(name, member, {
      key: `${lock}holder`,
      ttlMs: 1_000 + random.below(LEASE_MS_MAX - 1_000),
      keepAlive: true,
    });
    if (held === undefined) {
      await sleep(random.below(200));
      return;
    }
    for (let writes = 2 + random.below(8); writes > 0 && (await this.#isHeld(member, held.id, held.record)); writes--) {
      const value = `${held.record.value}:${this.#uniqueValue(name)}`;
      const txn = { compare: [{ key: `${lock}holder`, value: held.record.value }], success: [{ put: `${lock}register`, value }] };
      await this.#txn(name, txn, { prefix: lock, puts: [value] });
    }
    await this.#release(member, held.id, held.record);
  }

  /** Attaches a key to a lease that is either never renewed or kept alive by the member for a while. */
  async #lease(name: string): Promise<void> {
    const random = this.#random;
    const member = await this.#anyMember();
    const keepAlive = random.chance(0.5);
    const key = `${LEASE_PREFIX}${this.#uniqueValue(name)}`;
    const held = await this.#attach(name, member, { key, ttlMs: 500 + random.below(LEASE_MS_MAX - 500), keepAlive });
    if (held === undefined) return;
    for (let checks = random.below(10); checks > 0 && (await this.#isHeld(member, held.id, held.record)); checks--)
      await sleep(100);
    await this.#release(member, held.id, held.record);
  }

  /** Receives the members' watch notifications. */
  onNotification(notification: WatchNotification): void {
    const watch = [...this.#activeWatches].find(({ id }) => id === notification.watch);
    if (watch === undefined) return;
    if ("batch" in notification) {
      watch.record.batches.push(notification.batch);
      return;
    }
    // A recently joined member may lack part of the history, in which case another one takes over.
    watch.onEnd();
  }

  async #runWatch(prefix: string): Promise<void> {
    const record: WatchRecord = {
      watcher: `watch on ${prefix}`,
      node: "any",
      prefix,
      fromRevision: 2,
      prevKv: true,
      only: undefined,
      ifCompacted: "throw",
      initial: false,
      batches: [],
      compactRevision: undefined,
      isLive: true,
    };
    this.history.watches.push(record);
    const watch: ResumableWatch = { record, id: 0, onEnd: () => {} };
    this.#activeWatches.add(watch);
    while (!this.#isClosed) {
      const member = await this.#anyMember();
      const { node } = member;
      // The next member restarts a partially received revision from its first event.
      while (hasPartialRevision(record)) record.batches.pop();
      const fromRevision = nextRevision(record);
      watch.id = this.#lastWatchId += 1;
      const ended = new Promise<void>((resolve) => (watch.onEnd = resolve));
      const startRevision = await this.#request<number>(member, { kind: "follow", watch: watch.id, prefix, fromRevision });
      const durationMs = 500 + this.#random.below(8_000);
      const waitForSwitch = async (): Promise<void> => {
        for (const deadline = now() + durationMs; now() < deadline && node?.isRunning === true;) await sleep(50);
        // Stay on the last member, or the watch would never catch up.
        while (this.#isStopped && !this.#isClosed && node?.isRunning === true) await sleep(50);
      };
      if (startRevision !== undefined) await Promise.race([ended, waitForSwitch()]);
      const { id } = watch;
      watch.id = 0;
      await this.#request(member, { kind: "unfollow", watch: id });
    }
  }
}

function hasPartialRevision({ batches }: WatchRecord): boolean {
  const last = batches.at(-1);
  return last?.kind === "events" && last.more;
}

/** Returns the first revision that the watch has not fully received. */
function nextRevision({ batches, fromRevision }: WatchRecord): number {
  const last = batches.at(-1);
  if (last === undefined) return fromRevision;
  return last.kind === "events" && last.more ? last.revision : last.revision + 1;
}
