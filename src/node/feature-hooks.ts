/** What a node asks of the features besides applying their commands. features/node.ts lists those that provide any of it. */
import type { KvMachine } from "../core/kv/machine/machine.ts";
import type { ExpiringKind } from "../core/kv/unversioned/expiring-entries.ts";
import type { RecordTableName } from "../protocol/leased-lookup.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Clock } from "../host/time/clock.ts";
import type { NodeComponent } from "./context/node-component.ts";
import type { NodeContext } from "./context/node-context.ts";
import type { StateBatch } from "./context/replicated-state.ts";
import type { Listing } from "./listings/listing-page.ts";
import type { UsageSource } from "./listings/space-findings.ts";
import type { Call, CallHandlers, CallKind } from "../protocol/call-table.ts";
import type { FeatureFinding } from "../protocol/diagnostics-messages.ts";
import type { CallId, FromNode, NodeInspection } from "../protocol/messages.ts";

export interface NodeFeature extends UsageSource {
  /** By kind. */
  readonly listings?: Readonly<Record<string, Listing>>;
  /** Set if its entries are leased records. Each table has one such kind. */
  readonly leasedRecords?: { readonly table: RecordTableName; readonly entries: ExpiringKind };
  /** Like FeatureLookups.diagnose(), for a feature without lookups. */
  readonly diagnose?: (context: LookupContext) => readonly FeatureFinding[];
  /** Called once per node. */
  readonly createLookups?: (context: LookupContext) => FeatureLookups;
  /** Called once per node. */
  readonly createService?: (context: NodeContext) => FeatureService;
  /** Work that the leader proposes, because it cannot be derived from the log. Times are lease clock readings. */
  readonly leaderTask?: {
    dueAt(machine: KvMachine): number;
    plan(machine: KvMachine, clockMs: number, clock: Pick<Clock, "now">): StateBatch | undefined;
  };
}

export interface LookupContext {
  /** A snapshot replaces it. */
  readonly machine: KvMachine;
  /** The lease clock, which is never behind the last applied entry. */
  clockMs(): number;
  log(record: Omit<FromNode & { readonly kind: "log" }, "kind">): void;
  /** Ends a wait. Without a result, the lookup is served from the current state. */
  resume(wait: LookupWait, result?: Uint8Array): void;
}

export interface LookupWait<Query = object> {
  readonly call: Call<"lookup">;
  readonly query: Query;
  readonly waitUntil: number;
}

/** Serves the reads of one feature's records, always between two entries. */
export interface FeatureLookups<Query extends object = object> {
  /** Returns whether a parsed query, which may come from any client, is a valid one of this feature. */
  accepts(query: object): boolean;
  /** Called before the lookup is queued, possibly in the middle of an entry. */
  onArrived?(call: Call<"lookup">, query: Query): void;
  read(call: Call<"lookup">, query: Query): Uint8Array;
  /** Returns a bounded number of problems for the doctor. Only administrators see them, so they may name anything. */
  diagnose?(now: number): readonly FeatureFinding[];
  /** Called with the node's state machine, and with each one that replaces it. */
  onMachine?(machine: KvMachine): void;
  /** Set if its lookups can be long polls. */
  readonly waits?: LookupWaits<Query>;
}

export interface LookupWaits<Query = object> {
  readonly count: number;
  /** When step() next has work, unless an entry is applied first. */
  readonly deadline: number;
  /** Returns whether the query's condition does not hold yet. */
  mustWait(call: Call<"lookup">, query: Query): boolean;
  add(wait: LookupWait<Query>): void;
  /** Resumes the waits whose conditions hold or whose time is up. */
  step(now: number): void;
  cancel(call: CallId): void;
  /** Removes all waits, and returns them. It is also called once the machine has been replaced. */
  clear(): readonly LookupWait<Query>[];
}

/**
 * Exchanges messages between callers and peers without Raft. It needs nothing from an iteration, so the node also runs it
 * between two of them.
 */
export interface FeatureService extends Required<Pick<NodeComponent, "cancel" | "failAll">> {
  /** The calls that it serves. */
  readonly handlers: Partial<CallHandlers<CallKind>>;
  /** Those of them that are frequent enough to be served between two iterations. */
  readonly directCalls: readonly CallKind[];
  /** The first byte of its frames. */
  readonly frameType: number;
  /** When flush() is next due. */
  readonly flushAt: number;
  /** Whether closing now would lose frames to a peer that is responding. */
  readonly isSending: boolean;
  onConnected(member: MemberId): void;
  onDisconnected(member: MemberId): void;
  onFrame(from: MemberId, bytes: Uint8Array, now: number): void;
  /** Sends what is due. Called after each input, and at the end of every iteration, even before Raft has started. */
  flush(now: number): void;
  /** Returns its part of the node's inspection. */
  inspect(): Partial<NodeInspection>;
}
