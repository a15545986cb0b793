/** Simulated clusters whose disks are copied, restored and moved. */
import type { LogRecord } from "../../../../client/settings.ts";
import { TimeDriver } from "../../../../testing/simulated/time-driver.ts";
import { FaultyCluster, type FaultyNode } from "../../../../testing/test/faulty-cluster.ts";
import type { FaultyFileSystem } from "../../../../testing/test/faulty-file-system.ts";

const WAIT_MS_MAX = 60_000;

export class CopyScenario {
  readonly logs: LogRecord[] = [];
  readonly cluster: FaultyCluster;
  readonly driver: TimeDriver;

  constructor(seed: number, nodes: number, ifWiped: "fail" | "replace" = "fail", joiners = 0) {
    const log = (record: LogRecord): void => void this.logs.push(record);
    this.cluster = new FaultyCluster({ seed, nodes, joiners, engine: { electionTimeoutMs: 300, heartbeatMs: 30, ifWiped, log } });
    this.driver = new TimeDriver(this.cluster.scheduler, "virtual");
    for (const { disk } of this.cluster.nodes) disk.fileSystem.moveToNewDisk();
  }

  async until(condition: () => boolean): Promise<void> {
    const deadline = this.cluster.scheduler.now + WAIT_MS_MAX;
    while (!condition()) {
      if (this.cluster.scheduler.now > deadline) throw new Error(`timed out waiting for ${String(condition)}`);
      await this.driver.sleep(10);
    }
  }

  /** Resolves once they are ready. */
  async start(...nodes: readonly FaultyNode[]): Promise<void> {
    for (const node of nodes) this.cluster.start(node);
    await this.until(() => nodes.every(isReady));
  }

  crash(...nodes: readonly FaultyNode[]): void {
    for (const node of nodes) this.cluster.crash(node);
  }

  /** `isBlockLevel` keeps the identity of the files. */
  restore(
    { disk }: FaultyNode,
    copy: FaultyFileSystem,
    { isBlockLevel = false }: { readonly isBlockLevel?: boolean } = {},
  ): void {
    disk.fileSystem.restore(copy);
    if (!isBlockLevel) disk.fileSystem.moveToNewDisk();
  }

  async read(node: FaultyNode): Promise<string | undefined> {
    return (await this.driver.wait(node.engine!.get("key")))?.text();
  }

  /**
   * Stops a cluster in which only a bare majority has a write, and restores one member of that majority from an earlier copy.
   * The restored member and the `lagging` ones are a majority too.
   */
  async forgetWrite(options: { readonly isBlockLevel?: boolean } = {}): Promise<Forgotten> {
    const { nodes } = this.cluster;
    const [restored, ...others] = nodes as [FaultyNode, ...FaultyNode[]];
    const [intact, lagging] = [others.slice(0, others.length / 2), others.slice(others.length / 2)];
    await this.start(...nodes);
    this.crash(...nodes);
    const copy = restored.disk.fileSystem.clone();
    await this.start(restored, ...intact);
    await this.driver.wait(intact[0]!.engine!.put("key", "acknowledged"));
    await this.read(intact[0]!);
    this.crash(restored);
    return { restored, intact, lagging, restore: () => this.restore(restored, copy, options) };
  }
}

interface Forgotten {
  readonly restored: FaultyNode;
  /** They are still running. */
  readonly intact: readonly FaultyNode[];
  readonly lagging: readonly FaultyNode[];
  restore(): void;
}

export const isReady = ({ engine }: FaultyNode): boolean => engine?.state.kind === "ready";

/** Returns what each member reads after the restored one and the lagging ones have had a head start. */
export async function simulate(seed: number, members: number): Promise<readonly (string | undefined)[]> {
  const scenario = new CopyScenario(seed, members);
  const { cluster, driver } = scenario;
  const { restored, intact, lagging, restore } = await scenario.forgetWrite();
  scenario.crash(...intact);
  restore();
  for (const node of [restored, ...lagging]) cluster.start(node);
  await driver.sleep(10_000);
  // It must still know that it is a copy after a restart, also once it has heard from everybody.
  cluster.start(intact[0]!);
  await driver.sleep(cluster.random.below(400));
  scenario.crash(restored, intact[0]!);
  cluster.start(restored);
  await driver.sleep(5_000);
  await scenario.start(...intact);
  await scenario.until(() => cluster.nodes.every(isReady));
  const values = [];
  for (const node of cluster.nodes) values.push(await scenario.read(node));
  return values;
}
