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
import { ChaosClients, LEASED, LOCKS, type History } from "./clients.ts";
import { Faults, type FaultRecord } from "./faults.ts";
import { ChaosMembers, type ChaosMember } from "./members.ts";
import { NamespaceNetwork } from "./namespace-network.ts";
import type { NetworkKind } from "./network.ts";
import { ProxyNetwork } from "./proxy-network.ts";

/** Time allowed for the members to become ready and converge after all faults have healed. */
const RECOVERY_MS = 60_000;
const LOOK_MS = 50;
/** How long a write must remain unacknowledged while all links are held. */
const HELD_MS = 300;
/** Maximum number of members at a time, in addition to the initial members. */
const OTHERS = 2;

export interface RunOptions {
  readonly seed: number;
  readonly network: NetworkKind;
  readonly seconds: number;
  /** Minimum size of each snapshot. */
  readonly megabytes: number;
}

export interface RunResult {
  readonly history: History;
  readonly changes: readonly DataChange[];
  readonly faults: readonly FaultRecord[];
  readonly snapshots: { readonly begun: number; readonly installed: number };
}

/** A run found a violation. Its directory holds the data, the logs and the history. */
export class RunFailure extends Error {
  constructor(finding: unknown, seed: number, directory: string) {
    super(`seed ${seed}: ${String(finding)}\nThe data, logs and call history are in ${directory}`, { cause: finding });
    this.name = "RunFailure";
  }
}

/** Runs one cluster. Rejects with a RunFailure if a guarantee was violated. */
export async function runChaos(options: RunOptions): Promise<RunResult> {
  const { seed } = options;
  const directory = mkdtempSync(path.join(tmpdir(), "d-engine-chaos-"));
  const run = new Run(directory, new SimRandom(seed));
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
    run.note(String(error));
    run.keepCalls();
    throw new RunFailure(error, seed, directory);
  } finally {
    process.off("exit", onExit);
  }
}

class Run {
  readonly #directory: string;
  readonly #random: SimRandom;
  readonly #findings: string[] = [];
  #members: ChaosMembers | undefined;
  #clients: ChaosClients | undefined;

  constructor(directory: string, random: SimRandom) {
    this.#directory = directory;
    this.#random = random;
  }

  readonly note = (text: string): void => {
    appendFileSync(path.join(this.#directory, "run.log"), `${new Date().toISOString()} ${text}\n`);
  };

  async run({ network, seconds, megabytes }: RunOptions): Promise<RunResult> {
    const founders = 3 + this.#random.below(3);
    const names = Array.from({ length: founders + OTHERS }, (_, i) => `n${i + 1}`);
    const members = new ChaosMembers({
      directory: this.#directory,
      network: await (network === "proxy" ? ProxyNetwork.open(names) : NamespaceNetwork.open(names, this.#directory)),
      names,
      founders: names.slice(0, founders),
      note: this.note,
      onTold: (told) => this.#clients?.onTold(told),
      onFinding: (finding) => {
        this.note(finding);
        this.#findings.push(finding);
      },
    });
    this.#members = members;
    await members.start();
    const clients = new ChaosClients(members, this.#random.split("clients"));
    this.#clients = clients;
    await clients.prepare(megabytes);
    await this.#proveNetwork(members);
    clients.start();
    const faults = new Faults(members, { random: this.#random.split("faults"), note: this.note });
    faults.begin();
    for (const until = performance.now() + seconds * 1_000; performance.now() < until && this.#findings.length === 0;)
      await sleep(LOOK_MS);
    await faults.end();
    this.note("all faults healed");
    await this.#recover(members);
    await clients.stop();
    const changes = await this.#settle(members, clients);
    this.#throwFindings();
    checkHistory(clients.history, changes);
    const snapshots = { begun: members.snapshots("begun"), installed: members.snapshots("installed") };
    return { history: clients.history, changes, faults: faults.happened, snapshots };
  }

  async close(): Promise<void> {
    await this.#members?.close();
    await this.#clients?.close();
  }

  /** Writes all operations and watches to the run's directory. */
  keepCalls(): void {
    const { operations = [], watches = [], leases = [] } = this.#clients?.history ?? {};
    const lines = [...operations, ...watches, ...leases].map((each) => JSON.stringify(each));
    writeFileSync(path.join(this.#directory, "calls.jsonl"), `${lines.join("\n")}\n`);
  }

  #throwFindings(): void {
    const [finding] = this.#findings;
    if (finding !== undefined) throw new Error(finding);
  }

  async #until<T>(what: string, attempt: () => Promise<T | undefined | false>): Promise<T> {
    for (const until = performance.now() + RECOVERY_MS; performance.now() < until;) {
      this.#throwFindings();
      const result = await attempt();
      if (result !== undefined && result !== false) return result;
      await sleep(LOOK_MS);
    }
    throw new CheckFailure("recovery", `timed out ${RECOVERY_MS / 1_000} s after the last fault, waiting until ${what}`);
  }

  /** If the members could bypass network faults, a run would pass without proving anything. */
  async #proveNetwork({ wanted, network }: ChaosMembers): Promise<void> {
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
      const isDecided = (state: string | undefined): boolean => state === "ready" || (state === "removed" && member.isUnwanted);
      await this.#until(`${member.name} is ready`, async () => isDecided((await member.look())?.state));
      if (member.status?.state === "removed") await member.retire();
      else await this.#until(`${member.name} accepts a write`, () => this.#write(member));
    }
  }

  async #write(member: ChaosMember): Promise<boolean> {
    const body = { kind: "put", key: "key/last", value: `last-${member.name}-${performance.now()}`, ttlMs: undefined } as const;
    return (await this.#clients?.call("last", body, { member }))?.outcome === "ok";
  }

  /** All leases must expire, all watches must catch up, and all members must converge. */
  async #settle(members: ChaosMembers, clients: ChaosClients): Promise<readonly DataChange[]> {
    const isEmpty = async (prefix: string): Promise<boolean> => {
      const { outcome, body } = await clients.call("last", { kind: "range", prefix, limit: 0 });
      return outcome === "ok" && body.kind === "range" && (body.values ?? []).every(({ key }) => key.endsWith("/register"));
    };
    for (const prefix of [LOCKS, LEASED]) await this.#until("all leases have expired", () => isEmpty(prefix));
    const revision = await this.#until("the data can be read", async () => {
      const { revision } = await clients.call("last", { kind: "range", prefix: "key/", limit: 0 });
      return revision;
    });
    const late = await clients.finishWatches(revision, RECOVERY_MS);
    if (late.length > 0)
      throw new CheckFailure("watch", `${late.map(({ watcher }) => watcher).join(", ")} did not catch up in time`);
    const nodes = members.wanted.flatMap(({ name, node }) => (node === undefined ? [] : [{ name, node }]));
    const hashes = new Map<string, number>();
    for (const { name, node } of nodes) {
      // The member may not have applied the revision yet.
      const hash = await this.#until(`${name} has all data`, () =>
        node.ask<number>({ kind: "hash", revision }).then(
          (value) => ({ value }),
          () => undefined,
        ),
      );
      hashes.set(name, hash.value);
    }
    checkHashes(hashes);
    const histories = new Map<string, readonly DataChange[]>();
    for (const { name, node } of nodes) {
      const from = Math.max(2, await node.ask<number>({ kind: "beginning" }));
      histories.set(name, await node.ask<readonly DataChange[]>({ kind: "changes", from, through: revision }));
    }
    return commonHistory(histories);
  }
}
