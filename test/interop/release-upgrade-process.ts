/**
 * A replica of release-upgrade.interop.test.ts: one application, which runs unchanged on either version of the package.
 *
 *   node release-upgrade-process.ts DIST-DIRECTORY ENGINE-OPTIONS
 */
import { randomUUID } from "node:crypto";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import type { SessionData } from "express-session";
import type * as Package from "d-engine";
import type * as SessionPackage from "d-engine/express-session";
import type { Hold } from "../chaos/soak/replica-load.ts";
import { serveCommands, tell, type CommonCommand } from "../support/process-cluster.ts";

export interface ReplicaCommand {
  readonly kind:
    | "startLoad"
    | "stopLoad"
    | "isReady"
    | "isDrained"
    | "lead"
    | "mark"
    | "featureLevels"
    | "finishUpgrade"
    | "hash"
    | "read";
  /** For "hash". */
  readonly revision?: number;
}

/** Reported once a call has been acknowledged, or has failed. */
export type LoadEvent =
  | { readonly kind: "write" | "job" | "parkedJob" | "login" | "logout" | "command"; readonly id: string }
  | { readonly kind: "lease" }
  /** A schedule has started this occurrence. */
  | { readonly kind: "run"; readonly scheduledAtMs: number }
  | { readonly kind: "hit"; readonly used: number }
  | ({ readonly kind: "hold" } & Hold)
  | { readonly kind: "failure"; readonly text: string };

/** The reply to "read". */
export interface StoredState {
  /** The IDs of the keys, the completed jobs, those that no worker takes, the sessions, and the machine's commands. */
  readonly ids: Readonly<Record<"write" | "job" | "parkedJob" | "login" | "command", readonly string[]>>;
  /** The jobs whose completion was committed more than once. */
  readonly repeatedJobs: readonly string[];
  readonly hits: number;
  /** A new fencing token. */
  readonly token: number;
}

const HOUR_MS = 3_600_000;
const PAUSE_MS = 100;
/** What a killed replica holds is blocked for this long. */
const HELD = { leaseTtlMs: 10_000 };

const [dist = "", options = ""] = process.argv.slice(2);
const load = (file: string): Promise<unknown> => import(pathToFileURL(path.join(dist, file)).href);
const { Engine, defineMachine } = (await load("index.js")) as typeof Package;
const { createExpressSessionStore } = (await load("express-session.js")) as typeof SessionPackage;

const report = (event: LoadEvent): void => tell(event);
const now = (): number => Number(process.hrtime.bigint()) / 1e6;

// The long timeouts allow for an overloaded machine.
const engine = await serveCommands(
  () => Engine.open({ ...(JSON.parse(options) as Package.EngineOptions), timeoutMs: 30_000 }),
  execute,
);
const [jobs, parked] = [engine.queue<string>("jobs"), engine.queue<string>("parked")];
const limiter = engine.rateLimiter("hits", { max: 1_000_000, windowMs: HOUR_MS });
const sessions = createExpressSessionStore(engine);
const JOURNAL = defineMachine({
  name: "journal",
  initial: { ids: [] as string[] },
  commands: { append: ({ ids }, id: string) => ids.push(id) },
});
let journal: Promise<Package.Machine<typeof JOURNAL>> | undefined;
const openJournal = (): NonNullable<typeof journal> => (journal ??= engine.machine(JOURNAL));

async function useLease(id: string): Promise<void> {
  const lease = await engine.lease({ ttlMs: 60_000 });
  await engine.put(`leased/${id}`, id, { lease });
  await lease.renew();
  if ((await engine.get(`leased/${id}`))?.lease !== lease.id) throw new Error("a key has lost its lease");
  await lease.revoke();
  if ((await engine.get(`leased/${id}`)) !== undefined) throw new Error("a key has outlived its lease");
}

async function logIn(id: string): Promise<void> {
  const cookie = { originalMaxAge: HOUR_MS, expires: new Date(Date.now() + HOUR_MS) };
  await promisify(sessions.set.bind(sessions))(id, { cookie, user: id } as SessionData);
  if (!(await promisify(sessions.get.bind(sessions))(id))) throw new Error("a new session is missing");
}

