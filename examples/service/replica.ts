/** One replica: a member of the cluster that also serves the application. */
import { once } from "node:events";
import { Engine } from "d-engine";
import { createApp } from "./app.ts";

const { NAME = "", DATA_DIR = "", MEMBERS = "", SECRET = "" } = process.env;
const stopped = Promise.race([
  once(process, "SIGTERM"),
  once(process, "disconnect"),
]);

const bootstrap = JSON.parse(MEMBERS) as Record<string, string>;
const engine = await Engine.open({
  name: NAME,
  dataDir: DATA_DIR,
  bootstrap,
  peer: { listen: bootstrap[NAME]! },
});

const server = createApp(engine, NAME, SECRET).listen(0, "127.0.0.1");
await once(server, "listening");
if (process.connected) process.send?.(server.address());

await stopped;
server.close().closeAllConnections();
await engine.close(); // Hands this replica's work to the others.
if (process.connected) process.disconnect();
