/**
 * Lists the package's exports. Adding, renaming or removing one requires updating this list and
 * CHANGELOG.md.
 */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import * as usage from "./api-usage.ts";
import { ROOT, readText } from "../support/paths.ts";

interface EntryPoint {
  readonly source: string;
  readonly values: readonly string[];
  readonly types: readonly string[];
}

const ENTRY_POINTS: Readonly<Record<string, EntryPoint>> = {
  "d-engine": {
    source: "src/index.ts",
    values: ["Engine", "EngineError", "connect"],
    types: [
      "AbortOp",
      "AddOptions",
      "AddResult",
      "AnyEngineError",
      "AuditOptions",
      "AuditOutcome",
      "AuditRule",
      "Auth",
      "AuthRole",
      "AuthStatus",
      "AuthUser",
      "Backoff",
      "BackupLocation",
      "BackupOptions",
      "BackupStatus",
      "BaseView",
      "BucketRestoreOptions",
      "BucketRestoreResult",
      "Bytes",
      "CallOptions",
      "CampaignOptions",
      "CertificateStatus",
      "Child",
      "ChildrenOptions",
      "ChildrenResult",
      "Client",
      "CloseOptions",
      "Cluster",
      "ClusterId",
      "Collection",
      "CollectionOptions",
      "CollectionView",
      "Comparison",
      "ConnectAuthOptions",
      "ConnectOptions",
      "ConnectTlsOptions",
      "Consistency",
      "ConsumeOptions",
      "DeleteOp",
      "DeleteOptions",
      "DeleteResult",
      "Diagnostics",
      "DiagnosticsOptions",
      "DistributeOptions",
      "Distribution",
      "DistributionStatus",
      "Distributor",
      "DocumentSchema",
      "Election",
      "Engine",
      "EngineOptions",
      "EngineState",
      "ErrorCode",
      "ErrorDetails",
      "ExportOptions",
      "FeatureLevelState",
      "ForceReleaseOptions",
      "GetOp",
      "HashResult",
      "HeldResource",
      "HistoryOptions",
      "ImportOptions",
      "ImportResult",
      "IncrementOp",
      "IncrementOptions",
      "Inspection",
      "Item",
      "ItemEvent",
      "ItemHandler",
      "ItemOwner",
      "ItemWatch",
      "JobError",
      "JobInfo",
      "JobPage",
      "JobPolicy",
      "TaskRun",
      "JobState",
      "Key",
      "KeyHistoryOptions",
      "KeyMeta",
      "KeyRange",
      "KeyValue",
      "KeyVersion",
      "LeaderInfo",
      "Leadership",
      "Lease",
      "LeaseId",
      "LeaseInfo",
      "LeaseOptions",
      "LeaseSummary",
      "Leases",
      "LimitStatus",
      "LimitTarget",
      "ListJobsOptions",
      "ListingOptions",
      "Lock",
      "LockContext",
      "LockHolder",
      "LockInfo",
      "LockKind",
      "LockOptions",
      "LockWaiter",
      "LogRecord",
      "Maintenance",
      "Match",
      "Member",
      "MemberDiagnostics",
      "MemberEvent",
      "MemberId",
      "MemberReport",
      "MemberSample",
      "Members",
      "ModuleRef",
      "MoveOp",
      "MoveResult",
      "NewMember",
      "NewUser",
      "Op",
      "OpResult",
      "OpResults",
      "OpenOptions",
      "PageOptions",
      "PeerOptions",
      "PeerTlsOptions",
      "Permission",
      "PermitOptions",
      "Presence",
      "PutOp",
      "PutOptions",
      "PutResult",
      "Queue",
      "QueueCounts",
      "QueueHandler",
      "QueueInfo",
      "QueueJob",
      "QueueJobContext",
      "QueueOptions",
      "QueueWorker",
      "RangeOp",
      "RangeOptions",
      "RangeResult",
      "RateLimitResult",
      "RateLimitWindow",
      "RateLimiter",
      "RateLimiterOptions",
      "ReadOptions",
      "RecoverOptions",
      "RecoverResult",
      "RegisterOptions",
      "RemoteClient",
      "RestoreOptions",
      "RestoreResult",
      "Retention",
      "RevertChange",
      "RevertOptions",
      "RevertPlan",
      "RevertSource",
      "Revision",
      "S3Credentials",
      "Scan",
      "Schedule",
      "ScheduleContext",
      "ScheduleInfo",
      "ScheduleOptions",
      "SearchMatch",
      "SearchOptions",
      "SearchResult",
      "Semaphore",
      "SemaphoreOptions",
      "Singleton",
      "SingletonOptions",
      "SkippedRun",
      "SlowRequest",
      "Status",
      "Target",
      "ThreadDelay",
      "Txn",
      "TxnOp",
      "TxnResult",
      "UsageLimits",
      "Value",
      "ValueIssue",
      "View",
      "ViewChange",
      "Watch",
      "WatchBatch",
      "WatchEvent",
      "WatchOptions",
      "WorkOptions",
      "WorkerStats",
    ],
  },
  // Re-exports all types of "d-engine" and has none of its own.
  "d-engine/client": { source: "src/remote/index.ts", values: ["EngineError", "connect"], types: [] },
  "d-engine/raft": {
    source: "src/raft.ts",
    values: ["RaftNode"],
    types: [
      "Command",
      "ModuleRef",
      "OpenStateMachine",
      "ProposeResult",
      "QueryOptions",
      "RaftNode",
      "RaftNodeOptions",
      "StateMachine",
    ],
  },
  "d-engine/server": {
    source: "src/server/index.ts",
    values: ["serve"],
    types: ["AuthOptions", "OidcOptions", "ServeOptions", "Server", "ServerTlsOptions", "SignedTokenOptions"],
  },
  "d-engine/dashboard": {
    source: "src/server/mounted-dashboard.ts",
    values: ["dashboard", "fastifyDashboard"],
    types: ["DashboardGrant", "DashboardOptions"],
  },
  "d-engine/storage": {
    source: "src/storage/index.ts",
    values: [
      "ENTRY_HEADER_BYTES",
      "createMemoryStorage",
      "decodeEntry",
      "entryPayload",
      "logStoreSuite",
      "openDiskStorage",
      "openMemoryRecordStore",
      "openSegmentRecordStore",
      "recordStoreSuite",
      "sealEntry",
    ],
    types: [
      "DiskStorageOptions",
      "Entry",
      "EntryKind",
      "LogStore",
      "LogWrite",
      "ModuleRef",
      "OpenRecordStore",
      "RecordBatch",
      "RecordRange",
      "RecordStore",
      "RecordStoreCapabilities",
      "Recovered",
      "RecoveredLog",
      "SegmentRecordStoreOptions",
      "SnapshotMeta",
      "StateStore",
      "Storage",
      "StoreHeader",
      "SuiteCase",
      "Vote",
    ],
  },
  "d-engine/express-rate-limit": {
    source: "src/adapters/express-rate-limit.ts",
    values: ["createExpressStore"],
    types: ["RateLimitStoreOptions"],
  },
  "d-engine/fastify": { source: "src/adapters/fastify.ts", values: ["dEnginePlugin"], types: ["DEnginePluginOptions"] },
  "d-engine/fastify-rate-limit": {
    source: "src/adapters/fastify-rate-limit.ts",
    values: ["createFastifyStore"],
    types: ["RateLimitStoreOptions"],
  },
  "d-engine/nestjs": {
    source: "src/adapters/nestjs.ts",
    values: [
      "ClusterCron",
      "ClusterSingleton",
      "DEngineHealth",
      "DEngineModule",
      "D_ENGINE",
      "InjectEngine",
      "InjectQueue",
      "QueueProcessor",
      "getQueueToken",
    ],
    types: ["DEngineModuleOptions"],
  },
  "d-engine/nestjs-throttler": {
    source: "src/adapters/nestjs-throttler.ts",
    values: ["createThrottlerStorage"],
    types: ["RateLimitStoreOptions"],
  },
  "d-engine/node-cron": { source: "src/adapters/node-cron.ts", values: ["createRunCoordinator"], types: [] },
  "d-engine/rate-limiter-flexible": {
    source: "src/adapters/rate-limiter-flexible.ts",
    values: ["RateLimiterDEngine"],
    types: ["FlexibleLimiterSettings", "RateLimitStoreOptions"],
  },
};

