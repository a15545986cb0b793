/** A busy application with an embedded member, which container-memory.serial.integration.test.ts drives over IPC. */
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type { SessionData } from "express-session";
import { Engine, EngineError, type EngineOptions } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";

export interface Shape {
  readonly valueBytes: number;
  readonly ttlMs?: number;
}
export type Step = keyof typeof steps;

const { options, shape } = JSON.parse(process.argv[1]!) as { options: EngineOptions; shape: Shape };
const DAY_MS = 86_400_000;
/** A backup needs the most memory for data that it cannot compress. */
const FILLER = randomBytes(256 << 10);

// The application keeps an eighth of the container live on its heap, and replaces 8 MB of that per second.
const createObject = (): number[] => Array<number>(1_024).fill(0.5);
const objects = Array.from({ length: process.constrainedMemory() / 8 / 8_192 }, createObject);
let replaced = 0;
setInterval(() => {
  for (let i = 0; i < 20; i++) objects[replaced++ % objects.length] = createObject();
}, 20);

let hasInstalled = false;
const engine = await Engine.open({ ...options, log: ({ message }) => void (hasInstalled ||= message === "installed snapshot") });
let keys = 0;

const steps = {
  /** Fills the store, except for the space that `overwrite` needs. Resolves with the quota. */
  async fill(): Promise<number> {
    for (let i = 0; i < 12; i++) await engine.put(`filler/${i}`, FILLER);
    const value = randomBytes(shape.valueBytes);
    const length = shape.valueBytes < 1_000 ? 100 : 1;
    const put = () => ({ put: `key/${(Math.imul(keys++, 0x9e3779b1) >>> 0).toString(16)}`, value, ttlMs: shape.ttlMs });
    const write = async (): Promise<void> => {
      try {
        for (;;) await engine.txn({ success: Array.from({ length }, put) });
      } catch (error) {
        if (!EngineError.is(error, "NO_SPACE") && !(EngineError.is(error, "OVERLOADED") && /lease/.test(error.message)))
          throw error;
      }
    };
    await Promise.all(Array.from({ length: 20 }, write));
    // Writes resume below 95% of a limit.
    for (const prefix of ["filler/", "key/f"]) await engine.delete({ prefix });
    return (await engine.maintenance.status()).maxDataBytes;
  },
  /** Fills the cache, and then saves 100,000 sessions of 200 bytes. Resolves with how many the store has, and the quota. */
  async logIn(): Promise<readonly number[]> {
    for (let i = 0; i < 420; i++) await engine.cache("pages").set(String(i), FILLER);
    const store = createExpressSessionStore(engine);
    const set = promisify(store.set.bind(store));
    const cookie = { originalMaxAge: DAY_MS, secure: true, httpOnly: true, path: "/", sameSite: "lax" } as const;
    const session = { cookie: { ...cookie, expires: new Date(Date.now() + DAY_MS) }, user: "x".repeat(200) } as SessionData;
    for (let saved = 0; saved < 100_000; saved += 250)
      await Promise.all(Array.from({ length: 250 }, (_, at) => set(String(saved + at).padStart(32, "0"), session)));
    return [(await promisify(store.length.bind(store))())!, (await engine.maintenance.status()).maxDataBytes];
  },
  close: (): Promise<void> => engine.close(),
  async overwrite(): Promise<void> {
    for (let written = 0; written < 150 << 20;) {
      try {
        await engine.put("filler", FILLER);
        written += FILLER.length;
      } catch (error) {
        if (!EngineError.is(error, "NO_SPACE")) throw error;
        await sleep(10);
      }
    }
  },
  async backUp(): Promise<number> {
    for (let attemptsLeft = 120; ; attemptsLeft--) {
      try {
        let bytes = 0;
        for await (const chunk of engine.maintenance.snapshot()) bytes += chunk.length;
        return bytes;
      } catch (error) {
        // The transfer to the follower may pin more history than a snapshot is allowed to (docs/guarantees.md).
        if (!EngineError.is(error, "OVERLOADED") || error.details.limit !== "retainedBytes" || attemptsLeft === 0) throw error;
        await sleep(500);
      }
    }
  },
  /** Resolves with whether that took a snapshot. */
  async catchUp(): Promise<boolean> {
    await engine.waitReady();
    await engine.get("filler");
    return hasInstalled;
  },
};

process.on("message", (step: Step) => void steps[step]().then((result) => process.send!({ result })));
process.on("disconnect", () => process.exit());
process.send!({});