const CALLS: readonly ((id: string, count: number) => Promise<LoadEvent>)[] = [
  (id) => engine.put(`written/${id}`, id).then(() => ({ kind: "write", id })),
  (id, count) => jobs.add(id, { id, delayMs: count % 5 === 0 ? 500 : 0 }).then(() => ({ kind: "job", id })),
  (id) => parked.add(id, { id }).then(() => ({ kind: "parkedJob", id })),
  () => limiter.consume("key").then(({ used }) => ({ kind: "hit", used })),
  (id) => logIn(id).then(() => ({ kind: "login", id })),
  async (id) => {
    await logIn(id);
    await promisify(sessions.destroy.bind(sessions))(id);
    return { kind: "logout", id };
  },
  (id) => useLease(id).then(() => ({ kind: "lease" })),
  async (id) => (await openJournal()).execute("append", id).then(() => ({ kind: "command", id })),
  () =>
    engine.withLock("lock", HELD, async ({ token }) => {
      const fromMs = now();
      await sleep(1);
      return { kind: "hold", name: "lock", token, fromMs, toMs: now() };
    }),
];

let isLoaded = false;
let callers: readonly Promise<void>[] = [];

async function repeat(call: (typeof CALLS)[number]): Promise<void> {
  for (let count = 0; isLoaded; count++) {
    report(await call(randomUUID(), count).catch((error: unknown) => ({ kind: "failure", text: String(error) }) as const));
    await sleep(PAUSE_MS);
  }
}

async function read(): Promise<StoredState> {
  const ids: Record<keyof StoredState["ids"], string[]> = { write: [], job: [], parkedJob: [], login: [], command: [] };
  ids.command = await (await openJournal()).query((state) => [...state.ids]);
  const repeatedJobs: string[] = [];
  for await (const kv of engine.scan({ prefix: "written/" })) ids.write.push(kv.text());
  for await (const kv of engine.scan({ prefix: "completed/" })) {
    ids.job.push(kv.text());
    if (kv.version > 1) repeatedJobs.push(kv.text());
  }
  let cursor: string | undefined;
  do {
    const page = await parked.list({ state: "waiting", cursor });
    ids.parkedJob.push(...page.jobs.map(({ id }) => id));
    cursor = page.cursor;
  } while (cursor !== undefined);
  const all = await promisify(sessions.all.bind(sessions))();
  ids.login = Object.values(all!).map((session) => (session as SessionData & { readonly user: string }).user);
  const token = await engine.withLock("probe", (lock) => lock.token);
  return { ids, repeatedJobs, hits: (await limiter.get("key"))?.used ?? 0, token };
}

async function execute(command: ReplicaCommand | CommonCommand): Promise<unknown> {
  switch (command.kind) {
    case "startLoad":
      isLoaded = true;
      jobs.work({ ...HELD, concurrency: 5 }, ({ id }, { stage }) => stage({ success: [{ put: `completed/${id}`, value: id }] }));
      engine.schedule("ticks", { everyMs: 200 }, { ...HELD, onSkipped: () => {} }, ({ scheduledAt }) =>
        report({ kind: "run", scheduledAtMs: Number(scheduledAt) }),
      );
      callers = CALLS.map(repeat);
      return undefined;
    case "stopLoad":
      isLoaded = false;
      return await Promise.all(callers);
    case "isReady":
      return engine.health().ready;
    case "isDrained": {
      const { waiting, delayed, active } = await jobs.getCounts();
      return waiting + delayed + active === 0;
    }
    case "lead":
      return await engine.cluster.moveLeader(engine.memberId);
    case "leader":
      return { isLeader: engine.isLeader() };
    case "mark":
      return (await engine.put("mark", "")).revision;
    case "featureLevels":
      return (await engine.maintenance.status()).featureLevels;
    case "finishUpgrade":
      return await engine.cluster.finishUpgrade();
    case "hash":
      return (await engine.maintenance.hash({ revision: command.revision })).hash;
    case "read":
      return await read();
    case "close":
      return await engine.close();
  }
}
