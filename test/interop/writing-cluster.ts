/** Three processes that write continuously, and can be restarted on any release. */
import assert from "node:assert/strict";
import path from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions, HashResult, LogRecord } from "d-engine";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { NodeProcess, ProcessCluster } from "../support/process-cluster.ts";
import type { Release } from "../support/releases.ts";
import type { UpgradeCommand, WriteTotals } from "./upgrade-process.ts";

export type Node = NodeProcess<UpgradeCommand>;

const PROGRAM = new URL("upgrade-process.ts", import.meta.url);
const CLIENTS = 2;

/** The argument of a node's start() that selects its release. */
export const variablesOf = ({ dist }: Release): Record<string, string> => ({ RELEASE_DIST: dist });

export class WritingCluster {
  readonly cluster: ProcessCluster<UpgradeCommand>;
  readonly onNotification: (node: string, record: unknown) => void;
  readonly #context: TestContext;
  readonly #logs: readonly LogRecord[];
  #writes = 0;
  #runs = 0;

  /** Starts one node on each release. They write once they have a leader, unless `isIdle`. */
  static async start(
    context: TestContext,
    releases: readonly [Release, Release, Release],
    { isIdle = false, ...engine }: Partial<EngineOptions> & { readonly isIdle?: boolean } = {},
  ): Promise<WritingCluster> {
    const logs: LogRecord[] = [];
    const cluster = await ProcessCluster.create<UpgradeCommand>({
      nodes: 3,
      engine: { timeoutMs: 30_000, ...engine },
      program: PROGRAM,
      onNotification: (_, record) => logs.push(record as LogRecord),
    });
    context.after(() => cluster.close());
    await Promise.all(cluster.nodes.map((node, at) => node.start(variablesOf(releases[at]!))));
    const writing = new WritingCluster(context, cluster, logs);
    for (const node of cluster.nodes) await node.request({ kind: "leader" });
    if (!isIdle) for (const node of cluster.nodes) await writing.write(node);
    return writing;
  }

  private constructor(context: TestContext, cluster: ProcessCluster<UpgradeCommand>, logs: LogRecord[]) {
    this.#context = context;
    this.cluster = cluster;
    this.#logs = logs;
    this.onNotification = (_, record) => logs.push(record as LogRecord);
  }

  get nodes(): readonly [Node, Node, Node] {
    return this.cluster.nodes as readonly [Node, Node, Node];
  }

  /** Starts a node writing under new keys. */
  async write(node: Node): Promise<void> {
    await node.request({ kind: "write", prefix: `${node.name}/${this.#runs++}`, clients: CLIENTS });
  }

  /** Asserts that none of the node's calls failed. */
  async stopWriting(node: Node): Promise<void> {
    const { writes, errors } = await node.request<WriteTotals>({ kind: "stop" });
    assert.deepEqual(errors, [], `calls on ${node.name} failed`);
    assert.ok(writes > 0, `${node.name} has written something`);
    this.#writes += writes;
  }

  /** Restarts each node in turn with the given release while the others write. */
  async roll(
    release: Release,
    {
      onDown,
      onUp,
      variables,
    }: { readonly variables?: Record<string, string>; onDown?(node: Node): void; onUp?(node: Node): Promise<void> } = {},
  ): Promise<void> {
    for (const node of this.cluster.nodes) {
      await sleep(300);
      await this.stopWriting(node);
      await node.close();
      onDown?.(node);
      await sleep(300);
      await node.start({ ...variablesOf(release), ...variables });
      await node.request({ kind: "leader" });
      await this.write(node);
      await onUp?.(node);
    }
    await sleep(300);
  }

  /** Checks that no write is lost and that all members have the same data. */
  async check(nodes: readonly Node[] = this.cluster.nodes): Promise<void> {
    for (const node of nodes) await this.stopWriting(node);
    const results: { readonly values: readonly string[]; readonly count: number }[] = [];
    // These reads are linearizable, which ensures that each member has applied everything.
    for (const node of nodes) results.push(await node.request({ kind: "values" }));
    const { values, count } = results[0]!;
    assert.deepEqual([values, count], [["written"], this.#writes]);
    const hashes: HashResult[] = [];
    for (const node of nodes) hashes.push(await node.request({ kind: "hash", revision: hashes[0]?.revision }));
    assert.deepEqual(
      hashes.map(({ hash }) => hash),
      hashes.map(() => hashes[0]!.hash),
    );
    this.#context.diagnostic(`${count} writes, revision ${hashes[0]!.revision}`);
  }

  /** Waits for a log message. */
  async waitForLog(pattern: RegExp): Promise<void> {
    await until(() => this.#logs.some(({ message, fields }) => pattern.test(`${message} ${JSON.stringify(fields)}`)), 60_000);
  }

  /** Returns a process that joins the cluster, and has not started yet. */
  async createJoiner(name: string): Promise<Node> {
    const join = await this.cluster.running[0]!.request<readonly string[]>({ kind: "addresses" });
    const peer = { listen: (await freeAddresses([name]))[name]! };
    const args = [JSON.stringify({ dataDir: path.join(this.cluster.directory, name), name, peer, join })];
    const node = new NodeProcess<UpgradeCommand>(name, { program: PROGRAM, args, onNotification: this.onNotification });
    this.#context.after(() => node.kill());
    return node;
  }
}
