import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Engine } from "../index.ts";
import { until } from "../host/test/until.ts";
import { scopeOf } from "../client/scope/scope.ts";
import { WebSessionStore } from "./web-sessions/client/web-session-store.ts";
import { freePorts } from "../host/network/node-free-ports.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const SHORT_MS = 3_000;
const LONG_MS = 3_600_000;

/** @guarantee sessions */
test(
  "the time since a backup counts for every kind of expiring record, from the first read on",
  { timeout: 120_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const source = await Engine.open({ dataDir: path.join(directory, "source"), timeoutMs: 60_000 });
    context.after(() => source.close());
    const parts = (engine: Engine, ms: number) => ({
      sessions: new WebSessionStore(scopeOf(engine), String(ms), {}),
      window: engine.rateLimiter(`window${ms}`, { max: 1, windowMs: ms }),
      bucket: engine.rateLimiter(`bucket${ms}`, { algorithm: "tokenBucket", max: 1, windowMs: ms }),
      queue: engine.queue<number>(`queue${ms}`),
      finished: engine.queue<number>(`finished${ms}`),
    });
    for (const ms of [LONG_MS, SHORT_MS]) {
      const { sessions, window, bucket, queue, finished } = parts(source, ms);
      await finished.configure({ keepCompleted: { maxAgeMs: ms }, rateLimit: { max: 1, windowMs: ms } });
      await finished.add(1);
      const worker = finished.work(() => {});
      await until(async () => (await finished.getCounts()).waiting + (await finished.getCounts()).active === 0);
      await worker.close();
      await Promise.all([
        sessions.save("a", sessions.encode({}), ms),
        window.consume("a"),
        bucket.consume("a"),
        queue.add(1, { delayMs: ms, throttle: { key: "a", windowMs: ms } }),
        queue.pauseGroup("a", { forMs: ms }),
      ]);
    }
    const expiresAt = Date.now() + SHORT_MS + 1_200;
    const chunks: Uint8Array[] = [];
    for await (const chunk of source.maintenance.snapshot()) chunks.push(chunk);
    await source.close();
    const from = path.join(directory, "snapshot.db");
    writeFileSync(from, Buffer.concat(chunks));

    const bootstrap = Object.fromEntries((await freePorts(3)).map((port, at) => [`n${at}`, `127.0.0.1:${port}`]));
    const members = Object.keys(bootstrap).map((name) => ({ name, bootstrap, dataDir: path.join(directory, name) }));
    for (const member of members) await Engine.restore({ from, ...member });
    await until(() => Date.now() > expiresAt);
    const engines = await Promise.all(
      members.map(async (member) => {
        const engine = await Engine.open({ ...member, peer: { listen: bootstrap[member.name]! }, timeoutMs: 60_000 });
        context.after(() => engine.close());
        const { sessions, window } = parts(engine, SHORT_MS);
        assert.deepEqual(await Promise.all([sessions.get("a"), window.get("a")]), [undefined, undefined]);
        return engine;
      }),
    );
    for (const ms of [SHORT_MS, LONG_MS]) {
      const { sessions, window, bucket, queue, finished } = parts(engines[0]!, ms);
      const hasExpired = {
        session: (await sessions.get("a")) === undefined,
        window: (await window.consume("a")).allowed,
        bucket: (await bucket.consume("a")).allowed,
        delay: (await queue.getCounts()).delayed === 0,
        throttle: (await queue.add(2, { throttle: { key: "a", windowMs: ms } })).added,
        groupPause: !(await queue.listGroups()).groups.some(({ isPaused }) => isPaused),
        retention: (await finished.getCounts()).completed === 0,
      };
      assert.deepEqual(
        Object.entries(hasExpired).filter(([, value]) => value !== (ms === SHORT_MS)),
        [],
      );
    }
  },
);
