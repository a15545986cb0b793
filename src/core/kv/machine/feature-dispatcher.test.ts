import assert from "node:assert/strict";
import { test } from "node:test";
import * as queueRecords from "../../../features/queues/state/records/queue-records.ts";
import { COUNTERS } from "../../../features/rate-limits/state/counter-records.ts";
import { WEB_SESSIONS, TAG_USER_INDEX, TAG_EVICTION } from "../../../features/web-sessions/state/web-session-records.ts";

test("no two kinds of records share a tag, because a client can give a queue, a limiter and a session store one prefix", () => {
  const tags = [
    ...Object.entries(queueRecords).flatMap(([name, tag]) => (name.startsWith("TAG_") ? [tag] : [])),
    ...[COUNTERS, WEB_SESSIONS].flatMap(({ headTag, entryTag }) => [headTag, entryTag]),
    TAG_USER_INDEX,
    TAG_EVICTION,
  ];
  assert.equal(new Set(tags).size, tags.length);
});
