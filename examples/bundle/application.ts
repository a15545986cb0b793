/** An application shipped as a bundle, with the engine's worker files in the same directory. */
import { Engine } from "d-engine";

const engine = await Engine.open({ dataDir: "./data" });
await engine.put("bundled", "yes");
console.log("bundled:", (await engine.get("bundled"))?.text());
await engine.close();
