/** d-engine: an embeddable, distributed coordination engine. */
import type { Engine as EngineInterface } from "./engine/engine.ts";
import { createFactory } from "./open/factory.ts";
import { recoverLazily, restoreLazily } from "./recovery/lazy-recovery.ts";
import { openApplicationEngine } from "./sharing/open-shared-engine.ts";
import type {
  BucketRestoreOptions,
  BucketRestoreResult,
  RecoverOptions,
  RecoverResult,
  RestoreOptions,
  RestoreResult,
} from "./recovery/restore-options.ts";
import type { OpenOptions } from "./options/engine-options.ts";

// With an alias, an application that emits declarations could not name the type that `open` returns.
export interface Engine extends EngineInterface {}
export const Engine: {
  /**
   * Starts a node in this process, or attaches to the process on this host that already runs the directory's node
   * (docs/processes.md). Resolves once the data directory is locked and recovered. It does not wait for a
   * quorum, so three nodes can be opened one after another. With `discovery`, it resolves only once the replica can serve.
   *
   * Rejects with INVALID_ARGUMENT, also for options that conflict with the running process's; IN_USE, for the port
   * or a directory that cannot be shared; OVERLOADED, if too many processes are attached; INCOMPATIBLE, if the
   * directory belongs to another member or cluster or has a newer format; CORRUPT, NO_SPACE, DISK_FAILED or
   * INTERNAL. With `discovery`, also rejects with UNAUTHENTICATED, PERMISSION_DENIED or NOT_FOUND for a wrong join key,
   * wrong credentials or a missing bucket. A failed call leaves nothing running or locked.
   */
  open(options?: OpenOptions): Promise<Engine>;
  /** Creates a data directory from a continuous backup. See docs/backups.md. */
  restore(options: BucketRestoreOptions): Promise<BucketRestoreResult>;
  /**
   * Creates a data directory from a snapshot. It verifies the whole snapshot first, never overwrites files, and
   * leaves nothing behind on failure. It needs enough memory for the data, and runs on the calling thread in short
   * slices. Pass the same `name` and `bootstrap` to `Engine.open` afterward.
   *
   * Rejects with CORRUPT, with the offset; INCOMPATIBLE, if the snapshot exceeds a limit or is from a later version;
   * INVALID_ARGUMENT, if the directory is not empty; IN_USE, NO_SPACE, DISK_FAILED or ABORTED; or with the error
   * that `from` throws.
   */
  restore(options: RestoreOptions): Promise<RestoreResult>;
  /**
   * Creates a single-member cluster from a surviving data directory after quorum loss (docs/troubleshooting.md#recovery).
   * It deletes nothing, and the member keeps the directory's storage backend. Open the member with its previous
   * options, of which `bootstrap` is ignored, and have the others join it. After a crash during recovery, the
   * directory is CORRUPT until this is called again.
   *
   * Rejects with INVALID_ARGUMENT if `from` holds no member that has been part of a cluster or `dataDir` is not
   * empty, and with IN_USE, CORRUPT, INCOMPATIBLE, NO_SPACE, DISK_FAILED or ABORTED.
   */
  recover(options: RecoverOptions): Promise<RecoverResult>;
} = /* @__PURE__ */ createFactory("Engine", {
  open: openApplicationEngine,
  restore: restoreLazily,
  recover: recoverLazily,
});

export { connect } from "./remote/connect.ts";
export { defineMachine } from "./features/machines/client/define-machine.ts";
export { EngineError } from "./errors.ts";

