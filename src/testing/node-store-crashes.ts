/**
 * The conformance suite's crash test. A child process writes numbered batches until it is killed. Each batch writes its number to
 * every slot, adds a marker of its own, and deletes an old marker. Whatever survives must therefore be the state after exactly
 * one batch: slots that differ show a torn batch, and the wrong markers a lost or reordered one.
 */
import { assertEqual } from "../storage/log-store-suite.ts";
import { numberKey, readNumberKey } from "../storage/records/record-index.ts";
import type { RecordStore } from "../storage/records/record-store.ts";

const KILLS = 16;
/** A kill comes up to this long after the child's first sync. */
const KILL_DELAY_MS_MAX = 40;
/** How long the child may take to open the store and sync. */
const FIRST_SYNC_TIMEOUT_MS = 60_000;
const SLOTS = 200;
const MARKERS = 32;
const [SLOT_TAG, MARKER_TAG] = [114, 115];

/** It is text, so that no bundler or compiler changes it. It prints the number of each synced batch. */
const WRITER = `
const { module: specifier, options, path, first } = JSON.parse(process.argv[1]);
const key = (tag, number) => {
  const bytes = new Uint8Array(13).fill(tag, 0, 1);
  new DataView(bytes.buffer).setUint32(5, number);
  return bytes;
};
import(specifier).then(async ({ default: open }) => {
  const store = await open(path, options);
  for (let batch = first; ; batch++) {
    const value = () => new Uint8Array(new Uint32Array(64).fill(batch).buffer);
    const puts = Array.from({ length: ${SLOTS} }, (_, slot) => [key(${SLOT_TAG}, slot), value()]);
    puts.push([key(${MARKER_TAG}, batch), value()]);
    await store.write({ puts, deletes: batch > ${MARKERS} ? [key(${MARKER_TAG}, batch - ${MARKERS})] : [] });
    if (batch % 4 > 0) continue;
    await store.sync();
    require("node:fs").writeSync(3, batch + "\\n");
  }
});`;

interface Writer {
  readonly module: string;
  readonly options?: unknown;
  readonly path: string;
}

/** Node's modules are loaded on use, because the rest of d-engine/testing also runs in a browser. */
export async function inTemporaryDirectory(use: (path: string) => Promise<void>): Promise<void> {
  const { mkdtemp, rm } = process.getBuiltinModule("node:fs/promises");
  const path = await mkdtemp(`${process.getBuiltinModule("node:os").tmpdir()}/d-engine-suite-`);
  try {
    await use(path);
  } finally {
    await rm(path, { recursive: true, force: true, maxRetries: 5 });
  }
}

export async function checkCrashes(writer: Writer, open: (path: string) => Promise<RecordStore>): Promise<void> {
  let last = 0;
  for (let kill = 0; kill < KILLS; kill++) {
    const synced = await writeUntilKilled({ ...writer, first: last + 1 }, (kill * KILL_DELAY_MS_MAX) / KILLS);
    const store = await open(writer.path);
    try {
      last = await readLastBatch(store);
    } finally {
      await store.close();
    }
    if (last < synced) throw new Error(`batch ${synced} was synced before a kill, but the store ends at batch ${last}`);
  }
}

/** Resolves with the last batch that is known to be synced. */
function writeUntilKilled(writer: Writer & { readonly first: number }, delayMs: number): Promise<number> {
  const { spawn } = process.getBuiltinModule("node:child_process");
  const child = spawn(process.execPath, ["-e", WRITER, JSON.stringify(writer)], { stdio: ["ignore", "ignore", "pipe", "pipe"] });
  const kill = (): boolean => child.kill("SIGKILL");
  let timer = setTimeout(kill, FIRST_SYNC_TIMEOUT_MS);
  let [output, errors] = ["", ""];
  child.stderr!.on("data", (chunk: Uint8Array) => (errors = (errors + String(chunk)).slice(-4096)));
  child.stdio[3]!.on("data", (chunk: Uint8Array) => {
    if (output === "") {
      clearTimeout(timer);
      timer = setTimeout(kill, delayMs);
    }
    output += String(chunk);
  });
  return new Promise((resolve, reject) => {
    child.on("error", reject);
    child.on("close", () => {
      clearTimeout(timer);
      if (child.killed && output !== "") resolve(Number(output.split("\n").at(-2)));
      else reject(new Error(`the process that writes to the store ${child.killed ? "never synced" : "exited"}: ${errors}`));
    });
  });
}

async function readLastBatch(store: RecordStore): Promise<number> {
  const slots: number[] = [];
  const markers: number[] = [];
  for await (const page of store.entries({ start: numberKey(SLOT_TAG, 0, 0) })) {
    for (const [key, value] of page) {
      const { tag, high } = readNumberKey(key) ?? { tag: 0, high: 0 };
      if (tag === SLOT_TAG) slots.push(...new Set(new Uint32Array(new Uint8Array(value).buffer)));
      else markers.push(high);
    }
  }
  const batches = [...new Set(slots)];
  if (batches.length > 1 || (batches.length === 1 && slots.length !== SLOTS))
    throw new Error(
      `a kill has torn a batch: ${slots.length} keys that are written together are from batches ${batches.join(", ")}`,
    );
  const last = batches[0] ?? 0;
  const count = Math.min(last, MARKERS);
  const expected = Array.from({ length: count }, (_, at) => last - count + 1 + at);
  assertEqual(markers.join(), expected.join(), `a kill has torn or reordered batches: the markers after batch ${last}`);
  return last;
}
