import assert from "node:assert/strict";
import { test } from "node:test";
import { hasErrorCode } from "../../../client/test/error-code.ts";
import { Replicas } from "../../../client/test/replicas.ts";

/** @guarantee tasks */
test("moleculer 918: a key returns after a pause unless it is taken, and ends with its process", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  const valuesAfter = async (ms: number): Promise<unknown> => {
    await sim.advance(ms);
    return (await sim.wait(b.getMany(["own", "taken"]))).map((kv) => kv?.text());
  };
  const [own, taken] = await sim.wait(Promise.all([a.register("own", "a"), a.register("taken", "a")]));
  await assert.rejects(sim.wait(own.update(new Uint8Array(2 << 20))), hasErrorCode("INVALID_ARGUMENT"));
  sim.pause(sim.node("n1"));
  assert.deepEqual(await valuesAfter(11_000), [undefined, undefined]);
  assert.equal(own.state, "waiting");
  await sim.wait(b.register("taken", "b"));
  sim.resume(sim.node("n1"));
  assert.deepEqual(await valuesAfter(3_000), ["a", "b"]);
  assert.deepEqual([own.state, taken.state], ["running", "waiting"]);
  sim.kill(sim.node("n1"));
  assert.deepEqual(await valuesAfter(11_000), [undefined, "b"]);
});
