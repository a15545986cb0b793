/** Benchmarks that each need fresh servers: startup, memory, and the Kubernetes storage workload. */
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { inTurns, type Comparison, type Rounds } from "./comparison.ts";
import { getRequest, keyVersionOf, PUT, putRequest, RANGE, VALUE } from "./etcd-messages.ts";
import { Peer, type Side } from "./etcd-peer.ts";
import { actAsKubernetes } from "./kubernetes.ts";

/** Time for the first server to write its compiled-code cache. */
const CACHED_AFTER_MS = 3_000;

const keyOf = (number: number): string => `key/${String(number).padStart(8, "0")}`;

/** Writes new keys with the given concurrency. */
function fill(peer: Peer, load: { readonly keys: number; readonly value: Uint8Array; readonly calls: number }): Promise<unknown> {
  return peer.withClient((client) => {
    let next = 0;
    const writer = async (): Promise<void> => {
      while (next < load.keys) await client.unary(PUT, putRequest(keyOf(next++), load.value));
    };
    return Promise.all(Array.from({ length: load.calls }, writer));
  });
}

/** Returns the CPU time up to the first linearizable read. Throws if the result is wrong. */
async function firstAnswerMs(peer: Peer, key: string, version: number): Promise<number> {
  const found = await peer.withClient(async (client) => keyVersionOf(await client.unary(RANGE, getRequest(key, false))));
  if (found !== version) throw new Error(`${peer.side.name} returned unexpected version ${found} of ${key}`);
  return peer.cpuMs();
}

/** Starts this build once, as its first user would, so that later starts find a warm cache. */
export async function warmCache({ sides, directory }: Comparison): Promise<void> {
  for (const side of sides)
    if (side.name !== "etcd") await Peer.with(side, { members: 1, directory }, () => sleep(CACHED_AFTER_MS));
}

export async function measureFootprint({ sides, directory, quick, wants, report }: Comparison): Promise<void> {
  const all = sides.map((side) => ({ side }));
  const onNew = (count: number, measure: (peer: Peer) => Promise<number>): ReturnType<typeof inTurns> =>
    inTurns(all, count, ({ side }) => Peer.with(side, { members: 1, directory }, measure));
  const count = quick ? 3 : 7;
  if (wants("start")) {
    const rounds = await onNew(count + 2, (peer) => firstAnswerMs(peer, keyOf(0), 0));
    report({ name: "CPU ms from startup on an empty directory to the first response", most: 300 }, rounds);
  }
  if (wants("restart")) {
    const kept = (side: Side): string => path.join(directory, `kept-${side.name}`);
    await onNew(1, async (peer) => {
      await fill(peer, { keys: 3_000, value: new Uint8Array(5_000).fill(120), calls: 1 });
      await peer.killAndCopy(kept(peer.side));
      return 0;
    });
    const rounds = await inTurns(all, count + 2, ({ side }) =>
      Peer.with(side, { members: 1, directory, copyOf: kept(side) }, (peer) => firstAnswerMs(peer, keyOf(2_999), 1)),
    );
    report({ name: "the same after kill -9, with 3,000 keys of 5,000 bytes in the log", most: 500 }, rounds);
  }
  const resident = (keys: number, calls: number) => async (peer: Peer) => {
    await fill(peer, { keys, value: VALUE, calls });
    return peer.residentMb();
  };
  if (wants("new"))
    report({ name: "resident MB of a new server after 1,000 puts", most: 60 }, await onNew(count, resident(1_000, 1)));
  if (wants("memory")) {
    const rounds = await onNew(quick ? 1 : 3, resident(1_000_000, 200));
    report({ name: "resident MB, 1,000,000 keys of 256 bytes", against: "etcd", most: 1 }, rounds);
  }
  if (wants("kubernetes")) {
    const act = async (peer: Peer): Promise<number> => {
      const before = peer.cpuMs();
      await peer.withClient((client) => actAsKubernetes(client, 6_000));
      return peer.cpuMs() - before;
    };
    const again: Rounds = {};
    const rounds = await onNew(count, async (peer) => {
      const first = await act(peer);
      (again[peer.side.name] ??= []).push(await act(peer));
      return first;
    });
    report({ name: "CPU ms of a new server for the Kubernetes workload, 6,000 objects", against: "etcd", most: 0.8 }, rounds);
    report({ name: "the same, second run on that server", against: "etcd" }, again);
  }
}
