/**
 * Moves the state of a schedule that 1.0.0-rc.4 has written from under `NAME/` to its current keys (task-keys.ts), before the
 * schedule runs or is changed. Until then, listings read it where it is.
 *
 * A client does this, and not a member, because schedules also run on etcd. It is one transaction, so a kill leaves either
 * form whole, and all members get the same state. The run log shows that there is something to move, because every schedule
 * that has started has one, and its key is reserved.
 */
import type { Client } from "../../../client/client.ts";
import type { CallOptions, KeyValue } from "../../../client/kv.ts";
import type { Op } from "../../../client/transaction.ts";
import { isRc4ScheduleRecord, RC4_RUN_LOG_SUFFIX, RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { SCHEDULE_RUN_REQUEST_TTL_MS } from "../limits.ts";
import { lastRunKey, pausedKey, runLogKey, runRequestKey } from "./task-keys.ts";

export const rc4RunLogKey = (task: string): string => task + RC4_RUN_LOG_SUFFIX;
export const rc4PausedKey = (task: string): string => `${task}/${RESERVED_SEGMENT}paused`;

/** Does nothing if the task has no such state. */
export async function migrateTask(store: Pick<Client, "txn">, task: string, options?: CallOptions): Promise<void> {
  const moves = [
    { from: rc4RunLogKey(task), to: runLogKey(task) },
    { from: `${task}/last-run`, to: lastRunKey(task), isOurs: isRc4ScheduleRecord },
    { from: rc4PausedKey(task), to: pausedKey(task) },
    { from: `${task}/${RESERVED_SEGMENT}trigger`, to: runRequestKey(task), ttlMs: SCHEDULE_RUN_REQUEST_TTL_MS },
  ];
  const keys = [...moves.map(({ from }) => from), runLogKey(task)];
  for (;;) {
    const { results } = await store.txn({ success: keys.map((key) => ({ get: key })) }, options);
    const kvs = results as readonly (KeyValue | undefined)[];
    if (kvs[0] === undefined) return;
    // 1.0.0-rc.5 started such a schedule afresh. What it has recorded since then is newer.
    const isSuperseded = kvs.at(-1) !== undefined;
    const success = moves.flatMap(({ from, to, isOurs, ttlMs }, at): Op[] => {
      const kv = kvs[at];
      if (kv === undefined || isOurs?.(kv.keyBytes, kv.value) === false) return [];
      return isSuperseded ? [{ delete: from }] : [{ delete: from }, { put: to, value: kv.value, ttlMs }];
    });
    const compare = keys.map((key, at) => ({ key, modRevision: kvs[at]?.modRevision ?? 0 }));
    if ((await store.txn({ compare, success }, options)).succeeded) return;
  }
}
