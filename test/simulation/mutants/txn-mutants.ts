/** Mutants of transactions, historical reads, bounded-staleness reads and compaction. */
import { INCREMENTS, HISTORICAL_READS, STALE, TRANSACTIONS } from "../profiles.ts";
import type { SimulatorMutant } from "./mutants.ts";

export const TXN_MUTANTS: readonly SimulatorMutant[] = [
  {
    name: "a transaction is applied twice after a failover",
    edits: [
      {
        file: "node/consensus/proposals.ts",
        find: "if (batch.term === 0 || batch.term >= term) continue;",
        replace: "if (batch.term === 0) continue;",
      },
      {
        file: "node/consensus/proposals.ts",
        find: "if (session !== undefined) this.#assignSequences(batch, session, now);",
        replace: "",
      },
    ],
    profile: TRANSACTIONS,
    maxSeeds: 20,
  },
  {
    /** @guarantee contended-keys */
    name: "an increment is applied twice",
    edits: [
      {
        file: "core/kv/machine/key-commands.ts",
        find: "if (context.wantsResult) context.results.counter(OP_INCREMENT, context.revision, writer.sum);",
        replace: `if (context.wantsResult) context.results.counter(OP_INCREMENT, context.revision, writer.sum);
          if (by % 20 === 0 && writer.prepareIncrement(by) === undefined) writer.apply(++context.revision);`,
      },
    ],
    profile: INCREMENTS,
    maxSeeds: 2,
  },
  {
    name: "a read sees a partially applied transaction",
    edits: [
      {
        file: "core/kv/machine/entry-applier.ts",
        find: "    if (!executor.isDone) return budget;\n    this.#txn = undefined;\n",
        replace:
          "    if (!executor.isDone) {\n      context.revision = executor.revision;\n      return budget;\n    }\n    this.#txn = undefined;\n",
      },
    ],
    profile: TRANSACTIONS,
    maxSeeds: 5,
  },
  {
    name: "a store has only part of a transaction after a crash",
    edits: [
      {
        file: "storage/limits.ts",
        find: "BATCH_PART_BYTES_MAX: number = 256 * 1024;",
        replace: "BATCH_PART_BYTES_MAX: number = 100;",
      },
      {
        file: "node/persistence/store-writer.ts",
        find: "await store.write(this.#parts.take(), { last: isLast });",
        replace: "await store.write(this.#parts.take(), { last: true });",
      },
    ],
    profile: { ...TRANSACTIONS, faults: { crash: 2, crashLeader: 1, kill: 3, crashAll: 1 } },
    maxSeeds: 10,
  },
  {
    name: "a compaction removes one event too many",
    edits: [
      {
        file: "core/kv/machine/machine.ts",
        find: "return this.table.compact(this.#freedRevision, Math.max(1, maxRecords))",
        replace:
          "return this.table.compact(Math.min(this.#freedRevision + 1, this.#publishedRevision - 1), Math.max(1, maxRecords))",
      },
    ],
    profile: HISTORICAL_READS,
    maxSeeds: 10,
  },
  {
    name: "a read of a compacted revision returns what is left of it",
    edits: [
      {
        file: "core/kv/machine/machine.ts",
        find: "if (revision >= this.readableFrom || (pinned && this.#pins.isPinned(revision))) return undefined;",
        replace: "if (revision > 0) return undefined;",
      },
    ],
    profile: HISTORICAL_READS,
    maxSeeds: 5,
  },
  {
    name: "history is compacted by age too early",
    edits: [
      {
        file: "node/data/auto-compaction.ts",
        find: "if (sample.clockMs <= clockMs - historyMs) expiredRevision = sample.revision;",
        replace: "if (sample.clockMs <= clockMs - historyMs / 4) expiredRevision = sample.revision;",
      },
    ],
    profile: HISTORICAL_READS,
    maxSeeds: 5,
  },
  {
    name: "a bounded-staleness read returns data older than its limit",
    edits: [
      {
        file: "node/consensus/reads.ts",
        find: "return now - this.#freshness.at <= maxStalenessMs && this.#options.wallNow() - this.#freshness.wallAt <= maxStalenessMs;",
        replace: "return now - this.#freshness.at <= 4 * maxStalenessMs;",
      },
    ],
    profile: STALE,
    maxSeeds: 20,
  },
  {
    name: "a bounded-staleness read does not wait for this member to apply the entries that it needs",
    edits: [
      {
        file: "node/consensus/reads.ts",
        find: "return maxStalenessMs === ANY_STALENESS ? 0 : this.#freshness.index;",
        replace: "return maxStalenessMs === ANY_STALENESS ? 0 : Math.min(0, this.#freshness.index);",
      },
    ],
    profile: {
      ...STALE,
      network: { lossRate: 0.1, duplicateRate: 0, reorderRate: 0.2, delayMaxMs: 20 },
      transactions: { ...STALE.transactions!, clientsPerNode: 5, thinkMs: 5, pastShare: 0 },
    },
    maxSeeds: 60,
    likelySeed: 11,
  },
  {
    name: "a read does not wait for its minimum revision",
    edits: [
      {
        file: "node/consensus/reads.ts",
        find: "if (applied.index >= index && applied.revision >= read.minRevision) this.#serve(read);",
        replace: "if (applied.index >= index) this.#serve(read);",
      },
    ],
    profile: STALE,
    maxSeeds: 5,
  },
  {
    name: "a read-only transaction gets this member's possibly stale data",
    edits: [
      {
        file: "client/data/transactions.ts",
        find: `{ consistency: "linearizable", minRevision: 0, timeoutMs }`,
        replace: `{ consistency: "eventual", minRevision: 0, timeoutMs }`,
      },
    ],
    profile: TRANSACTIONS,
    maxSeeds: 10,
  },
  {
    name: "a range comparison checks only the first key",
    edits: [
      {
        file: "core/kv/machine/txn-planner.ts",
        find: "return this.#holds(compare, ref) ? undefined : false;",
        replace: "return this.#holds(compare, ref);",
      },
    ],
    profile: TRANSACTIONS,
    maxSeeds: 5,
  },
  {
    name: "a range in a transaction does not see the transaction's earlier writes",
    edits: [
      {
        file: "core/kv/machine/txn.ts",
        find: "const revision = request.revision ?? this.revision;",
        replace: "const revision = request.revision ?? this.#context.revision;",
      },
    ],
    profile: TRANSACTIONS,
    maxSeeds: 5,
  },
  {
    name: "a compacted read's error says that history starts later than it does",
    edits: [
      {
        file: "core/kv/machine/machine.ts",
        find: `return { rejected: "compacted", revision: this.readableFrom };`,
        replace: `return { rejected: "compacted", revision: this.#context.revision };`,
      },
    ],
    profile: HISTORICAL_READS,
    maxSeeds: 5,
  },
  {
    name: "a historical read mistakes this member's latest revision for the cluster's",
    edits: [
      {
        file: "client/data/reads.ts",
        find: "[toKey(key)], options.revision, read,",
        replace: `[toKey(key)], options.revision, { ...read, consistency: "eventual" },`,
      },
    ],
    profile: {
      ...STALE,
      transactions: {
        ...STALE.transactions!,
        pastShare: 0.9,
        eventualShare: 0,
        leaseShare: 0,
        transferShare: 0.05,
        txnShare: 0.15,
      },
    },
    maxSeeds: 20,
  },
  {
    name: "later pages of a scan show later revisions than the first",
    edits: [
      {
        file: "client/data/scan.ts",
        find: ", revision: first.revision }",
        replace: " }",
      },
    ],
    profile: { ...TRANSACTIONS, scanPageBytes: 1 },
    maxSeeds: 10,
  },
  {
    name: "an update overwrites a change that it has not seen",
    edits: [
      {
        file: "client/updates/updates.ts",
        find: "modRevision: current?.modRevision ?? 0 }",
        replace: "modRevision: { lessThan: 1_000_000 } }",
      },
    ],
    profile: TRANSACTIONS,
    maxSeeds: 20,
  },
];
