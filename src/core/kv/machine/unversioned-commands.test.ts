import assert from "node:assert/strict";
import { test } from "node:test";
import * as queueRecords from "../queues/queue-records.ts";
import { COUNTERS } from "../rate-limits/counter-records.ts";
import { WEB_SESSIONS } from "../web-sessions/web-session-machine.ts";

test("no two kinds of records share a tag, because a client can give a queue, a limiter and a session store one prefix", () => {
  const tags = [
    ...Object.entries(queueRecords).flatMap(([name, tag]) => (name.startsWith("TAG_") ? [tag] : [])),
    ...[COUNTERS, WEB_SESSIONS].flatMap(({ ownerTag, entryTag }) => [ownerTag, entryTag]),
  ];
  assert.equal(new Set(tags).size, tags.length);
});
