/**
 * Runs clients against a cluster under fault injection. Once all faults have healed, the members
 * must recover and converge, and the checkers verify the client history.
 */
import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { CheckFailure, type DataChange } from "../simulation/checkers/history.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { checkHashes, checkHistory, commonHistory } from "./checks.ts";
import { ChaosClients, LEASE_PREFIX, LOCK_PREFIX, type History } from "./clients.ts";
import { Nemesis, type FaultRecord } from "./nemesis.ts";
import { ChaosMembers, type ChaosMember, type Storage } from "./members.ts";
import { NamespaceNetwork } from "./namespace-network.ts";
import type { NetworkKind } from "./network.ts";
import { ProxyNetwork } from "./proxy-network.ts";

/** Time allowed for the members to become ready and converge after all faults have healed. */
const RECOVERY_MS = 60_000;
const POLL_INTERVAL_MS = 50;
/** How long a write must remain unacknowledged while all links are held. */
const HELD_MS = 300;
/** Maximum number of members at a time, in addition to the initial members. */
const EXTRA_MEMBERS = 2;

export interface RunOptions {
  readonly seed: number;
  readonly network: NetworkKind;
  readonly seconds: number;
  /** Minimum size of each snapshot. */
  readonly megabytes: number;
  /** Default: "segments". */
  readonly storage?: Storage;
}

export interface RunResult {
  readonly history: History;
  readonly changes: readonly DataChange[];
  readonly faults: readonly FaultRecord[];
  readonly snapshots: { readonly begun: number; readonly installed: number };
  /** Moves to another record store. */
  readonly moves: { readonly begun: number; readonly done: number };
  /** False if the per-key linearizability check reached its step limit. */
  readonly isCrossChecked: boolean;
}

/** A run found a violation. Its directory holds the data, the logs and the history. */
export class RunFailure extends Error {
  constructor(violation: unknown, seed: number, directory: string) {
    super(`seed ${seed}: ${String(violation)}\nThe data, logs and call history are in ${directory}`, { cause: violation });
    this.name = "RunFailure";
  }
}

/** Runs one cluster. Rejects with a RunFailure if a guarantee was violated. */
export async function runChaos(options: RunOptions): Promise<RunResult> {
  const { seed } = options;
  const directory = mkdtempSync(path.join(tmpdir(), "d-engine-chaos-"));
  const run = new ChaosRun(directory, new SimRandom(seed));
  // close() kills the members before its first await, so this works in an exit handler.
  const onExit = (): void => {
    void run.close();
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  };
  process.on("exit", onExit);
  try {
    const result = await run.run(options);
    await run.close();
    rmSync(directory, { recursive: true, force: true });
    return result;
  } catch (error) {
    await run.close();
    run.log(String(error));
    run.saveHistory();
    throw new RunFailure(error, seed, directory);
  } finally {
    process.off("exit", onExit);
  }
}

class ChaosRun {
  readonly #directory: string;
  readonly #random: SimRandom;
  readonly #violations: string[] = [];
  #members: ChaosMembers | undefined;
  #clients: ChaosClients | undefined;

  constructor(directory: string, random: SimRandom) {
    this.#directory = directory;
    this.#random = random;
  }

