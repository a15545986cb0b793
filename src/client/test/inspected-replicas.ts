/** Simulated members on which `inspect` can be called in virtual time. */
import type { TestContext } from "node:test";
import type { Client } from "../client.ts";
import type { KeyRange } from "../kv.ts";
import { Replicas } from "./replicas.ts";
import { loadInspector } from "../../features/lazy-modules.ts";

export async function openInspectedReplicas(context: TestContext): Promise<Replicas> {
  await loadInspector();
  return await Replicas.open(context);
}

/** Returns a client of a new user who may read these ranges, and write none. */
export async function createReader(sim: Replicas, ...ranges: readonly KeyRange[]): Promise<Client> {
  const [engine] = sim.engines;
  await sim.wait(
    engine.auth.addRole({ name: "reader", permissions: ranges.map((range) => ({ target: range, access: "read" })) }),
  );
  await sim.wait(engine.auth.addUser({ name: "reader", roles: ["reader"] }));
  return engine.as("reader");
}
