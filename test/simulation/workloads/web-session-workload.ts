/**
 * Users who log in, save their sessions and log out through any member, while all members read those sessions. A read that begins
 * after a save or logout was acknowledged must reflect it. The sessions are in a session store or a cache.
 */
import type { Engine } from "../../../src/engine/engine.ts";
import { EngineError } from "../../../src/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { NamedCache } from "../../../src/features/cache/client/named-cache.ts";
import { SimClients } from "../../../src/testing/simulated/sim-clients.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { ObservedCluster } from "../observed-cluster.ts";
import { openSessions, saveSession, scopeOnPath } from "../scripted-cluster.ts";
import type { Workload } from "./workload.ts";
import type { FaultyNode } from "../../../src/testing/test/faulty-cluster.ts";
import { FaultyMachine, FaultyProcess } from "../../../src/testing/test/faulty-process.ts";

const USERS = 4;
const REMOTE_CLIENTS = 2;
/** The longest fault of a remote client, and the longest time between two. */
const CLIENT_FAULT_MS = { duration: 600, interval: 3_000 };
const THINK_MS = 60;
const TIMEOUT_MS = 1_500;
/** Reads choose among this many of the last acknowledged sessions. */
const RECENT_SESSIONS = 8;
/** The version of a session that has ended. One that does not exist yet has version 0. */
const ENDED = Number.POSITIVE_INFINITY;

/** Its writes are sequential, and none follows one that has failed, so its versions only increase. */
interface TrackedSession {
  readonly id: string;
  issued: number;
  acknowledged: number;
}

interface VersionStore {
  read(id: string): Promise<number | undefined>;
  write(id: string, version: number): Promise<unknown>;
}

const OPENERS = {
  sessions(client: Client, path: "shared" | "node"): VersionStore {
    const store = openSessions(client, path, TIMEOUT_MS);
    return {
      read: async (id) => ((await store.get(id))?.session as { readonly version: number } | undefined)?.version,
      write: (id, version) => (version === ENDED ? store.destroy(id) : saveSession(store, id, version)),
    };
  },
  cache(client: Client, path: "shared" | "node"): VersionStore {
    const cache = new NamedCache<number>(scopeOnPath(client, path), "default");
    const call = { timeoutMs: TIMEOUT_MS };
    return {
      read: (id) => cache.get(id, call),
      write(id, version) {
        if (version !== ENDED) return version % 2 === 0 ? cache.increment(id, 1, call) : cache.set(id, version, call);
        return Number(id.slice(1)) % 2 === 0 ? cache.getAndDelete(id, call) : cache.delete(id, call);
      },
    };
  },
};

interface Replica {
  readonly name: string;
  readonly store: VersionStore;
  readonly process: FaultyProcess;
}

export class WebSessionWorkload {
  readonly counts = { sessionWrites: 0, sessionReads: 0, localSessionReads: 0, copyReads: 0 };
  readonly #cluster: ObservedCluster;
  readonly #workload: Workload;
  readonly #random: SimRandom;
  readonly #open: (typeof OPENERS)["cache"];
  #replicas: readonly Replica[] = [];
  #recent: readonly TrackedSession[] = [];
  #nextId = 0;

  constructor(cluster: ObservedCluster, workload: Workload, store: keyof typeof OPENERS) {
    this.#open = OPENERS[store];
    this.#cluster = cluster;
    this.#workload = workload;
    this.#random = cluster.random.split("web sessions");
  }