/** Extracts the type names that an index exports. Index files are handwritten and contain little else. */
function exportedTypes(source: string): readonly string[] {
  const names: string[] = [];
  for (const [, list = ""] of source.matchAll(/^export type \{([^}]*)\}/gm)) {
    for (const name of list.split(","))
      if (name.trim() !== "")
        names.push(
          name
            .trim()
            .split(/\s+as\s+/)
            .at(-1)!,
        );
  }
  for (const [, name = ""] of source.matchAll(/^export (?:type|interface) (\w+)/gm)) names.push(name);
  for (const [, list = ""] of source.matchAll(/^export \{([^}]*)\}/gm)) {
    for (const [, name = ""] of list.matchAll(/\btype (\w+)/g)) names.push(name);
  }
  return names.toSorted();
}

for (const [name, { source, values, types }] of Object.entries(ENTRY_POINTS)) {
  test(`${name} exports exactly these values`, async () => {
    const module = (await import(name)) as object;
    assert.deepEqual(Object.keys(module).toSorted(), values);
  });

  test(`${name} exports exactly these types`, () => {
    assert.deepEqual(exportedTypes(readText(source)), types);
  });
}

test("the build compiles the file that uses the whole API", () => {
  for (const [name, call] of Object.entries(usage)) assert.equal(typeof call, "function", name);
  assert.ok(Object.keys(usage).length >= 10);
});

