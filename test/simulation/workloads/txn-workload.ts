/**
 * Simulated clients that go beyond plain calls. They run transactions, including nested ones, and
 * transfers that preserve the account total. They update counters, compact history, and issue
 * ranges, counts and scans with all options, including historical and bounded-staleness reads.
 * Their keys share a dedicated prefix, and every call is recorded for the checks.
 */
import type { Consistency } from "../../../src/protocol/messages.ts";
import type { RangeResult, KeyMeta, KeyValue } from "../../../src/client/kv.ts";
import type { Op, Txn, TxnResult } from "../../../src/client/transaction.ts";
import {
  CheckFailure,
  type Operation,
  type OperationBody,
  type ReadValue,
  type ReferenceOpResult,
  type ReferenceRangeOptions,
  type ReferenceTxnResult,
} from "../checkers/history.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import { BANK_ACCOUNT_PREFIX, parseAmount, balance, COUNTER_PREFIX, sumBalances, TXN_PREFIX } from "./bank.ts";
import { TXN_KEYS, OLD_KEYS, TxnGenerator } from "./txn-generator.ts";
import { readValue, type Workload, type WorkloadNode } from "./workload.ts";

export interface TxnPlan {
  readonly clientsPerNode: number;
  /** Mean delay between a response and the same client's next call. */
  readonly thinkMs: number;
  readonly keys: number;
  readonly accounts: number;
  /** Fractions of all calls. The rest are reads. */
  readonly transferShare: number;
  readonly txnShare: number;
  readonly updateShare: number;
  readonly incrementShare?: number;
  readonly plainShare: number;
  readonly compactShare: number;
  /** Fractions of the reads. */
  readonly pastShare: number;
  readonly eventualShare: number;
  readonly leaseShare: number;
  readonly watchesPerNode: number;
}

/** The opening balance of each account. */
const OPENING_BALANCE = 100;
/** Clocks are rounded to whole milliseconds in several places. */
const ROUNDING_MS = 3;
const COUNTER_KEYS = 2;

export class TxnWorkload {
  readonly #workload: Workload;
  readonly #plan: TxnPlan;
  readonly #random: SimRandom;
  readonly #generator: TxnGenerator;
  readonly #drift: number;
  /**
   * The requested compaction revisions, and when they were requested. History before them may be
   * missing even if it is not old.
   */
  readonly compactions: { readonly revision: number; readonly at: number }[] = [];
  #clients = 0;
  #increments = 0;
  readonly #revision: () => number;