// Each name is a promise (docs/guarantees.md#stability), so none is exported by a wildcard.
export type { BackupLocation, BackupOptions, S3Credentials } from "./backup/options.ts";
export type {
  Auth,
  AuthRole,
  AuthStatus,
  AuthUser,
  LimitStatus,
  LimitTarget,
  NewUser,
  Permission,
  UsageLimits,
} from "./client/auth.ts";
export type {
  BackgroundOptions,
  BackgroundWork,
  CloseOptions,
  ErrorContext,
  ShutdownHandler,
  ShutdownServer,
} from "./client/background-work.ts";
export type { ListedObject, ObjectStore, StoreSource } from "./client/backup-access.ts";
export type { Client } from "./client/client.ts";
export type {
  BackupStatus,
  CertificateStatus,
  Cluster,
  EngineState,
  FeatureLevelState,
  HashResult,
  LeaderInfo,
  Maintenance,
  Member,
  Members,
  NewMember,
  Status,
} from "./client/cluster.ts";
export type { Page, PageOptions } from "./client/common-types.ts";
export type { Diagnostics, DiagnosticsOptions, MemberDiagnostics, MemberReport } from "./client/diagnostics.ts";
export type {
  Child,
  ChildrenOptions,
  ChildrenResult,
  InspectionPage,
  LeaseSummary,
  ListingOptions,
  SearchMatch,
  SearchOptions,
  SearchResult,
} from "./client/inspection.ts";
export type {
  Bytes,
  CallOptions,
  ClusterId,
  Consistency,
  DeleteOptions,
  DeleteResult,
  IncrementOptions,
  Key,
  KeyHistoryOptions,
  KeyMeta,
  KeyRange,
  KeyValue,
  KeyVersion,
  LeaseId,
  PutOptions,
  PutResult,
  RangeOptions,
  RangeResult,
  ReadOptions,
  Revision,
  Scan,
  Target,
  Value,
} from "./client/kv.ts";
export type { HeldResource, Lease, LeaseInfo, LeaseOptions, Leases } from "./client/lease.ts";
export type { LogOption, LogRecord, Logger } from "./client/logger.ts";
export type { Recurrence } from "./client/recurrence.ts";
export type { DocumentSchema } from "./client/schema.ts";
export type { StoredError } from "./client/stored-error.ts";
export type {
  AddResult,
  Comparison,
  DeleteOp,
  GetOp,
  IncrementOp,
  JobOp,
  Op,
  OpResult,
  OpResults,
  PutOp,
  RangeOp,
  Txn,
  TxnOp,
  TxnResult,
} from "./client/transaction.ts";
export type { View, ViewChange } from "./client/view.ts";
export type { Watch, WatchBatch, WatchEvent, WatchOptions } from "./client/watch.ts";
export type { MemberId } from "./core/raft/configuration.ts";
export type { AuditOptions } from "./options/audit-options.ts";
export type { PeerTlsOptions } from "./options/peer-certificate.ts";
export type { EngineCloseOptions } from "./engine/engine.ts";
export type { EngineOptions, OpenOptions, PeerOptions } from "./options/engine-options.ts";
export type {
  BucketRestoreOptions,
  BucketRestoreResult,
  RecoverOptions,
  RecoverResult,
  RestoreOptions,
  RestoreResult,
} from "./recovery/restore-options.ts";
export type { AnyEngineError, ErrorCode, ErrorDetails, ValueIssue } from "./errors.ts";
export type { Admin, Inspection } from "./features/api.ts";
export type {
  Cache,
  CacheEntry,
  CacheListOptions,
  CacheLoadOptions,
  CacheLoader,
  CacheOptions,
  CachePage,
  CacheSetOptions,
  CacheWriteOptions,
} from "./features/cache/api.ts";
export type { Channel, ChannelEvent, ChannelOptions, SubscribeOptions, Subscription } from "./features/channels/api.ts";
export type {
  Collection,
  CollectionOptions,
  CollectionView,
  Item,
  ItemEvent,
  ItemPage,
  ItemWatch,
} from "./features/collections/api.ts";
export type {
  DistributeOptions,
  Distribution,
  DistributionStatus,
  Distributor,
  ItemHandler,
  ItemOwner,
} from "./features/distributions/api.ts";
export type {
  CampaignOptions,
  Election,
  ForceReleaseOptions,
  Leadership,
  Lock,
  LockContext,
  LockHolder,
  LockInfo,
  LockKind,
  LockOptions,
  LockWaiter,
  PermitOptions,
  Semaphore,
  SemaphoreOptions,
  TaskRun,
} from "./features/locks/api.ts";
export type {
  AnyDefinedMachine,
  DefinedMachine,
  EffectContext,
  EffectHandler,
  EffectWorkOptions,
  ExecuteOptions,
  Machine,
  MachineCodec,
  MachineContext,
  MachineDefinition,
  MachineEvent,
  MachineInfo,
  MachineOptions,
  MachineQueryOptions,
  QueryUpdate,
  ReadonlyState,
  RemoteMachine,
  TimerTime,
} from "./features/machines/api.ts";
export type {
  AddOptions,
  BulkOptions,
  DeclaredSchedule,
  FlowJob,
  GroupInfo,
  GroupSettings,
  JobChild,
  JobError,
  JobInfo,
  JobPage,
  JobPolicy,
  JobRateLimit,
  JobScheduleInfo,
  JobScheduleOptions,
  JobState,
  ListJobsOptions,
  Queue,
  QueueActivity,
  QueueCounts,
  QueueHandler,
  QueueInfo,
  QueueJob,
  QueueJobContext,
  QueueOptions,
  QueueSettings,
  QueueWorker,
  Retention,
  Snoozed,
  WorkOptions,
  WorkerInfo,
  WorkerStats,
} from "./features/queues/api.ts";
export type {
  ConsumeOptions,
  RateLimitResult,
  RateLimitWindow,
  RateLimiter,
  RateLimiterInfo,
  RateLimiterOptions,
  TokenBucketLimiter,
  TokenBucketOptions,
} from "./features/rate-limits/api.ts";
export type {
  Presence,
  RegisterOptions,
  Schedule,
  ScheduleContext,
  ScheduleInfo,
  ScheduleOptions,
  Singleton,
  SingletonOptions,
  WhileLeaderOptions,
  SkippedRun,
} from "./features/tasks/api.ts";
export type { ExportOptions, ImportOptions, ImportResult, RevertChange, RevertOptions, RevertPlan } from "./features/undo/api.ts";
export type { ConnectAuthOptions, ConnectOptions, ConnectTlsOptions, RemoteClient } from "./remote/options.ts";
export type { ModuleRef } from "./storage/records/record-store.ts";
