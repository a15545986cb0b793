/**
 * An application with a low open-file limit. Its argument is the data directory, and its first
 * output line is its server's address. It then reads commands from stdin and replies to each with a
 * line. "fill" writes more than one log file can hold. "starve" does the same while holding every
 * available descriptor, and releases them once no write has been acknowledged for a while.
 */
import { closeSync, openSync } from "node:fs";
import { createInterface } from "node:readline";
import { Engine } from "../../index.ts";
import { serve } from "../serve.ts";

const VALUE: Uint8Array = new Uint8Array(1_000_000);
const FILL_BYTES = 80_000_000;
const STARVED_MS = 1_500;

const engine = await Engine.open({ dataDir: process.argv[2]!, unsafeNoFsync: true });
const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
const heldDescriptors: number[] = [];
let acknowledgedAt = 0;

function exhaustDescriptors(): void {
  try {
    for (;;) heldDescriptors.push(openSync("/dev/null", "r"));
  } catch {
    // No more files can be opened.
  }
}

/**
 * Fills the log with no free descriptor until the node waits for one. The result also reports if
 * the node never had to wait.
 */
async function starve(): Promise<string> {
  exhaustDescriptors();
  const timer = setInterval(() => {
    if (performance.now() - acknowledgedAt < STARVED_MS) return;
    for (const descriptor of heldDescriptors.splice(0)) closeSync(descriptor);
  }, 50);
  const outcome = await fill();
  clearInterval(timer);
  return heldDescriptors.length === 0 ? outcome : `${outcome} and needed no file`;
}

/** Overwrites one key, so that little but the log grows. */
async function fill(): Promise<string> {
  const failures = new Set<string>();
  acknowledgedAt = performance.now();
  for (let written = 0; written < FILL_BYTES; written += VALUE.length) {
    await engine.put("k", VALUE, { timeoutMs: 60_000 }).catch((error: unknown) => failures.add(String(error)));
    acknowledgedAt = performance.now();
    // The node may have closed a file since last time, and would reuse that descriptor.
    if (heldDescriptors.length > 0) exhaustDescriptors();
  }
  return `${engine.state.kind} ${[...failures].join("; ")}`;
}

process.stdout.write(`${server.addresses[0]}\n`);
for await (const line of createInterface(process.stdin)) {
  process.stdout.write(`${line === "starve" ? await starve() : await fill()}\n`);
}
await server.close({ graceMs: 0 });
await engine.close();
