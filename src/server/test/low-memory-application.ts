/**
 * A low-memory application that prints its server's address and serves its engine until killed. Its
 * argument is the engine's `dataDir`.
 */
import { Engine } from "../../index.ts";
import { serve } from "../serve.ts";

const engine = await Engine.open({ dataDir: process.argv[2]! });
const value = new Uint8Array(100_000);
for (let i = 0; i < 200; i++) await engine.put(`k${i}`, value);
const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
process.stdout.write(`${server.addresses[0]}\n`);
