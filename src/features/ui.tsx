/** The features that add to the dashboard's page, in the order of its navigation. */
import type { UiFeature } from "../dashboard/ui/components/slot.tsx";
import { CACHE_UI } from "./cache/ui/feature.tsx";
import { LOCK_UI } from "./locks/ui/feature.tsx";
import { MACHINE_UI } from "./machines/ui/feature.tsx";
import { QUEUE_UI } from "./queues/ui/feature.tsx";
import { RATE_LIMIT_UI } from "./rate-limits/ui/feature.tsx";
import { WEB_SESSION_UI } from "./web-sessions/ui/feature.tsx";
import { TASK_UI } from "./tasks/ui/feature.tsx";
import { UNDO_UI } from "./undo/ui/feature.tsx";

export const UI_FEATURES: readonly UiFeature[] = [
  LOCK_UI,
  TASK_UI,
  MACHINE_UI,
  QUEUE_UI,
  RATE_LIMIT_UI,
  WEB_SESSION_UI,
  CACHE_UI,
  UNDO_UI,
];
