/**
 * A memory-constrained process that fills its node until writes are rejected, keeps trying, then
 * deletes the data and writes again.
 *
 * Takes the data directory as its argument and prints the outcome as JSON.
 */
import { Engine, EngineError } from "d-engine";

const WRITERS = 50;
const VALUE_BYTES = 8_192;
const REJECTIONS_MIN = 3_000;
const TIMEOUT_MS = 60_000;

const dataDir = process.argv[2];
if (dataDir === undefined) throw new Error("a data directory is required");
const engine = await Engine.open({ dataDir, unsafeNoFsync: true });
const failures: Record<string, number> = {};
let refused = 0;
let used = 0;
let max = 0;

/** Writes new keys concurrently until enough writes have been rejected. */
async function fill(prefix: string): Promise<number> {
  const deadline = performance.now() + TIMEOUT_MS;
  const value = new Uint8Array(VALUE_BYTES).fill(7);
  const before = refused;
  let written = 0;
  let next = 0;
  await Promise.all(
    Array.from({ length: WRITERS }, async () => {
      while (refused - before < REJECTIONS_MIN && performance.now() < deadline) {
        try {
          await engine.put(`${prefix}${next++}`, value);
          written++;
        } catch (error) {
          const code = EngineError.is(error) ? error.code : String(error);
          if (EngineError.is(error, "NO_SPACE") && !error.mayHaveApplied) {
            refused++;
            ({ used, max } = error.details);
          } else failures[code] = (failures[code] ?? 0) + 1;
        }
      }
    }),
  );
  return written;
}

const first = await fill("a/");
const stateWhenFull = engine.state.kind;
const { deleted } = await engine.delete({ prefix: "a/" });
const deadline = performance.now() + TIMEOUT_MS;
while (engine.state.kind !== "ready" && performance.now() < deadline) await new Promise((resolve) => setImmediate(resolve));
const second = await fill("b/");
process.stdout.write(`${JSON.stringify({ first, stateWhenFull, deleted, second, refused, used, max, failures })}\n`);
await engine.close();
