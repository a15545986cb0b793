/** One replica: a member of the cluster that also serves the application. */
import { once } from "node:events";
import { Engine } from "d-engine";
import { createApp } from "./app.ts";

const { NAME = "", DATA_DIR = "", MEMBERS = "", SECRET = "" } = process.env;
// Stops with the stand-in for the platform, even if that is killed.
process.once("disconnect", () => process.emit("SIGTERM"));

const bootstrap = JSON.parse(MEMBERS) as Record<string, string>;
const engine = await Engine.open({
  name: NAME,
  dataDir: DATA_DIR,
  bootstrap,
  peer: { listen: bootstrap[NAME]! },
  handleSignals: true, // Hands this replica's work to the others.
});

const server = createApp(engine, NAME, SECRET).listen(0, "127.0.0.1");
engine.onShutdown(() => server.close().closeAllConnections());
await once(server, "listening");
if (process.connected) process.send?.(server.address());