  constructor(options: {
    readonly workload: Workload;
    readonly plan: TxnPlan;
    readonly random: SimRandom;
    readonly clockDrift: number;
    readonly revision: () => number;
  }) {
    this.#workload = options.workload;
    this.#plan = options.plan;
    this.#random = options.random;
    this.#revision = options.revision;
    const { random, revision, workload, plan } = options;
    const { keys, accounts } = plan;
    this.#generator = new TxnGenerator({
      random,
      revision,
      keys,
      accounts,
      uniqueValue: (client) => workload.uniqueValue(client),
    });
    this.#drift = options.clockDrift;
  }

  /** The sum of all accounts, once they are open. */
  get total(): number {
    return this.#plan.accounts * OPENING_BALANCE;
  }

  attach(node: WorkloadNode): void {
    for (let count = 0; count < this.#plan.clientsPerNode; count++) this.#scheduleNext(node, `t${++this.#clients}@${node.name}`);
    for (let count = 0; count < this.#plan.watchesPerNode; count++)
      this.#workload.watch(node, this.#random, [TXN_PREFIX, BANK_ACCOUNT_PREFIX, BANK_ACCOUNT_PREFIX, COUNTER_PREFIX]);
  }

  #scheduleNext(node: WorkloadNode, client: string): void {
    const pauseMs = -Math.log(1 - this.#random.fraction()) * this.#plan.thinkMs;
    node.process.applicationClock.setTimer(pauseMs, () => {
      if (this.#workload.isStopped) return;
      this.#call(new Caller(this.#workload, node, client)).then(
        () => this.#scheduleNext(node, client),
        (error: unknown) => this.#workload.unexpected.push(error as Error),
      );
    });
  }

  #call(caller: Caller): Promise<void> {
    const { transferShare, txnShare, updateShare, incrementShare = 0, plainShare, compactShare } = this.#plan;
    let roll = this.#random.fraction();
    if ((roll -= transferShare) < 0) return this.#transfer(caller);
    if ((roll -= txnShare) < 0) return this.#txn(caller, this.#generator.txn(caller.name));
    if ((roll -= updateShare) < 0) return this.#update(caller);
    if ((roll -= incrementShare) < 0) return this.#increment(caller);
    if ((roll -= plainShare) < 0) return this.#write(caller);
    if ((roll -= compactShare) < 0) return this.#compact(caller);
    return this.#read(caller);
  }
  #write(caller: Caller): Promise<void> {
    const key = this.#random.chance(0.3)
      ? `${OLD_KEYS}${this.#random.below(6)}`
      : `${TXN_KEYS}${this.#random.below(this.#plan.keys)}`;
    const { client, timeoutMs } = caller;
    if (this.#random.chance(0.7)) {
      const value = this.#workload.uniqueValue(caller.name);
      return caller.record(
        { kind: "put", key, value, ttlMs: undefined },
        {},
        async () => (await client.put(key, value, { timeoutMs })).revision,
      );
    }
    const body: OperationBody & { readonly kind: "delete" } = { kind: "delete", key };
    return caller.record(body, {}, async () => {
      const { deleted, revision } = await client.delete(key, { timeoutMs });
      body.deleted = deleted;
      return revision;
    });
  }

  /** Adds one to a counter. The value starts with the count. */
  #update(caller: Caller): Promise<void> {
    const key = `${COUNTER_PREFIX}${this.#random.below(COUNTER_KEYS)}`;
    const { client, timeoutMs } = caller;
    const body: OperationBody & { readonly kind: "update" } = { kind: "update", key, attempts: [] };
    return caller.record(body, {}, async () => {
      const result = await client.update(
        key,
        (current) => {
          const value = balance(
            (current === undefined ? 0 : parseAmount(current.text())) + 1,
            this.#workload.uniqueValue(caller.name),
          );
          body.attempts.push({ value, modRevision: current?.modRevision ?? 0 });
          return value;
        },
        { timeoutMs },
      );
      return result?.revision;
    });
  }

  /** Adds a unique amount, either as a standalone call or in a transaction. */
  #increment(caller: Caller): Promise<void> {
    const key = `${TXN_PREFIX}sum/${this.#random.below(COUNTER_KEYS)}`;
    const by = ++this.#increments;
    if (this.#random.chance(0.4)) {
      const value = this.#workload.uniqueValue(caller.name);
      const success = [{ increment: key, by }, { get: key }, { put: `${TXN_PREFIX}mark/${caller.name}/1`, value }];
      return this.#txn(caller, { txn: { compare: [this.#generator.comparison()], success }, puts: [value] });
    }
    const body: OperationBody & { readonly kind: "increment" } = { kind: "increment", key, by };
    return caller.record(body, {}, async () => {
      body.counter = await caller.client.increment(key, by, { timeoutMs: caller.timeoutMs });
      return undefined;
    });
  }

  #compact(caller: Caller): Promise<void> {
    // A compaction to a future revision could be applied in the same event as the revisions that it
    // removes, which the checks would then never see.
    const revision = Math.max(1, Math.min(this.#generator.pastRevision(), this.#revision()));
    this.compactions.push({ revision, at: this.#workload.now() });
    return caller.record({ kind: "compact", revision }, {}, async () => {
      await caller.client.maintenance.compact(revision, { timeoutMs: caller.timeoutMs });
      return undefined;
    });
  }

  /**
   * Transfers an amount between two accounts, and may delete one that becomes empty. If neither
   * account exists, opens all accounts.
   */
  async #transfer(caller: Caller): Promise<void> {
    const random = this.#random;
    const names = random.shuffle(Array.from({ length: this.#plan.accounts }, (_, i) => `${BANK_ACCOUNT_PREFIX}${i}`));
    const [from, to] = names;
    if (from === undefined || to === undefined) return;
    const get: OperationBody & { readonly kind: "get" } = { kind: "get", keys: [from, to] };
    const consistency = random.pick(["linearizable", "eventual", "lease"] as const);
    await caller.record(get, { consistency }, async () => {
      const kvs = await caller.client.getMany([from, to], { consistency, timeoutMs: caller.timeoutMs });
      get.values = [readValue(from, kvs[0]), readValue(to, kvs[1])];
      return undefined;
    });
    const [source, target] = get.values ?? [];
    if (source === undefined || target === undefined || this.#workload.isStopped) return;
    const puts: string[] = [];
    const value = (amount: number): string => {
      const unique = balance(amount, this.#workload.uniqueValue(caller.name));
      puts.push(unique);
      return unique;
    };
    const all: Op = { range: { prefix: BANK_ACCOUNT_PREFIX } };
    if (source.value === undefined && target.value === undefined) {
      const success = names.map((put): Op => ({ put, value: value(OPENING_BALANCE) }));
      await this.#txn(caller, {
        txn: { compare: [{ range: { prefix: BANK_ACCOUNT_PREFIX }, exists: false }], success, failure: [all] },
        puts,
      });
      return;
    }
    if (source.value === undefined) return;
    const sourceAmount = parseAmount(source.value);
    const moved = random.chance(0.2) ? sourceAmount : random.below(sourceAmount + 1);
    const isEmptied = moved === sourceAmount && random.chance(0.5);
    const debit: Op = isEmptied ? { delete: from, prevKv: true } : { put: from, value: value(sourceAmount - moved) };
    const credit: Op = {
      put: to,
      value: value((target.value === undefined ? 0 : parseAmount(target.value)) + moved),
      prevKv: random.chance(0.5),
    };
    const ops = random.shuffle([debit, credit]);
    const success = random.chance(0.3) ? ops.map((op): Op => ({ txn: { success: [op] } })) : ops;
    const compare = [source, target].map(({ key, modRevision }) => ({ key, modRevision }));
    await this.#txn(caller, {
      txn: { compare, success: random.chance(0.5) ? [...success, all] : success, failure: [all] },
      puts,
    });
  }

  #txn(caller: Caller, { txn, puts }: { readonly txn: Txn; readonly puts: readonly string[] }): Promise<void> {
    const body: OperationBody & { readonly kind: "txn" } = { kind: "txn", prefix: TXN_PREFIX, txn, puts };
    return caller.record(body, {}, async () => {
      const result = (await caller.client.txn(txn, { timeoutMs: caller.timeoutMs })) as TxnResult;
      const modelResult = toReferenceTxnResult(txn, result);
      body.result = modelResult;
      this.#checkTxnResult(txn, modelResult);
      return result.revision;
    });
  }
  async #read(caller: Caller): Promise<void> {
    const random = this.#random;
    const { client, timeoutMs, node } = caller;
    const { pastShare, eventualShare, leaseShare } = this.#plan;
    const roll = random.fraction();
    const consistency: Consistency =
      roll < eventualShare ? "eventual" : roll < eventualShare + leaseShare ? "lease" : "linearizable";
    const at = random.chance(pastShare) ? Math.max(1, this.#generator.pastRevision()) : undefined;
    const minRevision = at === undefined && random.chance(0.2) ? Math.max(0, this.#generator.pastRevision()) : undefined;
    const maxStalenessMs = consistency === "eventual" && random.chance(0.7) ? random.pick([0, 20, 200, 1_000]) : undefined;
    const options = {
      consistency,
      timeoutMs,
      ...(at === undefined ? {} : { revision: at }),
      ...(minRevision === undefined ? {} : { minRevision }),
      ...(maxStalenessMs === undefined ? {} : { maxStalenessMs }),
    };
    const { machine } = node.process;
    const operation = {
      consistency,
      ...(minRevision === undefined ? {} : { minRevision }),
      // A machine that was suspended and had its wall clock changed cannot know how much time has
      // passed, so staleness is not checked.
      ...(maxStalenessMs === undefined || (machine.suspendCount > 0 && machine.wallOffsetMs !== 0)
        ? {}
        : { maxStaleMs: maxStalenessMs / (1 - this.#drift) + ROUNDING_MS }),
    };
    if (random.chance(0.3)) {
      const keys = Array.from({ length: 1 + random.below(3) }, () => this.#generator.key());
      const body: OperationBody & { readonly kind: "get" } = { kind: "get", keys, ...(at === undefined ? {} : { at }) };
      return caller.record(body, operation, async () => {
        const [first] = keys;
        const kvs =
          keys.length === 1 && first !== undefined ? [await client.get(first, options)] : await client.getMany(keys, options);
        body.values = keys.map((key, i) => readValue(key, kvs[i]));
        return undefined;
      });
    }
    const prefix = random.pick([TXN_PREFIX, BANK_ACCOUNT_PREFIX, BANK_ACCOUNT_PREFIX, TXN_KEYS]);
    const method = random.pick(["range", "range", "scan", "count"] as const);
    const { sortBy, ...rangeOptions } = method === "count" ? {} : this.#generator.rangeOptions();
    const body: OperationBody & { readonly kind: "query" } = {
      kind: "query",
      method,
      prefix,
      options: method === "range" && sortBy !== undefined ? { ...rangeOptions, sortBy } : rangeOptions,
      ...(at === undefined ? {} : { at }),
    };
    return caller.record(body, operation, async () => {
      if (method === "count") {
        body.result = { count: await client.count({ prefix }, options) };
        return undefined;
      }
      if (method === "scan") {
        const scan = client.scan({ prefix }, { ...rangeOptions, ...options });
        const values: ReadValue[] = [];
        for await (const kv of scan) {
          values.push(toReadValue(kv, rangeOptions.keysOnly === true));
          if (random.chance(0.1)) await caller.sleep(random.below(20));
        }
        const { revision } = await scan.ready();
        body.result = { values };
        this.#checkSum(prefix, rangeOptions, values, revision);
        return at === undefined ? revision : undefined;
      }
      const result: RangeResult = await client.range({ prefix }, { ...body.options, ...options });
      const { more, count, revision } = result;
      const values = result.kvs.map((kv) => toReadValue(kv, rangeOptions.keysOnly === true));
      body.result = { values, more, count };
      this.#checkSum(prefix, body.options, values, revision);
      if (at !== undefined && revision !== at)
        throw new CheckFailure("past", `a range at revision ${at} reported revision ${revision}`);
      return at === undefined ? revision : undefined;
    });
  }
  #checkTxnResult({ success = [], failure = [] }: Txn, { succeeded, results, revision }: ReferenceTxnResult): void {
    for (const [i, op] of (succeeded ? success : failure).entries()) {
      const result = results[i];
      if ("range" in op && result?.kind === "range" && "prefix" in op.range)
        this.#checkSum(op.range.prefix as string, op, result.result.values, revision);
    }
  }

  /** Checks the account total if the response includes all accounts. */
  #checkSum(prefix: string, rangeOptions: ReferenceRangeOptions, values: readonly ReadValue[], revision: number): void {
    const { limit = 0, keysOnly, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = rangeOptions;
    const isComplete =
      limit === 0 &&
      keysOnly !== true &&
      [minModRevision, maxModRevision, minCreateRevision, maxCreateRevision].every((filter) => filter === undefined);
    if (!isComplete || !BANK_ACCOUNT_PREFIX.startsWith(prefix)) return;
    const sum = sumBalances(values);
    if (sum !== undefined && sum !== this.total)
      throw new CheckFailure(
        "accounts",
        `the accounts sum to ${sum} instead of ${this.total} at revision ${revision}: ${JSON.stringify(values)}`,
      );
  }
}

/** One call by one client. */
class Caller {
  readonly node: WorkloadNode;
  readonly name: string;
  readonly #workload: Workload;

  constructor(workload: Workload, node: WorkloadNode, name: string) {
    this.#workload = workload;
    this.node = node;
    this.name = name;
  }

  get client(): WorkloadNode["client"] {
    return this.node.client;
  }

  get timeoutMs(): number {
    return this.#workload.options.timeoutMs;
  }

  record(body: OperationBody, overrides: Partial<Operation>, call: () => Promise<number | undefined>): Promise<void> {
    const operation: Operation = {
      client: this.name,
      node: `${this.node.name}#${this.node.boot}`,
      call: this.#workload.now(),
      body,
      consistency: "linearizable",
      outcome: "unknown",
      end: Number.POSITIVE_INFINITY,
      revision: undefined,
      ...overrides,
    };
    return this.#workload.record(operation, call);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.node.process.applicationClock.setTimer(ms, resolve));
  }
}

function toReadValue(kv: KeyMeta, keysOnly: boolean): ReadValue {
  if (!keysOnly) return readValue(kv.key, kv as KeyValue);
  const { key, modRevision, createRevision, version } = kv;
  return { key, value: "", modRevision, createRevision, version };
}

/** Converts a response to the model's representation. */
export function toReferenceTxnResult(txn: Txn, { succeeded, revision, results }: TxnResult): ReferenceTxnResult {
  const ops = (succeeded ? txn.success : txn.failure) ?? [];
  const all: readonly unknown[] = results;
  return { succeeded, revision, results: ops.map((op, i) => toReferenceOpResult(op, all[i])) };
}

function toReferenceOpResult(op: Op, result: unknown): ReferenceOpResult {
  const value = (kv: KeyValue | undefined): ReadValue | undefined => (kv === undefined ? undefined : readValue(kv.key, kv));
  if ("get" in op) return { kind: "get", value: value(result as KeyValue | undefined) };
  if ("increment" in op) return { kind: "increment", counter: result as number };
  if ("txn" in op) return { kind: "txn", response: toReferenceTxnResult(op.txn, result as TxnResult) };
  if ("range" in op) {
    const { kvs, count, more, revision } = result as RangeResult;
    return { kind: "range", result: { values: kvs.map((kv) => toReadValue(kv, op.keysOnly === true)), count, more }, revision };
  }
  if ("delete" in op) {
    const { deleted, prevKvs, revision } = result as { deleted: number; prevKvs: readonly KeyValue[]; revision: number };
    return { kind: "delete", deleted, before: prevKvs.map((kv) => readValue(kv.key, kv)), revision };
  }
  const { prevKv, revision } = result as { prevKv: KeyValue | undefined; revision: number };
  return { kind: "put", before: value(prevKv), revision };
}
