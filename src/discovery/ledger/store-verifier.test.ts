/** When the verifier probes. The simulator covers whole replicas (test/simulation/store-scenarios.ts). */
import assert from "node:assert/strict";
import { test } from "node:test";
import { interposeServer } from "../../../test/simulation/flawed-stores.ts";
import { SimBucket } from "../../../test/simulation/sim-bucket.ts";
import { FaultyMachine, FaultyProcess } from "../../testing/test/faulty-process.ts";
import { SimRandom } from "../../testing/simulated/sim-random.ts";
import { SimScheduler } from "../../testing/simulated/sim-scheduler.ts";
import type { Generation } from "./ledger.ts";
import { StoreVerifier } from "./store-verifier.ts";
import { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";
import { DISCOVERY_PROBE_INTERVAL_MS, DISCOVERY_PROBE_RETRY_MS } from "../limits.ts";

const GENERATION: Generation = {
  number: 1,
  clusterId: "c",
  address: "a:1",
  revision: 1,
  nonce: "n",
  sealedIndex: undefined,
  storedAtMs: 1,
};

function create() {
  const [scheduler, random] = [new SimScheduler(), new SimRandom(1)];
  const process = new FaultyProcess(new FaultyMachine({ name: "a", scheduler }));
  const [store, fileSystem] = [new SimBucket(random), new FaultyFileSystem({ random })];
  const server = interposeServer(store);
  fileSystem.makeDirectory("/data");
  const start = (): StoreVerifier =>
    new StoreVerifier({ bucket: store.open(process), clock: process.clock, random, disk: { path: "/data", fileSystem } });
  const finish = (work: number | Promise<void>): Promise<unknown> => Promise.all([work, scheduler.advance(1_000)]);
  return { scheduler, store, server, fileSystem, start, finish };
}

test("a first start probes once, and a restart only before a claim", async () => {
  const { store, server, start, finish } = create();
  const first = start();
  first.identify(undefined);
  await finish(first.verifyForClaim());
  store.requests.length = 0;
  first.identify(GENERATION);
  await finish(first.verify());
  const second = start();
  second.identify(GENERATION);
  await finish(second.verify());
  assert.deepEqual(store.requests, []);
  server.flaw = "checks early";
  await assert.rejects(finish(second.verifyForClaim()), { code: "UNSUPPORTED" });
});

test("a waiting replica probes again when another store appears at its URL", async () => {
  const { server, start, finish } = create();
  const verifier = start();
  verifier.identify(undefined);
  await finish(0);
  server.flaw = "checks early";
  verifier.identify(GENERATION);
  await assert.rejects(finish(verifier.verify()), { code: "UNSUPPORTED" });
});

test("a full disk does not fail the verification", async () => {
  const { fileSystem, start, finish } = create();
  fileSystem.limit(0);
  const verifier = start();
  verifier.identify(GENERATION);
  await finish(verifier.verify());
  assert.equal(fileSystem.exists("/data/verified-store"), false);
});

test("a running replica probes periodically, and does not take an outage for a flaw", async () => {
  const { scheduler, store, server, start, finish } = create();
  const verifier = start();
  verifier.identify(GENERATION);
  await finish(verifier.verify());
  assert.equal(typeof verifier.poll(), "number");
  await scheduler.advance(DISCOVERY_PROBE_INTERVAL_MS);
  store.isDown = true;
  await finish(verifier.poll());
  store.isDown = false;
  server.flaw = "ignores conditions";
  await scheduler.advance(DISCOVERY_PROBE_RETRY_MS);
  await assert.rejects(finish(verifier.poll()), { code: "UNSUPPORTED" });
  assert.throws(() => verifier.identify(GENERATION), { code: "UNSUPPORTED" });
});
