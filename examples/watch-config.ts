/**
 * Maintains a local copy of configuration stored in the cluster. The watch delivers the existing
 * keys and then every change, without gaps.
 */
import { Engine, type Watch } from "d-engine";

const engine = await Engine.open({ dataDir: "./data" });
await engine.put("config/log-level", "info");
await engine.put("config/limit", "100");

const config = new Map<string, string>();
/** The revision of the local copy. */
let revision = 0;

/**
 * Consumes the watch until it is closed. If the copy falls behind the compacted history, `ifCompacted:
 * "reset"` redelivers all keys in a batch of kind "reset".
 */
async function follow(watch: Watch): Promise<void> {
  for await (const batch of watch) {
    if (batch.kind === "reset") {
      config.clear();
      for (const kv of batch.kvs) config.set(kv.key, kv.text());
    } else if (batch.kind === "events") {
      for (const event of batch.events) {
        if (event.kind === "put") config.set(event.kv.key, event.kv.text());
        else config.delete(event.key);
      }
    }
    revision = batch.revision;
    console.log(`revision ${revision}:`, Object.fromEntries(config));
    if (config.get("config/log-level") === "debug" && !config.has("config/limit")) return;
  }
}

const following = follow(engine.watch({ prefix: "config/" }, { initial: true, ifCompacted: "reset" }));

await engine.put("config/log-level", "debug");
await engine.delete("config/limit");
await following;
await engine.close();
