import assert from "node:assert/strict";
import { test } from "node:test";
import { SESSION_SLOTS_MAX, SESSION_WINDOW_MAX, SESSIONS_MAX } from "../../limits.ts";
import {
  CACHED_RESULT_OVERHEAD_BYTES,
  RESULT_CACHE_BYTES_MAX,
  FLAG_BODY_CACHED,
  FLAG_BODY_DROPPED,
  SESSION_DUPLICATE,
  SESSION_APPLY,
  SESSION_NOT_FOUND,
  SESSION_MALFORMED,
  SESSION_OUTSIDE_WINDOW,
  SessionTable,
} from "./session-table.ts";

const LIFE_MS = 10_000;

function tableWithSession(window: number, high = 0, low = 1): SessionTable {
  const table = new SessionTable();
  assert.equal(table.open({ high, low, window, lifeMs: LIFE_MS }, 0), undefined);
  return table;
}

function begin(table: SessionTable, sequence: number, acked = 0, clockMs = 0, low = 1): number {
  return table.begin({ high: 0, low, sequence, acked }, clockMs);
}

function applyCommand(table: SessionTable, sequence: number, acked = 0, bytes?: Uint8Array): void {
  assert.equal(begin(table, sequence, acked), SESSION_APPLY);
  table.cacheResult(1, 0, 0, 100 + sequence, bytes);
}

test("a command is applied once, and a retry gets the same response", () => {
  const table = tableWithSession(8);
  assert.equal(begin(table, 3), SESSION_APPLY);
  table.cacheResult(2, 5, 3, 77, Uint8Array.of(1, 2));
  assert.equal(begin(table, 3), SESSION_DUPLICATE);
  const { op, rejection, flags, revision, bytes } = table.cachedResult();
  assert.deepEqual([op, rejection, flags, revision], [2, 5, 3 | FLAG_BODY_CACHED, 77]);
  assert.deepEqual(bytes, Uint8Array.of(1, 2));
  assert.equal(begin(table, 2), SESSION_APPLY, "a command with a lower number may still arrive");
});

/** @guarantee at-most-once-writes */
test("the window is bounded, and advances as responses are acknowledged", () => {
  const table = tableWithSession(8);
  assert.equal(begin(table, 8), SESSION_APPLY);
  assert.equal(begin(table, 9), SESSION_OUTSIDE_WINDOW);
  assert.equal(begin(table, 9, 1), SESSION_APPLY, "acknowledging one response frees one slot");
  assert.equal(begin(table, 10, 1), SESSION_OUTSIDE_WINDOW);
  assert.equal(begin(table, 1), SESSION_OUTSIDE_WINDOW, "an acknowledged command is not applied again");
  assert.equal(begin(table, 2), SESSION_APPLY, "a lower acknowledgement does not move the window back");
});

test("an acknowledged command and its response are discarded", () => {
  const table = tableWithSession(4);
  applyCommand(table, 1, 0, new Uint8Array(100));
  applyCommand(table, 2, 0, new Uint8Array(10));
  assert.equal(table.resultBytes, 110 + 2 * CACHED_RESULT_OVERHEAD_BYTES);
  applyCommand(table, 3, 1);
  assert.equal(table.resultBytes, 10 + CACHED_RESULT_OVERHEAD_BYTES);
  assert.equal(begin(table, 2), SESSION_DUPLICATE);
  // A sequence number far above all earlier ones.
  assert.equal(begin(table, 1e15, 1e15 - 1), SESSION_APPLY);
  assert.equal(table.resultBytes, 0);
  assert.equal(begin(table, 2), SESSION_OUTSIDE_WINDOW);
});

test("invalid sequence numbers are rejected and change nothing", () => {
  const table = tableWithSession(4);
  for (const [sequence, acked] of [
    [0, 0],
    [1, 1],
    [1, 2],
    [1.5, 0],
    [2, 0.5],
    [-1, -2],
    [1, -1],
    [Number.NaN, 0],
    [1, Number.NaN],
    [2 ** 53, 1],
    [2 ** 53 - 2, 2 ** 53 - 3],
    [Infinity, 0],
  ]) {
    assert.equal(begin(table, sequence!, acked), SESSION_MALFORMED, `${sequence} ${acked}`);
  }
  assert.equal(begin(table, 1), SESSION_APPLY);
});

test("a session expires for good once it has been idle for its lifetime", () => {
  const table = tableWithSession(4);
  assert.equal(begin(table, 1, 0, 9_999), SESSION_APPLY);
  table.expire(19_998);
  assert.equal(begin(table, 1, 0, 9_999), SESSION_APPLY);
  table.expire(19_999);
  assert.equal(begin(table, 1, 0, 19_999), SESSION_NOT_FOUND);
  assert.deepEqual([table.count, table.slots, table.resultBytes], [0, 0, 0]);
  table.expire(50_000);
  assert.equal(begin(table, 1, 0, 1), SESSION_NOT_FOUND);
});

