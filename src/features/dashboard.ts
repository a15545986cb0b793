/** The features that add calls to the dashboard. features/ui.tsx lists their parts of the page. */
import type { AnyDashboardFeature } from "../dashboard/calls/handler.ts";
import { CACHE_DASHBOARD, type CacheReads, type CacheWrites } from "./cache/dashboard/feature.ts";
import { LOCK_DASHBOARD, type LockReads, type LockWrites } from "./locks/dashboard/feature.ts";
import { MACHINE_DASHBOARD, type MachineReads, type MachineWrites } from "./machines/dashboard/feature.ts";
import { QUEUE_DASHBOARD } from "./queues/dashboard/feature.ts";
import type { QueueReads, QueueWrites } from "./queues/dashboard/protocol.ts";
import { TASK_DASHBOARD, type TaskReads, type TaskWrites } from "./tasks/dashboard/feature.ts";
import { UNDO_DASHBOARD, type UndoReads, type UndoWrites } from "./undo/dashboard/feature.ts";
import { RATE_LIMIT_DASHBOARD, type RateLimitReads } from "./rate-limits/dashboard/feature.ts";
import { WEB_SESSION_DASHBOARD, type WebSessionReads } from "./web-sessions/dashboard/feature.ts";

export const DASHBOARD_FEATURES: readonly AnyDashboardFeature[] = [
  LOCK_DASHBOARD,
  TASK_DASHBOARD,
  MACHINE_DASHBOARD,
  QUEUE_DASHBOARD,
  RATE_LIMIT_DASHBOARD,
  WEB_SESSION_DASHBOARD,
  CACHE_DASHBOARD,
  UNDO_DASHBOARD,
];

export type FeatureReads = LockReads &
  TaskReads &
  MachineReads &
  QueueReads &
  RateLimitReads &
  WebSessionReads &
  CacheReads &
  UndoReads;
export type FeatureWrites = LockWrites & TaskWrites & MachineWrites & QueueWrites & CacheWrites & UndoWrites;
