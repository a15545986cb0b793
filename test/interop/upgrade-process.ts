/**
 * Runs a node for upgrade.interop.test.ts and rolling-restart.interop.test.ts, on the release whose bundles are in RELEASE_DIST.
 *
 *   node upgrade-process.ts OPTIONS
 *
 * OPTIONS are the options of Engine.open, as JSON.
 */
import path from "node:path";
import { pathToFileURL } from "node:url";
import type * as Package from "d-engine";
import { serveCommands, tell, type CommonCommand, type Leadership } from "../support/process-cluster.ts";

export type UpgradeCommand =
  /** Writes and reads continuously until "stop". Every write uses a unique key under `prefix`. */
  | { readonly kind: "write"; readonly prefix: string; readonly clients: number }
  /** Replies with a WriteTotals. */
  | { readonly kind: "stop" }
  /** Replies with the distinct values of all keys, and the key count. */
  | { readonly kind: "values" }
  | { readonly kind: "hash"; readonly revision: number | undefined }
  /** Acquires a lock and releases it. Replies with its fencing token. */
  | { readonly kind: "lock" }
  | { readonly kind: "put"; readonly timeoutMs: number }
  /** Makes this node the leader. */
  | { readonly kind: "lead" }
  | { readonly kind: "finishUpgrade" }
  | { readonly kind: "featureLevels" }
  /** Replies with each member's peer address. */
  | { readonly kind: "addresses" }
  | CommonCommand;

export interface WriteTotals {
  readonly writes: number;
  readonly errors: readonly string[];
}

const { Engine } = (await import(pathToFileURL(path.join(process.env["RELEASE_DIST"]!, "index.js")).href)) as typeof Package;
const options = JSON.parse(process.argv[2] ?? "{}") as Package.EngineOptions;
const engine = await serveCommands(() => Engine.open({ ...options, log: tell }), execute);

let isWriting = false;
let writes = 0;
let errors: string[] = [];
let clients: readonly Promise<void>[] = [];

async function write(prefix: string): Promise<void> {
  for (let count = 0; isWriting && errors.length < 10; count++) {
    const key = `${prefix}/${count}`;
    try {
      await engine.put(key, "written");
      writes++;
      if ((await engine.get(key)) === undefined) errors.push(`${key} is missing`);
    } catch (error) {
      errors.push(`${key}: ${String(error)}`);
    }
  }
}

/** Renewals are urgent writes, which reach the leader by a different path than puts. */
async function renew(): Promise<void> {
  const lease = await engine.lease({ ttlMs: 60_000 });
  while (isWriting) await lease.renew();
  await lease.revoke();
}

async function execute(command: UpgradeCommand): Promise<unknown> {
  switch (command.kind) {
    case "write":
      isWriting = true;
      clients = Array.from({ length: command.clients }, (_, client) => write(`${command.prefix}/${client}`));
      clients = [...clients, renew().catch((error: unknown) => void errors.push(`lease renewal: ${String(error)}`))];
      return undefined;
    case "stop": {
      isWriting = false;
      await Promise.all(clients);
      const result: WriteTotals = { writes, errors };
      writes = 0;
      errors = [];
      return result;
    }
    case "values": {
      const { kvs } = await engine.range({ all: true });
      return { values: [...new Set(kvs.map((kv) => kv.text()))], count: kvs.length };
    }
    case "hash":
      return engine.maintenance.hash({ revision: command.revision });
    case "lock":
      return engine.withLock("lock", ({ token }) => token);
    case "put":
      return engine.put("key", "written", { timeoutMs: command.timeoutMs });
    case "lead":
      return engine.cluster.moveLeader(engine.memberId);
    case "finishUpgrade":
      return engine.cluster.finishUpgrade();
    case "featureLevels":
      return (await engine.maintenance.status()).featureLevels;
    case "addresses":
      return (await engine.listMembers()).members.map(({ peerAddress }) => peerAddress);
    case "leader": {
      const { term } = await engine.waitReady({ timeoutMs: 30_000 });
      return { isLeader: engine.isLeader(), term } satisfies Leadership;
    }
    case "close":
      await engine.close();
      return undefined;
  }
}
