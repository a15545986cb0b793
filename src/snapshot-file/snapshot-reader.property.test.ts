import { test } from "node:test";
import { checkBitFlips, checkForgeries, checkTruncations } from "./test/damaged-snapshots.ts";

/** @guarantee snapshots */
test("a snapshot truncated at any byte is rejected with that offset", () => checkTruncations(1));

/** @guarantee snapshots */
test("a snapshot with a flipped bit in any byte is rejected", () => checkBitFlips(1));

/** @guarantee snapshots */
test("a mutated snapshot with a valid SHA-256 is rejected with an offset, or loses its extra bucket", () =>
  checkForgeries(2_400));
