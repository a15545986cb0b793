/**
 * Tests rolling upgrades and restarts of three continuously writing processes. The next version is
 * the current source with a few edits that add a new command.
 */
import assert from "node:assert/strict";
import { cpSync, renameSync, rmSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { FEATURE_LEVEL } from "../../src/core/feature-levels.ts";
import type { EngineOptions, FeatureLevelState, HashResult, LogRecord } from "../../src/index.ts";
import { buildEdited, type Edit } from "../simulation/mutants/mutant-bundle.ts";
import { NEXT_EDITS, NEXT_LEVEL, NEXT_PUT, NEXT_VERSION } from "../simulation/mutants/next-version.ts";
import { VERSION } from "../../src/version.ts";
import { NodeProcess, NodeCommandError, ProcessCluster } from "../support/process-cluster.ts";
import type { UpgradeCommand, WriteTotals } from "./upgrade-process.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

type Node = NodeProcess<UpgradeCommand>;

const CURRENT = new URL("upgrade-process.ts", import.meta.url);
const CLIENTS = 4;

/** In the next version, a put is a new command that marks the value. */
const NEXT: readonly Edit[] = [
  ...NEXT_EDITS,
  { file: "version.ts", find: `VERSION = "${VERSION}"`, replace: `VERSION = "${NEXT_VERSION}"` },
  {
    file: "core/kv/machine/key-commands.ts",
    find: "undefined : commands.value();",
    replace: `undefined : commands.op === ${NEXT_PUT} ? Uint8Array.of(...commands.value(), 0x32) : commands.value();`,
  },
];

class Upgrade {
  readonly cluster: ProcessCluster<UpgradeCommand>;
  readonly onNotification: (node: string, record: unknown) => void;
  readonly #logs: readonly LogRecord[];
  #writes = 0;
  #runs = 0;

  constructor(cluster: ProcessCluster<UpgradeCommand>, logs: LogRecord[]) {
    this.cluster = cluster;
    this.#logs = logs;
    this.onNotification = (_, record) => logs.push(record as LogRecord);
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

  /** Restarts each node in turn with the given program while the others write. */
  async roll(
    program: URL,
    { onDown, onUp }: { onDown?(node: Node): void; onUp?(node: Node): Promise<void> } = {},
  ): Promise<void> {
    for (const node of this.cluster.nodes) {
      await sleep(300);
      await this.stopWriting(node);
      await node.close();
      onDown?.(node);
      await sleep(300);
      await node.start(program);
      await node.request({ kind: "leader" });
      await this.write(node);
      await onUp?.(node);
    }
    await sleep(300);
  }

  /** Checks that no write is lost and that all members have the same data. Returns the values. */
  async check(t: TestContext, nodes: readonly Node[] = this.cluster.nodes): Promise<readonly string[]> {
    for (const node of nodes) await this.stopWriting(node);
    const results: { readonly values: readonly string[]; readonly count: number }[] = [];
    // These reads are linearizable, which ensures that each member has applied everything.
    for (const node of nodes) results.push(await node.request({ kind: "values" }));
    const { values, count } = results[0]!;
    assert.equal(count, this.#writes);
    const hashes: HashResult[] = [];
    for (const node of nodes) hashes.push(await node.request({ kind: "hash", revision: hashes[0]?.revision }));
    assert.deepEqual(
      hashes.map(({ hash }) => hash),
      hashes.map(() => hashes[0]!.hash),
    );
    t.diagnostic(`${count} writes, revision ${hashes[0]!.revision}`);
    return values.toSorted();
  }

  /** Waits for a log message. */
  async waitForLog(pattern: RegExp): Promise<void> {
    const isLogged = (): boolean =>
      this.#logs.some(({ message, fields }) => pattern.test(`${message} ${JSON.stringify(fields)}`));
    for (let waited = 0; !isLogged(); waited += 50) {
      assert.ok(waited < 20_000, `the log has ${pattern}: ${JSON.stringify(this.#logs.slice(-5))}`);
      await sleep(50);
    }
  }
}

const featureLevels = (node: Node): Promise<FeatureLevelState> => node.request({ kind: "featureLevels" });

async function withUpgrade(
  run: (upgrade: Upgrade, next: URL) => Promise<void>,
  {
    initialProgram = () => CURRENT,
    ...engineOptions
  }: Pick<EngineOptions, "finishUpgradeAfterMs"> & { readonly initialProgram?: (next: URL) => URL } = {},
): Promise<void> {
  const { file, close } = await buildEdited(NEXT, "test/interop/upgrade-process.ts");
  const next = pathToFileURL(file);
  try {
    // Run inline, because the worker files are from the current version.
    await withCluster(initialProgram(next), { thread: "inline", ...engineOptions }, (upgrade) => run(upgrade, next));
  } finally {
    await close();
  }
}

async function withCluster(
  program: URL,
  engine: Partial<EngineOptions>,
  run: (upgrade: Upgrade) => Promise<void>,
): Promise<void> {
  const logs: LogRecord[] = [];
  const cluster = await ProcessCluster.create<UpgradeCommand>({
    nodes: 3,
    engine: { timeoutMs: 10_000, ...engine },
    program,
    onNotification: (_, record) => logs.push(record as LogRecord),
  });
  try {
    await cluster.start();
    const upgrade = new Upgrade(cluster, logs);
    for (const node of cluster.nodes) await upgrade.write(node);
    await run(upgrade);
  } finally {
    await cluster.close();
  }
}

/**
 * @guarantee upgrades
 *
 * An upgrade can be rolled back until it is finalized.
 *
 * - Members of two versions interoperate and hold the same data. No call fails because of the mixed versions.
 * - After that, an older version is rejected. It reports the required version and leaves its disk unmodified.
 *
 * Exceptions:
 *
 * - A member that is rolled back at the same moment that the upgrade is finalized is rejected.
 */
test("a rolling restart in which each member loses its disk fails no call", { timeout: 120_000 }, async (t) => {
  await withCluster(CURRENT, { ifWiped: "replace" }, async (upgrade) => {
    await upgrade.roll(CURRENT, {
      onDown: ({ name }) => rmSync(path.join(upgrade.cluster.directory, name), { recursive: true }),
    });
    assert.deepEqual(await upgrade.check(t), ["written"]);
  });
});

/** @guarantee upgrades */
test("a rolling restart in which the new process starts first, as with pm2, fails no call", { timeout: 120_000 }, async (t) => {
  await withCluster(CURRENT, { exclusive: true, waitForDirMs: 60_000 }, async (upgrade) => {
    const successors = upgrade.cluster.nodes.map((node) => node.twin());
    try {
      for (const [at, node] of upgrade.cluster.nodes.entries()) {
        const successor = successors[at]!;
        const opening = successor.start();
        assert.equal(await Promise.race([opening, sleep(1_000, "it waits")]), "it waits");
        await upgrade.stopWriting(node);
        await Promise.all([node.close(), opening]);
        await successor.request({ kind: "leader" });
        await upgrade.write(successor);
      }
      assert.deepEqual(await upgrade.check(t, successors), ["written"]);
    } finally {
      await Promise.all(successors.map((node) => node.kill()));
    }
  });
});

/** @guarantee upgrades */
test("a rolling upgrade fails no call, and older versions are rejected once it is finished", { timeout: 120_000 }, async (t) => {
  await withUpgrade(async (upgrade, next) => {
    const { cluster } = upgrade;
    const [n1, n2, n3] = cluster.nodes as readonly [Node, Node, Node];
    const directory = path.join(cluster.directory, "n3");
    await upgrade.roll(next, {
      onDown: (node) => {
        if (node === n3) cpSync(directory, `${directory}-before`, { recursive: true, filter: (file) => !file.endsWith(".sock") });
      },
      onUp: async (node) => {
        if (node === n3) return;
        const older = node === n1 ? ["n2", "n3"] : ["n3"];
        assert.deepEqual(await featureLevels(node), { cluster: FEATURE_LEVEL, newest: NEXT_LEVEL, heldBackBy: older });
        await assert.rejects(
          n2.request({ kind: "finishUpgrade" }),
          (error) =>
            error instanceof NodeCommandError &&
            error.code === "REJECTED" &&
            error.message.endsWith(`still running on ${older.join(", ")}`),
        );
      },
    });
    assert.deepEqual(await featureLevels(n2), { cluster: FEATURE_LEVEL, newest: NEXT_LEVEL, heldBackBy: [] });
    assert.equal(await n2.request({ kind: "finishUpgrade" }), NEXT_LEVEL);
    assert.equal(await n1.request({ kind: "finishUpgrade" }), NEXT_LEVEL);
    await sleep(300);
    assert.deepEqual(await upgrade.check(t), ["written", "written2"]);

    await n3.close();
    await assert.rejects(
      n3.start(CURRENT),
      new RegExp(
        `level ${NEXT_LEVEL}, but d-engine ${VERSION} supports only up to ${FEATURE_LEVEL}. It was written by ${NEXT_VERSION}; use that version`,
      ),
    );
    await n3.start(next);
    assert.deepEqual(await n3.request({ kind: "values" }), await n1.request({ kind: "values" }));
    await n3.close();
    // Its pre-upgrade directory does not know about the new level, but the other members do.
    renameSync(directory, `${directory}-after`);
    renameSync(`${directory}-before`, directory);
    await n3.start(CURRENT);
    await upgrade.waitForLog(
      /a majority of members rejected this member: the cluster is at feature level \d+, which requires d-engine 99\.0\.0 or later/,
    );
    await n3.kill();

    const [addresses, freeAddress] = await Promise.all([
      n1.request<readonly string[]>({ kind: "addresses" }),
      freeAddresses(["n4"]),
    ]);
    const options: EngineOptions = {
      dataDir: path.join(cluster.directory, "n4"),
      name: "n4",
      thread: "inline",
      peer: { listen: freeAddress["n4"]! },
      join: addresses,
    };
    const n4 = new NodeProcess<UpgradeCommand>("n4", {
      program: CURRENT,
      args: [JSON.stringify(options)],
      onNotification: upgrade.onNotification,
    });
    try {
      await n4.start();
      await upgrade.waitForLog(/has not joined its cluster yet .*requires d-engine 99\.0\.0 or later/);
    } finally {
      await n4.kill();
    }
  });
});

/** @guarantee upgrades */
test(
  "an upgrade finishes automatically once all members have run the newer version long enough",
  { timeout: 120_000 },
  async (t) => {
    const expectAutoFinish = async (upgrade: Upgrade, next: URL): Promise<void> => {
      await upgrade.roll(next, {
        onUp: async (node) => {
          if (node.name !== "n3") assert.equal((await featureLevels(node)).cluster, FEATURE_LEVEL);
        },
      });
      await upgrade.waitForLog(/raised cluster feature level/);
      await sleep(300);
      assert.deepEqual(await upgrade.check(t), ["written", "written2"]);
    };
    await withUpgrade(expectAutoFinish, { finishUpgradeAfterMs: 1_000 });
  },
);

test("a new cluster starts at the highest level that all its members support", { timeout: 60_000 }, async (t) => {
  const expectNewestLevel = async (upgrade: Upgrade): Promise<void> => {
    assert.deepEqual(await featureLevels(upgrade.cluster.nodes[0]!), { cluster: NEXT_LEVEL, newest: NEXT_LEVEL, heldBackBy: [] });
    assert.deepEqual(await upgrade.check(t), ["written2"]);
  };
  await withUpgrade(expectNewestLevel, { initialProgram: (next) => next });
});

/** @guarantee upgrades */
test("all members can roll back to the older version until the upgrade is finished", { timeout: 120_000 }, async (t) => {
  await withUpgrade(async (upgrade, next) => {
    const [n1, n2] = upgrade.cluster.nodes as readonly [Node, Node, Node];
    // While n1 is the only member on its version, let each version lead the other.
    const alternateLeader = async (node: Node): Promise<void> => {
      for (const leader of node === n1 ? [n1, n2] : []) {
        await leader.request({ kind: "lead" });
        await sleep(500);
      }
    };
    await upgrade.roll(next, { onUp: alternateLeader });
    await upgrade.roll(CURRENT, { onUp: alternateLeader });
    assert.deepEqual(await upgrade.check(t), ["written"]);
    assert.deepEqual(await featureLevels(upgrade.cluster.nodes[0]!), {
      cluster: FEATURE_LEVEL,
      newest: FEATURE_LEVEL,
      heldBackBy: [],
    });
  });
});
