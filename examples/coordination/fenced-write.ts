/** Numbers invoices under a lock, without gaps or duplicates. Then it shows that a holder which has lost its lock cannot write. */
import { Engine, EngineError } from "d-engine";

const engine = await Engine.open({ handleSignals: true });
await engine.waitReady();

for (let i = 0; i < 3; i++) {
  await engine.withLock("locks/invoices", async ({ token, txn }) => {
    const next = Number((await engine.get("invoices/last"))?.text() ?? 0) + 1;
    // The lock's txn is fenced. Another database would compare `token` instead, which is higher for each new holder.
    await txn({ success: [{ put: "invoices/last", value: String(next) }] });
    console.log(`invoice ${next} with token ${token}`);
  });
}

// Deleting the key has the same effect as a pause that outlasts the lock's lease.
const stale = await engine.lock("locks/invoices");
await engine.delete(stale.key);
try {
  await stale.txn({ success: [{ put: "invoices/last", value: "0" }] });
} catch (error) {
  if (!EngineError.is(error, "LOST")) throw error;
  console.log("the stale write was rejected");
} finally {
  await stale.close();
}
