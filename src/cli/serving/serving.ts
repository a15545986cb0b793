/**
 * Runs the server: opens the engine and its listeners, reports that, and closes them in order.
 * This file is loaded only for `serve`, so that other commands start faster.
 */
import { existsSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { LogRecord } from "../../client/options/engine-options.ts";
import { directoryInUse } from "../../client/opening/directory-in-use.ts";
import { internalsOf } from "../../client/opening/engine-internals.ts";
import { foundedMember } from "../../client/opening/founded-member.ts";
import { openEngine } from "../../client/opening/open-engine.ts";
import type { Engine } from "../../client/engine.ts";
import { serve as startServer, type Server } from "../../server/serve.ts";
import type { CommandLine } from "../command-line.ts";
import type { World } from "../command.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { withOwnCertificates } from "../config/auto-tls.ts";
import { readConfig } from "../config/read-config.ts";
import { EXIT, ExitError, exitOf, type ExitCode } from "../exit.ts";
import { clientUrlsOf, greet } from "./greeting.ts";
import { openMetricsListeners, type MetricsListeners } from "./metrics-listeners.ts";
import { notifyReady } from "./systemd-notify.ts";
import { followRecoveryRequests } from "./recovery-requests.ts";
import { checkPorts } from "./port-check.ts";
import { createServerLog, type ServerLog } from "./server-log.ts";
import { inSettings, startError } from "./start-error.ts";
import { syncTimeMs } from "./disk-pace.ts";
import { boundYoungGeneration, optimiseLate } from "./v8-tuning.ts";

/**
 * Runs the server from its command line to its end. Rejects only if there is no log yet that could
 * have the reason.
 */
export async function runServe(line: CommandLine, world: World): Promise<ExitCode> {
  const { settings, remarks } = await readConfig(line, world, true);
  const log = createServerLog(world, settings);
  // This comes first. A program that moves the log's files sends SIGHUP at any time, and without a
  // listener the signal would end the server.
  world.onHangup(() => log.reopen());
  if (log.format === "json") world.onNodeMessage((level, text) => log.write(level, text));
  for (const { level, text } of remarks) log.write(level, text);
  try {
    // A process that still has the directory also has the ports.
    const hasWaited = await awaitDirectory(settings.engine, log, world.signal);
    if (world.signal.aborted) return EXIT.done;
    // The ports are checked before the engine is opened, because opening may found a new cluster.
    await checkPorts(settings, hasWaited ? PORTS_AFTER_MS : 0);
    if (settings.forcesNewCluster) await forceNewCluster(settings.engine, log, world.signal);
    await runServer(settings, log, world);
    return EXIT.done;
  } catch (error) {
    const { code, message } = exitOf(startError(error), true);
    log.write("error", message);
    return code;
  }
}

/** A process that was killed may give its directory free a moment before its ports. */
const PORTS_AFTER_MS = 5_000;
/** How often the server looks whether the directory is free. */
const DIRECTORY_POLL_MS = 100;

/**
 * Waits while another process has the data directory, until the time of wait-for-dir is over or a
 * signal comes. Returns whether it has waited. Rejects with IN_USE if the directory is still not
 * free.
 */
async function awaitDirectory(
  { dataDir, waitForDirMs = 0 }: NodeConfig["engine"],
  log: ServerLog,
  signal: AbortSignal,
): Promise<boolean> {
  if (waitForDirMs === 0) return false;
  const directory = path.resolve(String(dataDir));
  const until = performance.now() + waitForDirMs;
  for (let hasWaited = false; ; hasWaited = true) {
    // oxlint-disable-next-line no-await-in-loop -- one look after the other
    const inUse = existsSync(directory) ? await directoryInUse(directory) : undefined;
    if (inUse === undefined || signal.aborted) return hasWaited;
    if (performance.now() >= until) throw inUse;
    if (!hasWaited) log.write("info", `${inUse.message}: waiting until it is free`, { waitMs: waitForDirMs });
    // oxlint-disable-next-line no-await-in-loop -- the same
    // The signal is checked next.
    await sleep(DIRECTORY_POLL_MS, undefined, { signal }).catch(() => {});
  }
}

/**
 * Makes a new cluster of one from the data of this member. A member for which this was done once
 * may have others beside it by then, so that a later start with the same setting changes nothing.
 */
async function forceNewCluster({ dataDir }: NodeConfig["engine"], log: ServerLog, signal: AbortSignal): Promise<void> {
  const directory = path.resolve(String(dataDir));
  const { isRecovered, recoverEngine } = await import("../../client/opening/recover.ts");
  if (isRecovered(directory)) {
    log.write(
      "warn",
      "force-new-cluster changes nothing: a new cluster was made of this member already. Remove the setting; `d-engine recover` can make another one",
    );
    return;
  }
  if (foundedMember(directory) === undefined)
    throw new ExitError(EXIT.refused, `force-new-cluster needs the data of a member, and there are none in ${directory}`);
  const recovered = await recoverEngine({ from: directory, signal });
  log.write("warn", "force-new-cluster has made a new cluster of this member alone. Remove the setting", { ...recovered });
}

/** If a sync takes longer than this, people notice that each write waits for the disk. */
const SLOW_SYNC_MS = 20;
/**
 * How often the certificates of auto-tls are checked, and renewed if necessary. The engine finds
 * the new files by itself.
 */
const DAY_MS = 86_400_000;

/** Resolves when a signal has ended the server and the leadership was handed over. */
async function runServer(settings: NodeConfig, log: ServerLog, world: World): Promise<void> {
  const isKept = settings.engine.dataDir !== "memory:";
  const dataDir = isKept ? path.resolve(String(settings.engine.dataDir)) : "memory: nothing is kept";
  const syncMs = isKept ? syncTimeMs(dataDir) : undefined;
  const engine = await openEngine({
    ...settings.engine,
    log: ({ level, message, fields }: LogRecord) => {
      const translated = { ...fields };
      for (const key of ["reason", "otherSays"]) if (typeof fields[key] === "string") translated[key] = inSettings(fields[key]);
      log.write(level, inSettings(message), translated);
    },
  }).finally(() => optimiseLate(false));
  const renewing = setInterval(() => {
    withOwnCertificates(settings, true).catch((error: unknown) =>
      log.write("error", "no certificate was made", { reason: String(error) }),
    );
  }, DAY_MS);
  let server: Server | undefined;
  let metrics: MetricsListeners | undefined;
  let leave = false;
  const closing = new AbortController();
  try {
    server = await startServer(engine, settings.serve);
    metrics = await openMetricsListeners(server, settings);
    boundYoungGeneration();
    rereadAtHangup(engine, log, world);
    greet(world, log, { engine, settings, dataDir, syncMs, server, metrics: metrics.addresses });
    if (syncMs !== undefined && syncMs > SLOW_SYNC_MS)
      log.write("warn", "the disk is slow: each write waits for a sync", { syncMs: Math.round(syncMs * 100) / 100 });
    const recover = async (): Promise<void> =>
      isKept ? followRecoveryRequests(engine, dataDir, log, closing.signal) : undefined;
    announceReady(engine, { urls: clientUrlsOf(settings, server), recover }, log, world);
    await ended(engine, world.signal);
    leave = settings.leavesOnStop;
    log.write("info", "closing: calls under way end, then leadership is handed over; a second signal ends it at once");
  } finally {
    clearInterval(renewing);
    closing.abort();
    try {
      await Promise.all([server?.close(), metrics?.close()]);
    } finally {
      await engine.close({ leave });
    }
  }
}

/**
 * At SIGHUP the certificates for members and for clients are read again. The engine logs the
 * result of each.
 */
function rereadAtHangup(engine: Engine, log: ServerLog, world: World): void {
  world.onHangup(() => {
    if (internalsOf(engine)?.certificates.reread() === 0) log.write("info", "SIGHUP: there are no certificates to reread");
  });
}

/**
 * Logs that a majority answers. Programs that start the server may wait for this line, as they do
 * with etcd. `recover` comes first, so that root can log in with a password from `auth recover` then.
 */
function announceReady(
  engine: Engine,
  { urls, recover }: { readonly urls: readonly string[]; readonly recover: () => Promise<void> },
  log: ServerLog,
  world: World,
): void {
  const addressOf = (url: string): string => url.replace(/^https?:\/\//, "");
  engine.waitReady({ timeoutMs: Number.POSITIVE_INFINITY, signal: world.signal }).then(
    async () => {
      await recover();
      log.write("info", "ready to serve client requests", { addresses: urls.map(addressOf).join(", ") });
      for (const url of urls) {
        const how = /^(?:https|unixs):/.test(url) ? "securely" : "insecurely";
        log.write("info", `serving client traffic ${how}`, { address: addressOf(url) });
      }
      notifyReady(world, log);
    },
    () => {}, // The server ends before it is ready. The reason is logged elsewhere.
  );
}

/** Resolves at a signal. Rejects if the member has failed or was removed. */
async function ended(engine: Engine, signal: AbortSignal): Promise<void> {
  try {
    for await (const state of engine.stateChanges({ signal })) {
      if (state.kind === "failed")
        throw new ExitError(EXIT.refused, `this member has failed: ${state.error.message}`, { cause: state.error });
      if (state.kind === "removed") throw new ExitError(EXIT.refused, "the member has been permanently removed from the cluster");
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
