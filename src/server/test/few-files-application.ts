/**
 * An application that may have few files open. It reads orders from its standard input, and answers
 * each with a line. The order "fill" writes more than one file of the log can hold. "starve" does
 * the same while the application has as many files open as it may. It closes them when no write was
 * acknowledged for a while. Its first line is the address of its server. Its argument is the data
 * directory.
 */
import { closeSync, openSync } from "node:fs";
import { createInterface } from "node:readline";
import { Engine } from "../../index.ts";
import { serve } from "../serve.ts";

const VALUE: Uint8Array = new Uint8Array(1_000_000);
const FILL_BYTES = 80_000_000;
const STARVED_MS = 1_500;

const engine = await Engine.open({ dataDir: process.argv[2]!, unsafeNoFsync: true });
const server = await serve(engine, { listen: "127.0.0.1:0", frontEnds: 1 });
const hoarded: number[] = [];
let acknowledgedAt = 0;

function hoard(): void {
  try {
    for (;;) hoarded.push(openSync("/dev/null", "r"));
  } catch {
    // No more files can be opened.
  }
}

/**
 * Fills the log while no descriptor is free, until the node waits for one. The result also says if
 * the node did not have to wait.
 */
async function starve(): Promise<string> {
  hoard();
  const timer = setInterval(() => {
    if (performance.now() - acknowledgedAt < STARVED_MS) return;
    for (const descriptor of hoarded.splice(0)) closeSync(descriptor);
  }, 50);
  const outcome = await fill();
  clearInterval(timer);
  return hoarded.length === 0 ? outcome : `${outcome} and needed no file`;
}

/** Overwrites one key, so that almost only the log grows. */
async function fill(): Promise<string> {
  const failures = new Set<string>();
  acknowledgedAt = performance.now();
  for (let written = 0; written < FILL_BYTES; written += VALUE.length) {
    // oxlint-disable-next-line no-await-in-loop -- one after another
    await engine.put("k", VALUE, { timeoutMs: 60_000 }).catch((error: unknown) => failures.add(String(error)));
    acknowledgedAt = performance.now();
    // The node may have closed a file since the last time, and would use that descriptor again.
    if (hoarded.length > 0) hoard();
  }
  return `${engine.state.kind} ${[...failures].join("; ")}`;
}

process.stdout.write(`${server.addresses[0]}\n`);
for await (const line of createInterface(process.stdin)) {
  process.stdout.write(`${line === "starve" ? await starve() : await fill()}\n`);
}
await server.close({ timeoutMs: 0 });
await engine.close();