  start(): void {
    const clients = new SimClients(this.#cluster, { advertises: false });
    const { scheduler } = this.#cluster;
    const connect = (): void => {
      if (this.#workload.isStopped) return;
      const name = `c${clients.names.length + 1}`;
      const process = new FaultyProcess(new FaultyMachine({ name, scheduler, rate: this.#random.between(0.95, 1.05) }));
      const connected = clients.connect({}, undefined, process).then((client) => {
        this.#add(name, this.#open(client, "shared"), process);
        scheduler.after(this.#random.between(0, CLIENT_FAULT_MS.interval), () =>
          this.#disturb(process, () => {
            // It would now be on probation, so a new client takes its place once it has had the chance to serve a stale copy.
            scheduler.after(CLIENT_FAULT_MS.duration, () => process.kill());
            connect();
          }),
        );
      });
      this.#spawn(connected);
    };
    for (let i = 0; i < REMOTE_CLIENTS; i++) connect();
    for (let i = 0; i < USERS; i++) this.#write(undefined);
  }

  /** Pauses a remote client, suspends its machine, or keeps all responses from it. */
  #disturb(process: FaultyProcess, onHealed: () => void): void {
    const { network, nodes, scheduler } = this.#cluster;
    const { machine } = process;
    const setCut = (cut: boolean): void => {
      for (const { name } of nodes) network.setLinkFaults(name, machine.name, { ...network.linkFaults(name, machine.name), cut });
    };
    this.#random.pick([() => process.pause(), () => machine.suspend(), () => setCut(true)])();
    scheduler.after(this.#random.between(0, CLIENT_FAULT_MS.duration), () => {
      setCut(false);
      machine.wake();
      process.resume(this.#random);
      onHealed();
    });
  }

  attach({ name, process }: FaultyNode, engine: Engine): void {
    for (const path of ["shared", "node"] as const) this.#add(`${name} (${path})`, this.#open(engine, path), process!);
  }

  #add(name: string, store: VersionStore, process: FaultyProcess): void {
    const replica = { name, store, process };
    this.#replicas = [...this.#replicas.filter((other) => other.process.alive), replica];
    const readSoon = (): void => {
      if (this.#workload.isStopped) return;
      const delayMs = this.#random.fraction() * 2 * THINK_MS;
      process.applicationClock.setTimer(delayMs, readSoon);
      if (this.#recent.length > 0) this.#spawn(this.#read(replica, this.#random.pick(this.#recent)));
    };
    readSoon();
  }

  /** Makes a user's next write, and then schedules another. */
  #write(previous: TrackedSession | undefined): void {
    if (this.#workload.isStopped) return;
    const { scheduler } = this.#cluster;
    const session = previous ?? { id: `s${++this.#nextId}`, issued: 0, acknowledged: 0 };
    const version = (session.issued = previous !== undefined && this.#random.chance(0.3) ? ENDED : session.issued + 1);
    // A write that fails, or whose process dies, ends its user's visit.
    const abandonment = scheduler.after(TIMEOUT_MS, () => this.#write(undefined));
    const startedAt = scheduler.now;
    const run = async ({ store }: Replica): Promise<void> => {
      await store.write(session.id, version);
      this.#onAcknowledged(session, version);
      if (scheduler.now >= startedAt + TIMEOUT_MS) return;
      abandonment.cancel();
      scheduler.after(this.#random.fraction() * 2 * THINK_MS, () => this.#write(version === ENDED ? undefined : session));
    };
    const running = this.#replicas.filter(({ process }) => process.isRunning);
    if (running.length > 0) this.#runOn(this.#random.pick(running), run);
  }

  /** The user's next request may reach any replica at once. */
  #onAcknowledged(session: TrackedSession, version: number): void {
    session.acknowledged = version;
    this.counts.sessionWrites++;
    this.#recent = [session, ...this.#recent.filter((other) => other !== session)].slice(0, RECENT_SESSIONS);
    for (const replica of this.#replicas) this.#runOn(replica, () => this.#read(replica, session));
  }

  async #read({ name, store }: Replica, session: TrackedSession): Promise<void> {
    const { acknowledged } = session;
    const { scheduler } = this.#cluster;
    const startedAt = scheduler.now;
    const version = (await store.read(session.id)) ?? (session.issued === ENDED ? ENDED : 0);
    this.counts.sessionReads++;
    if (scheduler.now === startedAt) this.counts.localSessionReads++;
    if (scheduler.now === startedAt && name.startsWith("c")) this.counts.copyReads++;
    if (version >= acknowledged && version <= session.issued) return;
    const expected = acknowledged === ENDED ? "its logout" : `version ${acknowledged}`;
    throw new CheckFailure("web sessions", `${name} read version ${version} of ${session.id} at ${startedAt}, after ${expected}`);
  }

  #runOn(replica: Replica, run: (replica: Replica) => Promise<void>): void {
    const start = (): void => this.#spawn(run(replica));
    replica.process.deliver(start, "application");
  }

  /** Faults are expected to fail calls, but a correct engine never returns certain errors. */
  #spawn(work: Promise<unknown>): void {
    work.catch((error: unknown) => {
      if (!EngineError.is(error) || error.code === "INVALID_ARGUMENT" || error.code === "INTERNAL")
        this.#workload.unexpected.push(error as Error);
    });
  }
}
