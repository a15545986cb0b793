/** Checks the promises of a limiter's `tolerance` in a test cluster, which may be a mutant's. */
import assert from "node:assert/strict";
import type { createTestCluster } from "../../../testing/test-cluster.ts";

export const TOLERANT = { max: 200, windowMs: 20_000, tolerance: 0.2 } as const;
const CEILING = 240;

type CreateCluster = typeof createTestCluster;

/** More and more clients hit one key, each until it is cut off or killed with hits that it has not reported. */
export async function staysWithinTolerance(create: CreateCluster, seed: number): Promise<void> {
  await using cluster = await create({ nodes: 3, seed });
  let allowed = 0;
  const startedAt = Number(cluster.clock.now());
  const hit = async (name: string, count: number): Promise<void> => {
    const limiter = cluster.engine(name).rateLimiter("api", TOLERANT);
    for (let hits = 0; hits < count; hits++) {
      const result = await limiter.consume("ann", { timeoutMs: 300 }).catch(() => undefined);
      if (result === undefined) return;
      if (result.allowed) allowed++;
    }
  };
  for (let round = 0; round < 8; round++) {
    const leader = await cluster.leader();
    const name = cluster.engines.find((engine) => engine !== leader)!.name;
    const others = ["n1", "n2", "n3"].filter((other) => other !== name);
    await hit(name, 1);
    cluster.partition([name], others);
    await hit(name, CEILING);
    await cluster.crash(name);
    cluster.heal();
    await cluster.restart(name);
    await cluster.engine(name).waitReady();
  }
  for (let round = 0; round < 250; round++) await hit(`n${1 + (round % 3)}`, 1 + ((round * seed) % 7));
  assert.ok(Number(cluster.clock.now()) - startedAt < TOLERANT.windowMs, "all hits are in one window");
  assert.ok(allowed > TOLERANT.max && allowed <= CEILING, `${allowed} hits were allowed`);
}

/** Hits that are reported after their window has ended must not count against the next one. */
export async function neverDeniesEarly(create: CreateCluster, seed: number): Promise<void> {
  await using cluster = await create({ nodes: 3, seed });
  const [first, second] = cluster.engines.map((engine) => engine.rateLimiter("api", TOLERANT));
  await first!.consume("ann");
  await cluster.clock.advance(TOLERANT.windowMs - 600);
  for (let hits = 0; hits < 4; hits++) await first!.consume("ann");
  await cluster.clock.advance(700);
  await second!.consume("ann");
  await cluster.clock.advance(2_000);
  for (let hits = 1; hits < TOLERANT.max; hits++) {
    // The last hit is decided after all others have been reported.
    if (hits === TOLERANT.max - 1) await cluster.clock.advance(2_000);
    const { allowed } = await (hits % 3 === 0 ? first : second)!.consume("ann");
    assert.ok(allowed, `hit ${hits + 1} of the window was denied`);
  }
}

/** A share ends with its window, so a replica that stays cut off cannot allow hits in the next one. */
export async function endsWithItsWindow(create: CreateCluster, seed: number): Promise<void> {
  await using cluster = await create({ nodes: 3, seed });
  const limiter = cluster.engine("n1").rateLimiter("api", TOLERANT);
  await limiter.consume("ann");
  // The count must still be fresh when the window ends, or reading it again would fail by itself.
  await cluster.clock.advance(TOLERANT.windowMs - 600);
  await limiter.consume("ann");
  cluster.partition(["n1"], ["n2", "n3"]);
  assert.ok((await limiter.consume("ann")).allowed);
  await cluster.clock.advance(700);
  await assert.rejects(limiter.consume("ann", { timeoutMs: 300 }));
}
