/**
 * A replica of the soak: an application with default settings, which adds and runs jobs, takes locks, limits
 * requests and broadcasts.
 *
 *   node replica-process.js ENGINE-OPTIONS
 */
import { randomBytes, randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, EngineError, type EngineOptions } from "d-engine";
import { serveCommands, tell } from "../../support/process-cluster.ts";
import {
  CALL_INTERVAL_MS,
  COMPLETIONS_KEY,
  CONTENDED_LIMIT,
  isCounted,
  type CallKind,
  type SoakCommand,
  type SoakEvent,
} from "./replica-load.ts";

const LOCK_NAMES = 1_000;

const report = (event: SoakEvent): void => tell(event);
const now = (): number => Number(process.hrtime.bigint()) / 1e6;
/** Random, so that the backup cannot compress it away. */
const payload = (): string => randomBytes(100).toString("hex");

const engine = await serveCommands(
  () =>
    Engine.open({
      ...(JSON.parse(process.argv[2]!) as EngineOptions),
      log: ({ level, message }) => void (level !== "info" && report({ kind: "logged", text: `${level}: ${message}` })),
    }),
  async ({ kind }: { readonly kind: SoakCommand["kind"] | "leader" | "close" }): Promise<unknown> => {
    switch (kind) {
      case "lead":
        return engine.cluster.moveLeader(engine.memberId);
      case "leader":
        return { isLeader: engine.isLeader() };
      case "stopLoad":
        clearInterval(timer);
        return Promise.all(inFlight).then(() => {});
      case "isDrained": {
        const { waiting, delayed, active } = await queue.counts();
        return waiting + delayed + active === 0;
      }
      case "readCompletions":
        return Number((await engine.get(COMPLETIONS_KEY))?.text());
      case "close":
        return engine.close();
    }
  },
);

const self = randomBytes(4).toString("hex");
const queue = engine.queue<string>("soak");
const visitors = engine.rateLimiter("visitors", { max: 100, windowMs: 60_000 });
const contended = engine.rateLimiter("contended", CONTENDED_LIMIT);
const channel = engine.channel<{ publisher: string; serial: number; sentAtMs: number; text: string }>("soak");

queue.work({ concurrency: 10 }, async ({ id, attempt }, { stage }) => {
  if (id.endsWith("99") && attempt === 1) throw new Error("the first attempt fails");
  if (isCounted(id)) stage({ success: [{ increment: COMPLETIONS_KEY }] });
  report({ kind: "ran", id });
  await sleep(randomInt(20));
  return payload();
});

const calls: Readonly<Record<CallKind, (serial: number) => Promise<void>>> = {
  async job(serial) {
    const id = `${self}-${serial}`;
    await queue.add(payload(), { id, delayMs: serial % 7 === 0 ? 5_000 : 0 });
    report({ kind: "added", id });
  },
  async lock(serial) {
    // Most locks are uncontended, and many are used only once.
    const name =
      serial % 50 === 0 ? "locks/shared" : serial % 2 === 0 ? `locks/${randomInt(LOCK_NAMES)}` : `locks/${self}-${serial}`;
    await engine.withLock(name, async ({ token }) => {
      const fromMs = now();
      await sleep(1);
      report({ kind: "held", name, token, fromMs, toMs: now() });
    });
  },
  async limit(serial) {
    if (serial % 5 > 0) await visitors.consume(`${self}-${serial >> 2}`);
    else if ((await contended.consume("key")).allowed) report({ kind: "allowed" });
  },
  broadcast: (serial) => channel.publish({ publisher: self, serial, sentAtMs: now(), text: payload() }),
};

const inFlight = new Set<Promise<void>>();
let lastSerial = 0;
const timer = setInterval(() => {
  lastSerial++;
  for (const [call, run] of Object.entries(calls) as [CallKind, (typeof calls)[CallKind]][]) {
    const startedAt = now();
    const running = run(lastSerial)
      .catch((error: unknown) => {
        if (!EngineError.is(error)) throw error;
        report({ kind: "rejected", text: `${call}: ${error.code}` });
      })
      .then(() => {
        inFlight.delete(running);
        // A broadcast is timed until its delivery.
        if (call !== "broadcast") report({ kind: "latency", call, ms: now() - startedAt });
      });
    inFlight.add(running);
  }
}, CALL_INTERVAL_MS);

for await (const event of channel.subscribe()) {
  if (event.kind !== "message") report({ kind: "gap" });
  else
    report({
      kind: "message",
      publisher: event.data.publisher,
      serial: event.data.serial,
      sentAtMs: event.data.sentAtMs,
      atMs: now(),
    });
}
