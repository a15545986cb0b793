/** Checks that no real process reads what an acknowledged write has replaced, and the mutants that this check must detect. */
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import type { CachingCommand, CachingOptions } from "../support/caching-process.ts";
import { DEPTH, unlessShort } from "../support/depth.ts";
import { copyPackage, type BundleEdit } from "../support/edited-package.ts";
import { leaderOf, NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

type Process = NodeProcess<CachingCommand>;

const OPTIONS = { timeout: DEPTH * 600_000 };

class Deployment {
  readonly #processes: Process[] = [];
  /** By version, from 1 on. */
  readonly #acknowledgedAt: bigint[] = [0n];
  readonly #directory = temporaryDirectory();
  readonly #program: URL;

  constructor(context: TestContext, edits: readonly BundleEdit[] = []) {
    copyPackage(this.#directory, edits);
    this.#program = pathToFileURL(`${this.#directory}/test/support/caching-process.ts`);
    context.after(() => Promise.all(this.#processes.map((each) => each.kill())));
  }

  async start(name: string, options: CachingOptions): Promise<Process> {
    const started: Process = new NodeProcess(name, { program: this.#program, args: [JSON.stringify(options)] });
    this.#processes.push(started);
    await started.start();
    return started;
  }

  async write(writer: Process, count = 1): Promise<void> {
    for (let left = count; left > 0; left--)
      this.#acknowledgedAt.push(await writer.request({ kind: "write", version: this.#acknowledgedAt.length }));
  }

  /** The readers are blocked with their leases while `fault` runs. They are then restarted, which ends their probation. */
  async whileBlocked(readers: readonly Process[], fault: () => Promise<void>): Promise<void> {
    const untilFile = `${this.#directory}/unblock-${this.#acknowledgedAt.length}`;
    await Promise.all(readers.map((reader) => reader.request({ kind: "hold", untilFile })));
    await fault();
    writeFileSync(untilFile, "");
    await this.check();
    await Promise.all(readers.map((reader) => reader.kill().then(() => reader.start())));
  }

  async check(): Promise<void> {
    for (const reader of this.#processes.filter(({ isRunning }) => isRunning))
      for (const [version, startedAt] of await reader.request<Map<number, bigint>>({ kind: "history" }))
        assert.ok(
          startedAt <= (this.#acknowledgedAt[version + 1] ?? startedAt),
          `stale read of version ${version} by ${reader.name}`,
        );
  }
}

async function disturbDirectory(deployment: Deployment, rounds: number): Promise<void> {
  const options = { engine: { dataDir: temporaryDirectory() } };
  let [owner, successor] = [await deployment.start("first", options), await deployment.start("second", options)];
  const reader = await deployment.start("reader", options);
  for (let round = 0; round < rounds; round++) {
    await deployment.write(successor);
    await reader.request({ kind: "hold" });
    for (const writer of [owner, successor, reader]) await deployment.write(writer, 20);
    await deployment.whileBlocked([reader], () => deployment.write(owner));
    await deployment.whileBlocked([reader], () => owner.kill().then(() => deployment.write(successor)));
    assert.ok(await successor.request({ kind: "isOwner" }));
    await owner.start();
    [owner, successor] = [successor, owner];
  }
}

/** @guarantee caches */
test("no attached process reads a replaced value, through blocks, kills and takeovers", OPTIONS, (context) =>
  disturbDirectory(new Deployment(context), 2 * DEPTH),
);

/** @guarantee caches */
test("no client of a cluster does, through pauses, leader changes, snapshots and clock drift", OPTIONS, async (context) => {
  const deployment = new Deployment(context);
  const names = ["a", "b", "c"];
  const addresses = await freeAddresses([...names, ...names.map((name) => `${name} clients`)]);
  const bootstrap = Object.fromEntries(names.map((name) => [name, addresses[name]!]));
  const endpoints = names.map((name) => addresses[`${name} clients`]!);
  const directory = temporaryDirectory();
  const members = await Promise.all(
    names.map((name, at) => {
      const engine = {
        name,
        bootstrap,
        peer: { listen: bootstrap[name]! },
        dataDir: `${directory}/${name}`,
        ifWiped: "replace",
      } as const;
      return deployment.start(name, { engine, listen: endpoints[at] });
    }),
  );
  const clients = await Promise.all(
    [0.92, 1.08].map((clockRate) => deployment.start(`client at ${clockRate}`, { endpoints, clockRate })),
  );
  await (await leaderOf(members)).request({ kind: "fillLog" });
  for (let round = 0; round < DEPTH; round++) {
    for (const writer of [...members, ...clients]) await deployment.write(writer, 10);
    for (const paused of [await leaderOf(members), ...clients]) {
      await paused.request({ kind: "hold" });
      paused.signal("SIGSTOP");
      await deployment.write(
        members.find((member) => member !== paused)!,
        3,
      );
      paused.signal("SIGCONT");
    }
    await deployment.check();
    const leader = await leaderOf(members);
    await deployment.whileBlocked(clients, () =>
      leader.kill().then(() => deployment.write(members.find(({ isRunning }) => isRunning)!)),
    );
    rmSync(`${directory}/${leader.name}`, { recursive: true });
    await leader.start();
    await deployment.write(leader, 10);
    await deployment.check();
  }
});

/** A takeover usually takes longer than a lease. These edits make leases ten times as long, and the waits for them too. */
const LONG_LEASES: readonly BundleEdit[] = [
  ["READ_LEASE_USABLE_MS = 450", "READ_LEASE_USABLE_MS = 4500"],
  ["Math.min(250, until", "Math.min(2500, until"],
  ["safeAt: environment.clock.now() + 500", "safeAt: environment.clock.now() + 5000"],
  ["#unknownUntil = options.clock.now() + 500", "#unknownUntil = options.clock.now() + 5000"],
];

for (const edits of unlessShort([LONG_LEASES]))
  test("that also holds with leases that outlast a takeover", OPTIONS, (context) =>
    disturbDirectory(new Deployment(context, edits), 1),
  );

const MUTANTS: Readonly<Record<string, readonly BundleEdit[]>> = {
  "a client skips an invalidation": [["if (version > this.#version) this.#drop(name);", ";"]],
  "a client outlives its lease": [["At + leaseMs;", "At + 60000;"]],
  "an owner forgets the leases of the former one": [
    ...LONG_LEASES,
    ["#unknownUntil = options.clock.now() + 5000", "#unknownUntil = 0"],
  ],
};

for (const [name, edits] of unlessShort(Object.entries(MUTANTS)))
  test(`that check detects the mutant: ${name}`, OPTIONS, (context) =>
    assert.rejects(disturbDirectory(new Deployment(context, edits), 5), /stale read/),
  );