  readonly log = (text: string): void => {
    appendFileSync(path.join(this.#directory, "run.log"), `${new Date().toISOString()} ${text}\n`);
  };

  async run({ network, seconds, megabytes, storage }: RunOptions): Promise<RunResult> {
    const initialCount = 3 + this.#random.below(3);
    const names = Array.from({ length: initialCount + EXTRA_MEMBERS }, (_, i) => `n${i + 1}`);
    const members = new ChaosMembers({
      directory: this.#directory,
      network: await (network === "proxy" ? ProxyNetwork.open(names) : NamespaceNetwork.open(names, this.#directory)),
      names,
      initialMembers: names.slice(0, initialCount),
      storage,
      log: this.log,
      onNotification: (notification) => this.#clients?.onNotification(notification),
      onViolation: (violation) => {
        this.log(violation);
        this.#violations.push(violation);
      },
    });
    this.#members = members;
    await members.start();
    const clients = new ChaosClients(members, this.#random.split("clients"));
    this.#clients = clients;
    await clients.prepare(megabytes);
    await this.#verifyPartition(members);
    clients.start();
    const nemesis = new Nemesis(members, { random: this.#random.split("faults"), log: this.log });
    nemesis.start({ hasSwaps: storage === "mixed" });
    for (const deadline = performance.now() + seconds * 1_000; performance.now() < deadline && this.#violations.length === 0;)
      await sleep(POLL_INTERVAL_MS);
    await nemesis.stop();
    this.log("all faults healed");
    await this.#recover(members);
    await clients.stop();
    const changes = await this.#awaitConvergence(members, clients);
    this.#throwOnViolation();
    const isCrossChecked = checkHistory(clients.history, changes);
    const snapshots = { begun: members.snapshots("begun"), installed: members.snapshots("installed") };
    const countMoves = (stage: "begun" | "done"): number => members.all.reduce((sum, { moves }) => sum + moves[stage], 0);
    const moves = { begun: countMoves("begun"), done: countMoves("done") };
    return { history: clients.history, changes, faults: nemesis.injected, snapshots, moves, isCrossChecked };
  }

  async close(): Promise<void> {
    await this.#members?.close();
    await this.#clients?.close();
  }

  /** Writes all operations and watches to the run's directory. */
  saveHistory(): void {
    const { operations = [], watches = [], leases = [] } = this.#clients?.history ?? {};
    const lines = [...operations, ...watches, ...leases].map((record) => JSON.stringify(record));
    writeFileSync(path.join(this.#directory, "calls.jsonl"), `${lines.join("\n")}\n`);
  }

  #throwOnViolation(): void {
    const [violation] = this.#violations;
    if (violation !== undefined) throw new Error(violation);
  }

  async #waitFor<T>(condition: string, attempt: () => Promise<T | undefined | false>): Promise<T> {
    for (const deadline = performance.now() + RECOVERY_MS; performance.now() < deadline;) {
      this.#throwOnViolation();
      const result = await attempt();
      if (result !== undefined && result !== false) return result;
      await sleep(POLL_INTERVAL_MS);
    }
    throw new CheckFailure("recovery", `timed out ${RECOVERY_MS / 1_000} s after the last fault, waiting until ${condition}`);
  }

  /** If the members could bypass network faults, a run would pass without proving anything. */
  async #verifyPartition({ wanted, network }: ChaosMembers): Promise<void> {
    const directions = wanted.flatMap((from) => wanted.filter((to) => to !== from).map((to) => [from.name, to.name] as const));
    await network.withFault({ kind: "held" }, directions, async () => {
      const isWritten = await Promise.race([this.#write(wanted[0]!), sleep(HELD_MS, false)]);
      if (isWritten) throw new CheckFailure("network", "a write was acknowledged while all peer traffic was blocked");
    });
  }

  /** Every member must become ready and accept a write. */
  async #recover(members: ChaosMembers): Promise<void> {
    for (const member of members.wanted) if (!member.isRunning) void member.start();
    for (const member of members.wanted) {
      // A removal may have been applied even though its requester got no response.
      const isDecided = (state: string | undefined): boolean =>
        state === "ready" || (state === "removed" && member.isRemovalRequested);
      await this.#waitFor(`${member.name} is ready`, async () => isDecided(await member.pollRecovery()));
      if (member.status?.state === "removed") await member.retire();
      else await this.#waitFor(`${member.name} accepts a write`, () => this.#write(member));
    }
  }

  async #write(member: ChaosMember): Promise<boolean> {
    const body = { kind: "put", key: "key/last", value: `last-${member.name}-${performance.now()}`, ttlMs: undefined } as const;
    return (await this.#clients?.call("last", body, { member }))?.outcome === "ok";
  }

  /** All leases must expire, all watches must catch up, and all members must converge. */
  async #awaitConvergence(members: ChaosMembers, clients: ChaosClients): Promise<readonly DataChange[]> {
    const isEmpty = async (prefix: string): Promise<boolean> => {
      const { outcome, body } = await clients.call("last", { kind: "range", prefix, limit: 0 });
      return outcome === "ok" && body.kind === "range" && (body.values ?? []).every(({ key }) => key.endsWith("/register"));
    };
    for (const prefix of [LOCK_PREFIX, LEASE_PREFIX]) await this.#waitFor("all leases have expired", () => isEmpty(prefix));
    const revision = await this.#waitFor("the data can be read", async () => {
      const { revision } = await clients.call("last", { kind: "range", prefix: "key/", limit: 0 });
      return revision;
    });
    const lagging = await clients.finishWatches(revision, RECOVERY_MS);
    if (lagging.length > 0)
      throw new CheckFailure("watch", `${lagging.map(({ watcher }) => watcher).join(", ")} did not catch up in time`);
    const nodes = members.wanted.flatMap(({ name, node }) => (node === undefined ? [] : [{ name, node }]));
    const hashes = new Map<string, number>();
    for (const { name, node } of nodes) {
      // The member may not have applied the revision yet.
      const hash = await this.#waitFor(`${name} has all data`, () =>
        node.request<number>({ kind: "hash", revision }).then(
          (value) => ({ value }),
          () => undefined,
        ),
      );
      hashes.set(name, hash.value);
    }
    checkHashes(hashes);
    const histories = new Map<string, readonly DataChange[]>();
    for (const { name, node } of nodes) {
      const from = Math.max(2, await node.request<number>({ kind: "beginning" }));
      histories.set(name, await node.request<readonly DataChange[]>({ kind: "changes", from, through: revision }));
    }
    return commonHistory(histories);
  }
}
