/**
 * Tries a replica's stores, keys and peer port without starting it. It writes only tables and temporary objects, so its cluster
 * may be running.
 */
import type { Bucket } from "../backup/buckets/bucket.ts";
import { connect, createServer, type Server, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { prepareBucket } from "../backup/buckets/bucket-source.ts";
import { EngineError, invalidArgument, messageOf } from "../errors.ts";
import { parseMemberEndpoints } from "../host/network/address.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { listenAt } from "../host/network/node-listener.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { randomId } from "../host/random.ts";
import { isPostgresUrl } from "../postgres/connection.ts";
import { Database } from "../postgres/database.ts";
import { createOutboxTable, prepareOutboxTable } from "../postgres/outbox-schema.ts";
import { checkTableSchema, readUrlParameter } from "../postgres/sql-table.ts";
import { systemErrorCode } from "../host/best-effort.ts";
import { resolveOptions } from "../options/resolve-options.ts";
import { withEnvironment } from "../options/with-environment.ts";

/** Checks that run at the same time publish their addresses under this cluster ID. */
const CHECK_CLUSTER_ID = "0000000000000000";
/** Timeout for reaching another replica's check, and the interval between searches for such checks. */
const CHECK_DIAL_MS = 1_000;

interface CheckOptions {
  readonly stop: AbortSignal | undefined;
  readonly outboxUrl: string | undefined;
}

/**
 * Yields a line for each step that passes, and rejects at the first that fails. It also tries other checks until `stop` aborts.
 */
export async function* checkReplica(env: NodeJS.ProcessEnv, { stop, outboxUrl }: CheckOptions): AsyncGenerator<string> {
  const { node, discovery, backup } = await withEnvironment({ env }, async (options, { platform }) =>
    resolveOptions(options, platform),
  );
  if (discovery?.storeSource === undefined)
    throw invalidArgument("D_ENGINE_DISCOVERY", "must be the URL of a bucket or database");
  const clock = createNodeClock();
  const random = createNodeRandom();
  const { listen, advertise } = node.peer!;
  const sources = [...new Set([discovery.storeSource, backup?.location.source ?? discovery.storeSource])];
  const variables = ["D_ENGINE_DISCOVERY", "D_ENGINE_BACKUP_URL"];
  const buckets = await Promise.all(
    sources.map(async (source, at) => (await prepareBucket(source, variables[at]!, undefined))(clock)),
  );
  const servers: Server[] = [];
  const { Ledger, StoreProbe, checkDeploymentKeys } = await import("../discovery/tools.ts");
  try {
    for (const bucket of buckets) {
      await Promise.all([bucket.readEpoch?.(), new Ledger(bucket).readNewest()]);
      const flaw = await new StoreProbe({ bucket, clock, random, checksDeletes: true }).run();
      if (bucket === buckets[0] && flaw !== undefined) throw new Error(`${bucket.url} ${flaw}; use another server for discovery`);
      if (flaw !== undefined) {
        // The server may have rejected all of the probe's writes for their condition, which a backup does not need.
        const name = `probes/${randomId(random)}`;
        await bucket.create(name, Uint8Array.of(0x0a));
        await bucket.delete(name);
      }
      yield `${bucket.url} is readable and writable${flaw === undefined ? ", and its conditional writes are atomic" : ""}`;
    }
    const backupStore = backup && { bucket: buckets.at(-1)!, encryptionKey: backup.location.encryptionKey };
    await checkDeploymentKeys({ ledger: new Ledger(buckets[0]!), backup: backupStore, node, clock, random });
    const greet = (socket: Socket): void => void socket.on("error", () => {}).end(advertise, () => socket.destroy());
    for (const endpoint of parseMemberEndpoints(listen ?? "") ?? [])
      servers.push(...(await listenAt(() => createServer(greet), endpoint).catch(rejectPort)).servers);
    if (listen !== undefined && !(await canReach(advertise))) throw new Error(`${advertise} does not lead to ${listen}`);
    yield listen === undefined ? "this replica only dials" : `listening on ${listen}, and advertising ${advertise}`;
    const databaseUrl = outboxUrl ?? sources.filter((source) => typeof source === "string").find(isPostgresUrl);
    if (databaseUrl !== undefined) yield await checkOutbox(databaseUrl, { isRequired: outboxUrl !== undefined });
    if (stop !== undefined) yield* reachOthers(buckets[0]!, advertise, stop);
  } finally {
    for (const each of [...servers, ...buckets]) each.close();
  }
}

/** Does what openOutbox() does to its table. A deployment without an outbox needs neither that nor the privilege to create it. */
async function checkOutbox(url: string, { isRequired }: { readonly isRequired: boolean }): Promise<string> {
  const schema = checkTableSchema(readUrlParameter(url, "tableSchema"), "--outbox");
  const database = new Database(url, "--outbox");
  const table = createOutboxTable(database, schema);
  try {
    await prepareOutboxTable(database, table);
    const condition = schema === undefined ? "" : `, if you pass tableSchema: "${schema}" to openOutbox()`;
    return `${table.name} in ${database.url} is ready for an outbox${condition}`;
  } catch (error) {
    if (isRequired || !EngineError.is(error, "PERMISSION_DENIED")) throw error;
    if ((await table.findAll()).some(({ name, isReadable }) => name === table.name || isReadable)) throw error;
    return `no outbox has been used here, and openOutbox() would fail: ${error.message}`;
  } finally {
    database.close();
  }
}

function rejectPort(cause: unknown): never {
  const advice = systemErrorCode(cause) === "EADDRINUSE" ? "if a replica runs here, set another port in" : "check";
  throw new Error(`${messageOf(cause)}; ${advice} D_ENGINE_PEER_LISTEN`);
}

/** Continues until `signal` aborts, because the others may still have to reach this check. */
async function* reachOthers(bucket: Bucket, own: string, signal: AbortSignal): AsyncGenerator<string> {
  const { Ledger, withoutSocketPaths } = await import("../discovery/tools.ts");
  const ledger = new Ledger(bucket);
  const isReached = new Map<string, boolean>();
  await ledger.addAddress(CHECK_CLUSTER_ID, own);
  for (let isLast = false; !isLast; isLast = await sleep(CHECK_DIAL_MS, false, { signal }).catch(() => true))
    for (const address of (await ledger.readAddresses(CHECK_CLUSTER_ID)).flatMap(withoutSocketPaths)) {
      if (address === own || isReached.get(address) === true) continue;
      isReached.set(address, await canReach(address));
      if (isReached.get(address) === true) yield `reached ${address}`;
    }
  const missed = [...isReached.keys()].filter((address) => isReached.get(address) === false);
  for (const address of [own, ...missed]) await ledger.removeAddress(CHECK_CLUSTER_ID, address); // A killed check leaves its own.
  if (missed.length > 0) throw new Error(`failed to reach ${missed.join(" and ")}; open that port, or advertise another address`);
  if (isReached.size === 0) throw new Error(`found no other check in ${ledger.url}; run this on two machines at the same time`);
}

/** Machines may share an endpoint, such as an alias, so each check responds with its whole address. */
async function canReach(address: string): Promise<boolean> {
  const sockets = parseMemberEndpoints(address)!.map((to) => connect({ ...to, signal: AbortSignal.timeout(CHECK_DIAL_MS) }));
  const greetings = await Promise.allSettled(sockets.map((socket) => socket.take(1).toArray()));
  return greetings.some((greeting) => greeting.status === "fulfilled" && String(greeting.value) === address);
}
