/**
 * A member of a chaos cluster: an engine with an etcd client port, in its own process.
 *
 *   node member-process.js OPTIONS      MemberOptions as JSON
 */
import { appendFileSync } from "node:fs";
import { setEnvironmentData } from "node:worker_threads";
import { Engine, EngineError, type Lease, type Watch } from "d-engine";
import { serve } from "d-engine/server";
import { watchedBatch } from "../simulation/workloads/workload.ts";
import { changes, perform } from "../support/performing.ts";
import { serveOrders, tell, type Leadership } from "../support/process-cluster.ts";
import type { SeenMembers, ChangeOrder, MemberOptions, MemberOrder, MemberStatus, Told, ToldSnapshot } from "./member-orders.ts";

/** Log messages that report snapshot progress. */
const SNAPSHOT_NEWS: Readonly<Record<string, ToldSnapshot>> = {
  "receives a snapshot": { snapshot: "begun" },
  "has installed a snapshot": { snapshot: "installed" },
  "has given up a snapshot": { snapshot: "givenUp" },
};

const { engine: options, listen, logFile, faulty } = JSON.parse(process.argv[2] ?? "{}") as MemberOptions;
setEnvironmentData("faulty", faulty);
const leases = new Map<string, Lease>();
const watches = new Map<number, Watch>();
const engine = await serveOrders(open, carryOut);

async function open(): Promise<Engine> {
  const opened = await Engine.open({
    ...options,
    log: ({ level, message, fields }) => {
      if (message in SNAPSHOT_NEWS) tell(SNAPSHOT_NEWS[message]);
      appendFileSync(logFile, `${new Date().toISOString()} ${process.pid} ${level} ${message} ${JSON.stringify(fields)}\n`);
    },
  });
  await serve(opened, { listen, frontEnds: 1 });
  return opened;
}

async function change({ kind, name }: ChangeOrder): Promise<true> {
  const member = (await engine.members()).members.find((each) => each.name === name);
  if (member === undefined) throw new EngineError("NOT_FOUND", `there is no member ${name}`, { what: "member", id: name });
  await engine.cluster[kind](member.id);
  return true;
}

/** Starts a watch and forwards everything it receives. */
async function follow(watch: number, prefix: string, fromRevision: number | undefined): Promise<number> {
  const told = (what: Told): void => tell(what);
  const following = engine.watch({ prefix }, { fromRevision, prevKv: true, progressMs: 500 });
  watches.set(watch, following);
  const read = async (): Promise<void> => {
    for await (const batch of following) told({ watch, batch: watchedBatch(batch) });
    told({ watch, ended: "closed", compactRevision: undefined });
  };
  read().catch((error: unknown) => {
    const compactRevision = EngineError.is(error, "COMPACTED") ? error.details.compactRevision : undefined;
    told({ watch, ended: String(error), compactRevision });
  });
  const { revision } = await following.ready();
  return fromRevision ?? revision + 1;
}

async function carryOut(order: MemberOrder): Promise<unknown> {
  switch (order.kind) {
    case "perform": {
      const { body, consistency } = order;
      return perform(engine, body, { consistency, lease: "lease" in body ? leases.get(body.lease ?? "") : undefined });
    }
    case "status": {
      const { state } = engine;
      const failure = state.kind === "failed" ? { code: state.error.code, message: state.error.message } : undefined;
      return { isLeader: engine.isLeader(), isReady: engine.health().ready, state: state.kind, failure } satisfies MemberStatus;
    }
    case "members":
      return { members: (await engine.members()).members.map(({ name, role }) => ({ name, role })) } satisfies SeenMembers;
    case "change":
      return change(order.change);
    case "changes":
      return changes(engine, order.through, order.from);
    case "beginning":
      return (await engine.maintenance.status()).compactRevision;
    case "hash":
      return (await engine.maintenance.hash({ revision: order.revision })).hash;
    case "grant": {
      const lease = await engine.lease({ ttlMs: order.ttlMs, keepAlive: order.keepAlive });
      leases.set(lease.id, lease);
      return lease.id;
    }
    case "isHeld":
      return (leases.get(order.lease)?.remainingMs() ?? 0) > 0;
    case "release": {
      const lease = leases.get(order.lease);
      leases.delete(order.lease);
      if (order.how === "abandon") lease?.abandon();
      else await lease?.revoke();
      return undefined;
    }
    case "follow":
      return follow(order.watch, order.prefix, order.fromRevision);
    case "unfollow":
      await watches.get(order.watch)?.close();
      watches.delete(order.watch);
      return undefined;
    case "leader": {
      const { term } = await engine.waitReady({ timeoutMs: 30_000 });
      return { isLeader: engine.isLeader(), term } satisfies Leadership;
    }
    case "leave":
      await engine.close({ leave: true });
      return undefined;
    case "close":
      await engine.close();
      return undefined;
  }
}
