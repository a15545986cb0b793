/**
 * One of several processes on the same data directory. Under load it checks its own guarantees: each
 * increment is applied exactly once, its watch misses none, and it keeps its lock.
 *
 *   node sharing-process.ts OPTIONS
 */
import { once } from "node:events";
import { Engine, type EngineOptions, type Lock } from "d-engine";
import { serveCommands, type CommonCommand } from "./process-cluster.ts";

export type SharingCommand =
  /** Starts the load, which runs until the process ends. */
  | { readonly kind: "load"; readonly callers: number }
  /** Replies with the violations so far, once every caller and the watch have made further progress. */
  | { readonly kind: "check" }
  /** Takes the lock "lock", runs the singleton "job", registers "presence", and puts "explicit" with a lease. */
  | { readonly kind: "hold"; readonly ttlMs: number }
  /** Blocks the main thread, and replies with whether the lock is still held. */
  | { readonly kind: "block"; readonly ms: number };

const options = JSON.parse(process.argv[2] ?? "{}") as EngineOptions;
const violations: string[] = [];
const counts: number[] = [];
const watched = new Map<string, number>();
const prefix = `counts/${process.pid}-${Date.now()}/`;
let lock: Lock | undefined;
const engine = await serveCommands(() => Engine.open(options), execute);

const report = (violation: unknown): void => void violations.push(String(violation));

async function increment(caller: number): Promise<void> {
  for (counts[caller] = 0; ; counts[caller]++) {
    const value = await engine.increment(`${prefix}${caller}`);
    if (value !== counts[caller] + 1) throw new Error(`an increment of ${counts[caller]} returned ${value}`);
  }
}

async function follow(watch: ReturnType<Engine["watch"]>): Promise<void> {
  for await (const batch of watch) {
    for (const event of batch.kind === "events" ? batch.events : []) {
      if (event.kind !== "put") throw new Error("the watch reported a deletion");
      const [previous, value] = [watched.get(event.kv.key) ?? 0, Number(event.kv.text())];
      if (value !== previous + 1) throw new Error(`the watch reported ${value} after ${previous}`);
      watched.set(event.kv.key, value);
    }
  }
}

async function execute(command: SharingCommand | CommonCommand): Promise<unknown> {
  switch (command.kind) {
    case "load": {
      lock = await engine.lock(`locks/${process.pid}`, { leaseTtlMs: 60_000 });
      const watch = engine.watch({ prefix });
      await watch.ready();
      follow(watch).catch(report);
      for (let caller = 0; caller < command.callers; caller++) increment(caller).catch(report);
      return undefined;
    }
    case "check": {
      const targets = counts.map((count) => count + 2);
      while (violations.length === 0 && targets.some((target, caller) => (watched.get(`${prefix}${caller}`) ?? 0) < target))
        await new Promise((resolve) => setTimeout(resolve, 5));
      await lock!.txn({ success: [{ put: "guarded", value: "" }] }).catch(report);
      return violations;
    }
    case "hold": {
      const { ttlMs } = command;
      lock = await engine.lock("lock", { leaseTtlMs: ttlMs });
      await engine.register("presence", "", { leaseTtlMs: ttlMs });
      await engine.put("explicit", "", { lease: await engine.lease({ ttlMs }) });
      return await new Promise((resolve) =>
        engine.singleton("job", { leaseTtlMs: ttlMs }, ({ signal }) => (resolve(true), once(signal, "abort"))),
      );
    }
    case "block":
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, command.ms);
      return lock !== undefined && lock.remainingMs() > 0;
    case "leader":
      return await engine.waitReady();
    case "close":
      return await engine.close();
  }
}
