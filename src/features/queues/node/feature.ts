/** Serves the lookups and the listing of queues, and has the leader advance their schedules. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { DEFAULT_SETTINGS } from "../commands/queue-settings.ts";
import { QueueWaits } from "./queue-waits.ts";
import { diagnoseEvictions } from "./skip-log.ts";
import { schedulesDueAt, planSchedules } from "./schedule-planner.ts";
import { listNamedRecords } from "../state/reads/queue-listings.ts";
import {
  countJobs,
  isQueueLookup,
  encodeFoundJob,
  listJobs,
  readWorkerState,
  type QueueLookup,
  withoutLargePayload,
} from "../state/reads/queue-lookups.ts";
import { readDetail } from "../state/reads/detail-lookups.ts";
import { READY, POISON, SCHEDULES } from "../state/records/queue-records.ts";
import { encodeJson } from "../../../host/text.ts";
import type { NodeFeature, FeatureLookups, LookupContext } from "../../../node/feature-hooks.ts";
import { listPrefixes } from "../../../node/listings/prefix-listing.ts";
import type { Call } from "../../../protocol/call-table.ts";
import { spareQueueBytes } from "../state/policies/queue-budget.ts";

export const QUEUE_NODE: NodeFeature = {
  listings: {
    queues(context, query) {
      const { store } = context.machine.features.queues;
      return listPrefixes(context, query, (prefix) => {
        const queue = store.findQueue(prefix);
        const skips = queue && store.count(queue, SCHEDULES) > 0 ? queue.skips : undefined;
        return queue && { counts: countJobs(store, queue), skips, evictions: queue.evictions };
      });
    },
  },
  usageOf({ features, data }, prefix) {
    const { store } = features.queues;
    const queue = store.findQueue(prefix);
    if (queue === undefined) return undefined;
    const bytes = store.usedBytes(queue);
    return { noun: "queue", rejects: "jobs", bytes, maxBytes: bytes + spareQueueBytes(data.budget, bytes) };
  },
  createLookups(context): FeatureLookups<QueueLookup> {
    const waits = new QueueWaits(context);
    return {
      waits,
      accepts: isQueueLookup,
      read: (call, query) => read(context, waits, call, query),
      diagnose: (now) => [...waits.activity.unattended.diagnose(now), ...diagnoseEvictions(context)],
    };
  },
  leaderTask: { dueAt: schedulesDueAt, plan: planSchedules },
};

function read(context: LookupContext, waits: QueueWaits, { key, waitMs }: Call<"lookup">, query: QueueLookup): Uint8Array {
  const { queues } = context.machine.features;
  const { store } = queues;
  const queue = store.findQueue(key);
  switch (query.kind) {
    case "counts":
      return encodeJson(countJobs(store, queue));
    case "settings":
      return encodeJson(queue?.settings ?? DEFAULT_SETTINGS);
    case "job": {
      const id = mapKeyToBytes(query.id);
      const ref = queue === undefined ? 0 : store.findJob(key, id);
      const job = ref === 0 ? undefined : store.job(ref);
      return encodeFoundJob(id, job && waitMs > 0 ? withoutLargePayload(job) : job, ref && store.values.versionOf(ref));
    }
    case "jobs":
      return listJobs(store, queue, query);
    case "worker":
      return encodeJson(readWorkerState(store, key, query.lease));
    case "groups":
    case "schedules":
    case "workers":
      return encodeJson(listNamedRecords(queues, queue, query));
    case "activity":
      return encodeJson(waits.activity.read(mapKey(key)));
    case "claimable": {
      const lists = query.wantsPoisonJobs ? [READY, POISON] : [READY];
      if (queue === undefined) return encodeJson([false]);
      const run = waits.findStandingRun(queue, query);
      if (run !== 0) return encodeJson([true, null, mapKey(encodeFoundJob(store.nameOf(queue, run), store.job(run)))]);
      const abandoned = queues.maintenance.stalledJobs.findAbandoned(queue, store.data.windowMsAt(context.clockMs()));
      const isJobDue = query.dueAt === undefined && (abandoned !== 0 || waits.untilDueMs(queue) <= 0);
      return encodeJson([
        isJobDue || lists.some((list) => queues.claims.countClaimable(queue, list) > 0),
        waits.firstDueAt(queue),
      ]);
    }
    case "events":
      return waits.events.read(mapKey(key), query.after, context.machine.appliedIndex);
    default:
      return encodeJson(readDetail(queues, queue, query, context.clockMs()));
  }
}
