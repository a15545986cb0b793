/**
 * A low-memory application that prints its server's address and serves its engine until killed. Its
 * argument is the engine's `dataDir`. It uses the package, because the hundreds of source modules take more memory.
 */
import { Engine } from "d-engine";
import { serve } from "d-engine/server";

const engine = await Engine.open({ dataDir: process.argv[1]! });
const value = new Uint8Array(100_000);
for (let i = 0; i < 200; i++) await engine.put(`k${i}`, value);
const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
process.stdout.write(`${server.addresses[0]}\n`);
