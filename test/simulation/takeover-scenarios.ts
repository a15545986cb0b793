/** Processes that share a data directory, and stop in every way. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { EngineError } from "../../src/errors.ts";
import { defineMachine } from "../../src/features/machines/client/define-machine.ts";
// A client imports this lazily, which must not take real time.
import "../../src/features/machines/client/machine-handle.ts";
import { CLIENT_LEASE_MS } from "../../src/protocol/leased-lookup.ts";
import type { Scenarios } from "./scenario-tests.ts";
import { SharedMachine, type SimApplication } from "./shared-machine.ts";

const STOPS = ["kill", "close", "exit"] as const;
const COUNTER = defineMachine({
  name: "counter",
  initial: { count: 0 },
  commands: { add: (state, by: number) => (state.count += by) },
});

/** Each process writes new keys with the default timeout, and watches those of all. */
class Load {
  /** The calls that have failed in a process that was not stopping. */
  readonly errors: unknown[] = [];
  readonly #machine: SharedMachine;
  readonly #acknowledged = new Set<string>();
  readonly #watched = new Map<SimApplication, string[]>();
  #pending = new Set<SimApplication>();
  #isPaused = false;

  constructor(machine: SharedMachine) {
    this.#machine = machine;
  }

  async start(): Promise<SimApplication> {
    const application = await this.#machine.start();
    const { name, main } = application;
    const engine = application.engine!;
    const onError = (error: unknown): void => void (application.isStopping || this.errors.push(error));
    const seen: string[] = [];
    const watch = async (): Promise<void> => {
      for await (const batch of engine.watch({ prefix: `${name}/` }))
        if (batch.kind === "events") seen.push(...batch.events.map((event) => (event.kind === "put" ? event.kv.key : "")));
    };
    const write = async (): Promise<void> => {
      for (let count = 0; !application.isStopping; count++) {
        await new Promise<void>((resolve) => main.clock.setTimer(this.#machine.random.between(1, 8), resolve));
        if (this.#isPaused) continue;
        const key = `${name}/${String(count).padStart(6, "0")}`;
        this.#pending.add(application);
        await engine.put(key, "").then(() => this.#acknowledged.add(key), onError);
        this.#pending.delete(application);
      }
    };
    this.#watched.set(application, seen);
    main.deliverAfter(0, () => void Promise.all([watch(), write()]).catch(onError));
    return application;
  }

  async check({ resumes = true } = {}): Promise<void> {
    const machine = this.#machine;
    this.#isPaused = true;
    await machine.until("the writes return", () => machine.running.every((application) => !this.#pending.has(application)));
    await machine.scheduler.advance(100);
    for (const application of machine.running) {
      const versions = new Map<string, number>();
      await machine.call(application, async () => {
        for await (const { key, version } of application.engine!.scan({ prefix: "p" })) versions.set(key, version);
      });
      for (const key of this.#acknowledged) assert.ok(versions.has(key), `the acknowledged write of ${key} was lost`);
      for (const [key, version] of versions) assert.ok(version === 1, `${key} was written twice`);
      const own = [...versions.keys()].filter((key) => key.startsWith(`${application.name}/`));
      assert.ok(String(this.#watched.get(application)) === String(own), "a watch has missed or repeated a write");
    }
    this.#isPaused = !resumes;
  }
}

/** Checks that one process has sealed the cluster, and that a start on an empty disk has every write. */
async function expectSeal(machine: SharedMachine, load: Load, description: string): Promise<void> {
  await machine.until("all have ended", () => machine.running.length === 0);
  const names = [...machine.bucket!.objects.keys()];
  const count = (suffix: string): number => names.filter((name) => name.endsWith(suffix)).length;
  const complaints = machine.applications.flatMap((application) => application.complaints.splice(0));
  assert.ok(count("_seal") === count("_claim"), `nobody has sealed after ${description}: ${complaints.join("; ")}`);
  machine.disk.wipe();
  await load.start();
  await load.check();
}

export const SCENARIOS: Scenarios = {
  "calls and watches outlast a takeover, however the owner stops": async (seed) => {
    for (const hasBucket of [false, true]) {
      using machine = new SharedMachine(seed, { hasBucket });
      const load = new Load(machine);
      for (let round = 0; round < 9; round++) {
        while (machine.running.length < 3) await load.start();
        await machine.scheduler.advance(machine.random.between(20, 100));
        const owner = machine.owner!;
        const { clusterId } = owner.engine!;
        // The first kills land between a write's commit and its response.
        machine[round < 6 && !hasBucket ? "kill" : STOPS[round % 3]!](owner);
        await machine.until("another process has taken over", () => !owner.main.alive && machine.owner !== undefined);
        await machine.until("it is ready", () => machine.owner!.engine!.state.kind === "ready");
        assert.ok(machine.owner!.engine!.clusterId === clusterId, "the cluster has ended although a process has stayed");
        await load.check();
        assert.deepEqual(load.errors.map(String), [], "a call has failed");
        assert.deepEqual(owner.complaints, []);
      }
    }
  },

  "a slow takeover suspends the default timeout, and no other": async (seed) => {
    using machine = new SharedMachine(seed, { hasBucket: false });
    const [owner, other] = [await machine.start(), await machine.start()];
    const engine = other.engine!;
    const counter = await machine.call(other, () => engine.machine(COUNTER));
    machine.loadMs = 20_000;
    machine.kill(owner);
    await machine.scheduler.advance(10);
    const calls: Record<string, (options: { readonly timeoutMs?: number }) => Promise<unknown>> = {
      put: (options) => engine.put("a", "", options),
      get: (options) => engine.get("a", options),
      range: (options) => engine.range({ prefix: "a" }, options),
      txn: (options) => engine.txn({ success: [{ put: "b", value: "" }] }, options),
      update: (options) => engine.update("c", () => "", options),
      status: (options) => engine.maintenance.status(options),
      lease: (options) => engine.lease({ ttlMs: 60_000, ...options }),
      add: (options) => engine.queue("q").add("", options),
      cache: (options) => engine.cache("c").set("a", "", options),
      cached: (options) => engine.cache("c").get("a", options),
      publish: (options) => engine.channel("c").publish("", options),
      limit: (options) => engine.rateLimiter("r", { max: 100, windowMs: 1_000 }).consume("a", options),
      execute: (options) => counter.execute("add", 1, options),
      query: (options) => counter.query(options, (state) => state.count),
      leases: (options) => engine.leases.list(options),
      delete: (options) => engine.namespace("n/").delete("a", options),
      tryLock: (options) => engine.tryLock(`l${options.timeoutMs}`, { leaseTtlMs: 60_000, ...options }),
    };
    const startedAt = machine.scheduler.now;
    const check = async (name: string, timeoutMs: number | undefined): Promise<string[]> => {
      const error = await calls[name]!(timeoutMs === undefined ? {} : { timeoutMs }).then(() => undefined, String);
      if (timeoutMs === undefined) return error === undefined ? [] : [`${name} has failed by default: ${error}`];
      const isOnTime = error !== undefined && machine.scheduler.now - startedAt < timeoutMs + 500;
      return isOnTime ? [] : [`${name} has outlasted its ${timeoutMs} ms`];
    };
    const checkAll = (): Promise<string[][]> =>
      Promise.all(Object.keys(calls).flatMap((name) => [undefined, 2_500, 5_000, 5_001].map((ms) => check(name, ms))));
    assert.equal((await machine.call(other, checkAll)).flat().join("\n"), "");
  },

  "a new owner's writes wait for the copies that clients hold under the old one's lease": async (seed) => {
    for (const stop of STOPS) {
      using machine = new SharedMachine(seed, { hasBucket: false });
      const [owner, successor, reader] = [await machine.start(), await machine.start(), await machine.start()];
      const cache = reader.engine!.cache("c");
      /** The reader runs on, but does not look at its socket. */
      const readCopy = async (): Promise<unknown> => {
        let value: unknown;
        cache.get("a").then(
          (found) => (value = found),
          () => {},
        );
        await machine.scheduler.advance(0.001);
        return value;
      };
      await machine.call(owner, () => owner.engine!.cache("c").set("a", "old"));
      await machine.scheduler.advance(machine.random.between(1_000, 2_000));
      for (let reads = 0; reads < 3; reads++) await machine.call(reader, () => cache.get("a"));
      reader.main.pause();
      assert.equal(await readCopy(), "old", "the reader has a copy");
      const stoppedAt = machine.scheduler.now;
      machine[stop](owner);
      await machine.until("it has ended", () => !owner.main.alive);
      await machine.call(successor, () => successor.engine!.put("other", ""));
      assert.ok(machine.scheduler.now - stoppedAt < CLIENT_LEASE_MS / 2, "the new owner serves while the copy is valid");
      await machine.call(successor, () => successor.engine!.cache("c").set("a", "new"));
      assert.ok((await readCopy()) !== "old", `stale read after ${stop}`);
      reader.main.resume();
      assert.equal(await machine.call(reader, () => cache.get("a")), "new");
    }
  },

  "one of the processes that stop together seals, by close() or by an exit": async (seed) => {
    using machine = new SharedMachine(seed, { hasBucket: true });
    const load = new Load(machine);
    // The owner waits for half a second, and the takeover needs a few hundred milliseconds more.
    for (const skewMs of [-100, 0, 490, 520, 600, 1_500])
      for (const [first, second] of [
        ["close", "close"],
        ["close", "exit"],
        ["exit", "close"],
        ["exit", "exit"],
      ] as const) {
        while (machine.running.length < 2) await load.start();
        await machine.scheduler.advance(50);
        const owner = machine.owner!;
        const other = machine.running.find((application) => application !== owner)!;
        const delayMs = skewMs + machine.random.between(0, 20);
        machine.scheduler.after(100, () => machine[first](owner));
        machine.scheduler.after(100 + delayMs, () => machine[second](other));
        await expectSeal(machine, load, `the owner's ${first}, and ${second} ${Math.round(delayMs)} ms later`);
      }
  },

  "a process that stops before it has noticed that the owner left the member to it seals": async (seed) => {
    using machine = new SharedMachine(seed, { hasBucket: true });
    const load = new Load(machine);
    for (const stop of ["close", "exit"] as const) {
      while (machine.running.length < 2) await load.start();
      const [owner, other] = machine.running as [SimApplication, SimApplication];
      await load.check({ resumes: false });
      other.main.pause();
      // A blocked thread runs this before it looks at its socket.
      if (stop === "close") machine.close(other);
      machine.close(owner);
      await machine.until("the owner has ended", () => !owner.main.alive);
      if (stop === "close") other.main.resume();
      else machine.exit(other);
      await expectSeal(machine, load, `a late ${stop}`);
    }
  },

  "an owner seals if the other process has exited while the node's thread was stalled": async (seed) => {
    using machine = new SharedMachine(seed, { hasBucket: true });
    const load = new Load(machine);
    for (const stop of ["close", "exit"] as const) {
      while (machine.running.length < 2) await load.start();
      const [owner, other] = machine.running as [SimApplication, SimApplication];
      const thread = machine.nodeThread!;
      thread.pause();
      machine.exit(other);
      machine[stop](owner);
      machine.scheduler.after(machine.random.between(700, 1_200), () => thread.resume());
      await expectSeal(machine, load, `a stall during ${stop}`);
    }
  },

  "an attached process goes on when its owner reopens a failed node": async (seed) => {
    using machine = new SharedMachine(seed, { hasBucket: false });
    const load = new Load(machine);
    const [owner, other] = [await load.start(), await load.start()];
    await machine.scheduler.advance(machine.random.between(20, 100));
    machine.disk.fileSystem.fail({ operation: "dataSync", errno: "EIO", after: 0 });
    await machine.until("both have noticed", () => [owner, other].every(({ engine }) => engine!.state.kind !== "ready"));
    for (const { engine } of [owner, other]) assert.match(engine!.health().reasons.join(), /reopening/, "it stays failed");
    await machine.until("both are ready", () => [owner, other].every(({ engine }) => engine!.health().ready));
    await load.check();
    for (const error of load.errors)
      assert.ok(EngineError.is(error) && /reopening|disk|sync/i.test(error.message), `a misleading error: ${String(error)}`);
  },
};