test("closing a session removes it and its responses, leaving other sessions intact", () => {
  const table = tableWithSession(4);
  table.open({ high: 7, low: 1, window: 8, lifeMs: LIFE_MS }, 0);
  applyCommand(table, 1, 0, new Uint8Array(50));
  assert.equal(table.begin({ high: 7, low: 1, sequence: 2, acked: 0 }, 0), SESSION_APPLY);
  table.cacheResult(1, 0, 0, 9, new Uint8Array(5));
  assert.equal(table.close(0, 1), true);
  assert.equal(table.close(0, 1), false);
  assert.equal(begin(table, 1), SESSION_NOT_FOUND);
  assert.deepEqual([table.count, table.slots, table.resultBytes], [1, 8, 5 + CACHED_RESULT_OVERHEAD_BYTES]);
  assert.equal(table.begin({ high: 7, low: 1, sequence: 2, acked: 0 }, 0), SESSION_DUPLICATE);
});

/** @guarantee at-most-once-writes */
test("the numbers of sessions and slots are limited", () => {
  const table = new SessionTable();
  for (let low = 1; low <= SESSIONS_MAX; low++)
    assert.equal(table.open({ high: 0, low, window: 1, lifeMs: LIFE_MS }, 0), undefined);
  assert.equal(table.open({ high: 1, low: 1, window: 1, lifeMs: LIFE_MS }, 0), "maxSessions");
  table.close(0, 5);
  assert.equal(table.open({ high: 1, low: 1, window: 1, lifeMs: LIFE_MS }, 0), undefined);

  const wide = new SessionTable();
  for (let low = 1; low <= SESSION_SLOTS_MAX / SESSION_WINDOW_MAX; low++)
    wide.open({ high: 0, low, window: SESSION_WINDOW_MAX, lifeMs: LIFE_MS }, 0);
  assert.equal(wide.slots, SESSION_SLOTS_MAX);
  assert.equal(wide.open({ high: 1, low: 1, window: 1, lifeMs: LIFE_MS }, 0), "maxSessionSlots");
});

/** @guarantee at-most-once-writes */
test("the oldest responses across all sessions are evicted first and marked as dropped", () => {
  const table = tableWithSession(SESSION_WINDOW_MAX);
  table.open({ high: 0, low: 2, window: SESSION_WINDOW_MAX, lifeMs: LIFE_MS }, 0);
  const bytes = new Uint8Array(4_096);
  const capacity = Math.floor(RESULT_CACHE_BYTES_MAX / (bytes.length + CACHED_RESULT_OVERHEAD_BYTES));
  applyCommand(table, 1, 0, bytes);
  for (let sequence = 1; sequence < capacity; sequence++) {
    assert.equal(begin(table, sequence, 0, 0, 2), SESSION_APPLY);
    table.cacheResult(1, 0, 0, sequence, bytes);
  }
  assert.equal(begin(table, 1), SESSION_DUPLICATE);
  assert.equal(
    table.cachedResult().flags,
    FLAG_BODY_CACHED,
    "the first response is still cached, because all responses fit exactly",
  );
  applyCommand(table, 2, 0, bytes);
  assert.equal(begin(table, 1), SESSION_DUPLICATE);
  assert.deepEqual(
    [table.cachedResult().flags, table.cachedResult().bytes.length, table.cachedResult().revision],
    [FLAG_BODY_DROPPED, 0, 101],
  );
  assert.equal(begin(table, 1, 0, 0, 2), SESSION_DUPLICATE);
  assert.equal(table.cachedResult().flags, FLAG_BODY_CACHED);
  assert(table.resultBytes <= RESULT_CACHE_BYTES_MAX);
});

test("each command keeps its response while the window fills in any order", () => {
  const table = tableWithSession(SESSION_WINDOW_MAX);
  const order = [70, 3, 200, 64, 65, 1, 1_000, 40_000, SESSION_WINDOW_MAX, 2];
  for (const sequence of order) applyCommand(table, sequence, 0, Uint8Array.of(sequence & 0xff, sequence >> 8));
  for (const sequence of order) {
    assert.equal(begin(table, sequence), SESSION_DUPLICATE);
    assert.equal(table.cachedResult().revision, 100 + sequence);
    assert.deepEqual(table.cachedResult().bytes, Uint8Array.of(sequence & 0xff, sequence >> 8));
  }
  assert.equal(begin(table, 4), SESSION_APPLY);
});
