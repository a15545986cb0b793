/** Runs a function on the Raft leader. If that process is killed, another member takes over within a second. */
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";

const engine = await Engine.open({ handleSignals: true });

engine.whileLeader("tasks/reconcile", async ({ signal, token, txn }) => {
  console.log(`${engine.name} leads with token ${token}`);
  while (!signal.aborted) {
    // This commits only until a successor has started.
    const { results } = await txn({ success: [{ increment: "rounds" }] });
    console.log(`round ${results[0]}`);
    await sleep(1_000, undefined, { signal });
  }
});