test("the package has exactly these entry points", () => {
  const manifest = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
    readonly exports: Record<string, string | Record<string, string>>;
  };
  assert.deepEqual(Object.keys(manifest.exports), [
    ".",
    "./client",
    "./storage",
    "./raft",
    "./server",
    "./dashboard",
    "./testing",
    "./express-rate-limit",
    "./fastify",
    "./fastify-rate-limit",
    "./nestjs",
    "./nestjs-throttler",
    "./node-cron",
    "./rate-limiter-flexible",
    "./worker",
    "./disk-worker",
    "./package.json",
  ]);
  const files = (target: string | Record<string, string | Record<string, string>>): readonly string[] =>
    typeof target === "string" ? [target] : Object.values(target).flatMap(files);
  assert.deepEqual(
    files(manifest.exports).filter((file) => !existsSync(join(ROOT, file))),
    [],
  );
});

test("every options type is tested with all options undefined", () => {
  const tested = readText("test/integration/undefined-options.integration.test.ts");
  const types = Object.values(ENTRY_POINTS).flatMap((entry) => entry.types.filter((name) => name.endsWith("Options")));
  assert.deepEqual(
    types.filter((name) => !tested.includes(` Undefined<${name}>`)),
    [],
  );
});

test("every method of an engine and every option of Engine.open has a doc comment for the reference", () => {
  for (const [file, ...declarations] of [
    ["src/client/client.ts", "Primitives", "Recipes"],
    ["src/engine/engine.ts", "Engine"],
    ["src/engine/options/engine-options.ts", "EngineOptions", "LimitOptions", "PeerOptions", "HistoryOptions"],
  ] as const) {
    const text = readText(file);
    for (const declaration of declarations) {
      const [body = ""] = text.slice(text.indexOf(`export interface ${declaration} `)).split("\n}");
      const members = [...body.matchAll(/(\*\/)?\n {2}(?:readonly )?(\w+)[?(:<]/g)];
      assert.ok(members.length > 3, declaration);
      // One comment suffices for all overloads.
      const documented = new Set(members.filter(([, comment]) => comment !== undefined).map((match) => match[2]));
      for (const [, , name] of members) assert.ok(documented.has(name), `${declaration}.${name}`);
    }
  }
});
