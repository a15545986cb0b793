import assert from "node:assert/strict";
import { test } from "node:test";
import { computeMemoryLimits } from "./memory-budget.ts";

const MIB = 2 ** 20;

test("all memory limits derive from the memory available to the process", () => {
  assert.deepEqual(computeMemoryLimits(300 * MIB), {
    maxDataBytes: 75 * MIB,
    minPinnedHistoryBytes: 37.5 * MIB,
    indexBytesFree: 18.75 * MIB,
    maxLogMemoryBytes: 18.75 * MIB,
    maxStoreLagBytes: 4.6875 * MIB,
    maxPendingBytes: 37.5 * MIB,
    maxClientRequestsBytes: 9.375 * MIB,
    maxClientResponsesBytes: 18.75 * MIB,
    maxClientWatchesBytes: 9.375 * MIB,
    maxResponseBytes: 9.375 * MIB,
    maxServerThreads: 1,
    maxWatches: 4_800,
  });
  assert.deepEqual(computeMemoryLimits(64 * 1024 * MIB), {
    maxDataBytes: 2048 * MIB,
    minPinnedHistoryBytes: 256 * MIB,
    indexBytesFree: 4096 * MIB,
    maxLogMemoryBytes: 64 * MIB,
    maxStoreLagBytes: 1024 * MIB,
    maxPendingBytes: 256 * MIB,
    maxClientRequestsBytes: 256 * MIB,
    maxClientResponsesBytes: 512 * MIB,
    maxClientWatchesBytes: 64 * MIB,
    maxResponseBytes: 64 * MIB,
    maxServerThreads: 256,
    maxWatches: 1_000_000,
  });
  assert.deepEqual(computeMemoryLimits(16 * MIB), {
    maxDataBytes: 4 * MIB,
    minPinnedHistoryBytes: 2 * MIB,
    indexBytesFree: MIB,
    maxLogMemoryBytes: 4 * MIB,
    maxStoreLagBytes: MIB,
    maxPendingBytes: 24 * MIB,
    maxClientRequestsBytes: 8 * MIB,
    maxClientResponsesBytes: 16 * MIB,
    maxClientWatchesBytes: 8 * MIB,
    maxResponseBytes: 8 * MIB,
    maxServerThreads: 1,
    maxWatches: 1_000,
  });
});
