import assert from "node:assert/strict";
import { test } from "node:test";
import type { EngineError } from "../../errors.ts";
import { FairTurns } from "./fair-turns.ts";

/** Asks for one piece for each name. Its first letter is its source. */
async function outcomes(names: readonly string[], waitingMax: number, abandoned?: string): Promise<readonly string[]> {
  const turns = new FairTurns({ limit: "pieces", runningMax: 1, waitingMax });
  const controller = new AbortController();
  const seen: string[] = [];
  const all = names.map((name) =>
    turns
      .run({ source: name[0]!, signal: name === abandoned ? controller.signal : undefined }, async () => void seen.push(name))
      .catch((error: EngineError) => error.code + " " + name),
  );
  controller.abort();
  const refused = (await Promise.all(all)).filter((each) => each !== undefined);
  return [...seen, ...refused];
}

test("sources take turns, however much one of them has asked for", async () => {
  assert.deepEqual(await outcomes(["a1", "a2", "a3", "a4", "b1", "c1", "b2"], 9), ["a1", "a2", "b1", "c1", "a3", "b2", "a4"]);
});

test("if too much waits, the source with the longest queue is refused, and not the one that came last", async () => {
  assert.deepEqual(await outcomes(["a1", "a2", "a3", "a4", "b1"], 3), ["a1", "a2", "b1", "a3", "OVERLOADED a4"]);
});

test("abandoned work leaves its queue, and is never done", async () => {
  assert.deepEqual(await outcomes(["a1", "b1", "c1"], 9, "b1"), ["a1", "c1", "ABORTED b1"]);
});
