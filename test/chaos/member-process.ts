/**
 * A member of a chaos cluster: an engine with an etcd client port, in its own process.
 *
 *   node member-process.ts OPTIONS      MemberOptions as JSON
 */
import { appendFileSync } from "node:fs";
import { setEnvironmentData } from "node:worker_threads";
import { Engine, EngineError, type Lease, type Watch } from "d-engine";
import { serve } from "d-engine/server";
import { watchedBatch } from "../simulation/workloads/workload.ts";
import { readChanges, perform } from "../support/operations.ts";
import { serveCommands, tell, type Leadership } from "../support/process-cluster.ts";
import type {
  MembershipReport,
  ChangeCommand,
  MemberOptions,
  MemberCommand,
  MemberStatus,
  MoveNotification,
  WatchNotification,
  SnapshotNotification,
} from "./member-protocol.ts";
import { runQueueLoadCommand } from "./queue-load.ts";

/** Log messages that report the progress of a snapshot or a move. */
const NOTIFICATIONS: Readonly<Record<string, SnapshotNotification | MoveNotification>> = {
  "moving data to another record store": { move: "begun" },
  "moved data to another record store": { move: "done" },
  "receiving snapshot": { snapshot: "begun" },
  "installed snapshot": { snapshot: "installed" },
  "aborted snapshot transfer": { snapshot: "givenUp" },
};

const { engine: options, listen, logFile, faulty } = JSON.parse(process.argv[2] ?? "{}") as MemberOptions;
setEnvironmentData("faulty", faulty);
const leases = new Map<string, Lease>();
const watches = new Map<number, Watch>();
const engine = await serveCommands(open, execute);

async function open(): Promise<Engine> {
  const opened = await Engine.open({
    ...options,
    log: ({ level, message, fields }) => {
      if (message in NOTIFICATIONS) tell(NOTIFICATIONS[message]);
      appendFileSync(logFile, `${new Date().toISOString()} ${process.pid} ${level} ${message} ${JSON.stringify(fields)}\n`);
    },
  });
  await serve(opened, { listen, serverThreads: 1 });
  return opened;
}

async function change({ kind, name }: ChangeCommand): Promise<true> {
  const member = (await engine.listMembers()).members.find((candidate) => candidate.name === name);
  if (member === undefined) throw new EngineError("NOT_FOUND", `member ${name} not found`, { resource: "member", id: name });
  await engine.cluster[kind](member.id);
  return true;
}

/** Starts a watch and forwards everything it receives. */
async function startWatch(watch: number, prefix: string, fromRevision: number | undefined): Promise<number> {
  const notify = (notification: WatchNotification): void => tell(notification);
  const stream = engine.watch({ prefix }, { fromRevision, prevKv: true, progressMs: 500 });
  watches.set(watch, stream);
  const read = async (): Promise<void> => {
    for await (const batch of stream) notify({ watch, batch: watchedBatch(batch) });
    notify({ watch, ended: "closed", compactRevision: undefined });
  };
  read().catch((error: unknown) => {
    const compactRevision = EngineError.is(error, "COMPACTED") ? error.details.compactRevision : undefined;
    notify({ watch, ended: String(error), compactRevision });
  });
  const { revision } = await stream.ready();
  return fromRevision ?? revision + 1;
}

async function execute(command: MemberCommand): Promise<unknown> {
  switch (command.kind) {
    case "perform": {
      const { body, consistency } = command;
      return perform(engine, body, { consistency, lease: "lease" in body ? leases.get(body.lease ?? "") : undefined });
    }
    case "status": {
      const { state } = engine;
      const failure = state.kind === "failed" ? { code: state.error.code, message: state.error.message } : undefined;
      const { memberId } = engine;
      return {
        memberId,
        isLeader: engine.isLeader(),
        isReady: engine.health().ready,
        state: state.kind,
        failure,
      } satisfies MemberStatus;
    }
    case "members":
      return {
        members: (await engine.listMembers()).members.map(({ name, role }) => ({ name, role })),
      } satisfies MembershipReport;
    case "change":
      return change(command.change);
    case "changes":
      return readChanges(engine, command.through, command.from);
    case "beginning":
      return (await engine.maintenance.status()).compactRevision;
    case "hash":
      return (await engine.maintenance.hash({ revision: command.revision })).hash;
    case "grant": {
      const lease = await engine.lease({ ttlMs: command.ttlMs, keepAlive: command.keepAlive });
      leases.set(lease.id, lease);
      return lease.id;
    }
    case "isHeld":
      return (leases.get(command.lease)?.remainingMs() ?? 0) > 0;
    case "release": {
      const lease = leases.get(command.lease);
      leases.delete(command.lease);
      if (command.mode === "abandon") lease?.abandon();
      else await lease?.revoke();
      return undefined;
    }
    case "follow":
      return startWatch(command.watch, command.prefix, command.fromRevision);
    case "unfollow":
      await watches.get(command.watch)?.close();
      watches.delete(command.watch);
      return undefined;
    case "startQueueLoad":
    case "stopProducer":
      return runQueueLoadCommand(engine, command);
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
