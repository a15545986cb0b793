/** Registers an HTTP server, and follows the addresses of all that are running. A killed one disappears within ten seconds. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { Engine } from "d-engine";

const engine = await Engine.open({ handleSignals: true });
const server = createServer((_request, response) => response.end(`hello from ${engine.name}\n`));
await once(server.listen(0, "127.0.0.1"), "listening");

// The key exists for as long as this process is alive.
const { port } = server.address() as AddressInfo;
await engine.register(`services/api/${engine.name}`, `127.0.0.1:${port}`);

// A view is a local copy that stays current, so a caller reads it without waiting.
const instances = await engine.view({ prefix: "services/api/" });
const print = (): void => console.log("instances:", Array.from(instances, (kv) => kv.text()).join(", "));
print();
for await (const _change of instances.watchChanges()) print();
server.close();
