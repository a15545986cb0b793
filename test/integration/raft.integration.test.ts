/**
 * Runs a bank as a user state machine in three real processes, and kills the leader during
 * transfers. No money may be created or lost.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { withCluster, type TestNode } from "../support/node-commands.ts";
import { NodeCommandError } from "../support/process-cluster.ts";

const ACCOUNTS = 10;
const KILLS = 3;

interface TransferTotals {
  /**
   * `certain` is each account's net change from acknowledged transfers. The other two count
   * transfers that failed but may have been applied.
   */
  readonly certain: number[];
  readonly maybeIn: number[];
  readonly maybeOut: number[];
}

const account = (at: number): string => `account ${at}`;

/**
 * Makes transfers through one node until `control` is stopped. Each moves one unit, so the test can
 * compute the expected balances.
 */
async function runTransfers(
  node: TestNode,
  totals: TransferTotals,
  control: { readonly stopped: boolean },
  seed: number,
): Promise<number> {
  let done = 0;
  for (let i = seed; !control.stopped; i++) {
    const from = i % ACCOUNTS;
    const to = (i * 7 + 3) % ACCOUNTS;
    try {
      const receipt = await node.request<{ readonly done: boolean }>({
        kind: "propose",
        command: { kind: "transfer", from: account(from), to: account(to), amount: 1 },
      });
      if (!receipt.done) continue;
      totals.certain[from]!--;
      totals.certain[to]!++;
      done++;
    } catch (error) {
      assert.ok(error instanceof NodeCommandError, String(error));
      if (error.mayHaveApplied) {
        totals.maybeOut[from]!++;
        totals.maybeIn[to]!++;
      }
      // The node is down or has no leader yet.
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
  }
  return done;
}

test(
  "a bank applies each acknowledged transfer once while the leader of its three processes is repeatedly killed",
  { timeout: 120_000 },
  async (t) => {
    await withCluster({ nodes: 3, program: "raft-process.js" }, async (cluster) => {
      const [first] = cluster.nodes as [TestNode];
      for (let at = 0; at < ACCOUNTS; at++) {
        await first.request({ kind: "propose", command: { kind: "deposit", to: account(at), amount: 1_000 } });
      }
      const zeros = (): number[] => Array.from({ length: ACCOUNTS }, () => 0);
      const totals: TransferTotals = { certain: zeros(), maybeIn: zeros(), maybeOut: zeros() };
      const control = { stopped: false };
      const clients = cluster.nodes.flatMap((node, at) => [
        runTransfers(node, totals, control, at),
        runTransfers(node, totals, control, at + 5),
      ]);
      for (let kill = 0; kill < KILLS; kill++) {
        const leader = await cluster.leader();
        await leader.kill();
        // Wait for a new leader before restarting the killed one.
        await cluster.leader();
        await leader.start();
        await leader.request({ kind: "leader" });
      }
      control.stopped = true;
      const done = (await Promise.all(clients)).reduce((sum, count) => sum + count, 0);
      const balances = await Promise.all(
        cluster.nodes.map((node) =>
          Promise.all(zeros().map((_, at) => node.request<number>({ kind: "query", query: account(at) }))),
        ),
      );
      for (const memberBalances of balances) {
        assert.deepEqual(memberBalances, balances[0], "every member has the same balances");
        assert.equal(
          memberBalances.reduce((sum, balance) => sum + balance, 0),
          ACCOUNTS * 1_000,
          "no money is created or lost",
        );
        for (const [at, balance] of memberBalances.entries()) {
          const certain = 1_000 + totals.certain[at]!;
          assert.ok(
            balance >= certain - totals.maybeOut[at]!,
            `${account(at)} has ${balance}, too far below the acknowledged ${certain}`,
          );
          assert.ok(
            balance <= certain + totals.maybeIn[at]!,
            `${account(at)} has ${balance}, too far above the acknowledged ${certain}`,
          );
        }
      }
      const unknown = totals.maybeIn.reduce((sum, count) => sum + count, 0);
      t.diagnostic(`${done} transfers acknowledged, ${unknown} of unknown outcome`);
      assert.ok(done > 100);
    });
  },
);
