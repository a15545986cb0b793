import assert from "node:assert/strict";
import { test } from "node:test";
import { computeMemoryLimits } from "./memory-budget.ts";

const MIB = 2 ** 20;

test("all memory limits derive from the memory available to the process", () => {
  assert.deepEqual(computeMemoryLimits(300 * MIB), {
    dataBytesMax: 75 * MIB,
    pinnedHistoryBytesMin: 37.5 * MIB,
    indexBytesFree: 18.75 * MIB,
    logMemoryBytesMax: 18.75 * MIB,
    storeLagBytesMax: 4.6875 * MIB,
    pendingBytesMax: 37.5 * MIB,
    clientRequestsBytesMax: 9.375 * MIB,
    clientResponsesBytesMax: 18.75 * MIB,
    clientWatchesBytesMax: 9.375 * MIB,
    responseBytesMax: 9.375 * MIB,
    serverThreadsMax: 1,
    watchersMax: 4_800,
  });
  assert.deepEqual(computeMemoryLimits(64 * 1024 * MIB), {
    dataBytesMax: 2048 * MIB,
    pinnedHistoryBytesMin: 256 * MIB,
    indexBytesFree: 4096 * MIB,
    logMemoryBytesMax: 64 * MIB,
    storeLagBytesMax: 1024 * MIB,
    pendingBytesMax: 256 * MIB,
    clientRequestsBytesMax: 256 * MIB,
    clientResponsesBytesMax: 512 * MIB,
    clientWatchesBytesMax: 64 * MIB,
    responseBytesMax: 64 * MIB,
    serverThreadsMax: 256,
    watchersMax: 1_000_000,
  });
  assert.deepEqual(computeMemoryLimits(16 * MIB), {
    dataBytesMax: 4 * MIB,
    pinnedHistoryBytesMin: 2 * MIB,
    indexBytesFree: MIB,
    logMemoryBytesMax: 4 * MIB,
    storeLagBytesMax: MIB,
    pendingBytesMax: 24 * MIB,
    clientRequestsBytesMax: 8 * MIB,
    clientResponsesBytesMax: 16 * MIB,
    clientWatchesBytesMax: 8 * MIB,
    responseBytesMax: 8 * MIB,
    serverThreadsMax: 1,
    watchersMax: 1_000,
  });
});
