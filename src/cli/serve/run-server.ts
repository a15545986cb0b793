/**
 * Runs the server: opens the engine and its listeners, announces them, and shuts them down in
 * order. Loaded only for `serve`, so that other commands start faster.
 */
import { existsSync } from "node:fs";
import path from "node:path";
import { flushCompileCache } from "../../host/threads/node-compile-cache.ts";
import { platformCloseTimeoutMs } from "../../client/close-deadline.ts";
import type { LogRecord } from "../../client/settings.ts";
import { checkDirectoryInUse } from "../../member/directory-lock.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { readMemberIdentity } from "../../member/member-identity.ts";
import { openEngine } from "../../open/open-engine.ts";
import type { Engine } from "../../engine/engine.ts";
import { EngineError, type OptionNames } from "../../errors.ts";
import { STANDALONE_ENGINES } from "../../server/server-internals.ts";
import { serve as startServer, type Server } from "../../server/serve.ts";
import type { CommandLine, ProcessIo } from "../command.ts";
import { type NodeConfig, withOwnCertificates } from "../config/node-config.ts";
import { readConfig } from "../config/read-config.ts";
import { EXIT, ExitError, toExitError, type ExitCode } from "../exit.ts";
import { resolveClientUrls, announceStartup } from "./startup-banner.ts";
import { notifyReady } from "./systemd.ts";
import { openMetricsListeners, type MetricsListeners } from "./metrics-listeners.ts";
import { pollRecoveryRequests } from "./recovery-requests.ts";
import { checkPorts } from "./port-check.ts";
import { createServerLog, type ServerLog } from "./server-log.ts";
import { toStartupError } from "../start-error.ts";
import { measureFsyncMs } from "./fsync-latency.ts";
import { abortableSleep } from "../waiting.ts";
import { SELF_SIGNED_RENEWAL_CHECK_MS, DATA_DIR_POLL_MS } from "../limits.ts";
import type { EngineOptions } from "../../options/engine-options.ts";
import { optionNamesOf } from "../config/given-names.ts";

/**
 * Time to wait for ports after waiting for the data directory. A killed process may release its
 * directory slightly before its ports.
 */
const PORT_RELEASE_WAIT_MS = 5_000;
/**
 * Fsync latency above which a warning is logged at startup, because users notice that every write
 * waits for the disk.
 */
const SLOW_FSYNC_MS = 20;

/**
 * Runs the server from argument parsing to shutdown. Rejects only on errors that occur before the
 * log exists.
 */
export async function runServe(line: CommandLine, io: ProcessIo): Promise<ExitCode> {
  const { config, settings, notices, importsEtcd } = await readConfig(line, io, true);
  const optionNames = optionNamesOf(config);
  const log = createServerLog(io, settings);
  // Register this first: log rotation can send SIGHUP at any time, and an unhandled SIGHUP would
  // kill the server.
  io.onHangup(() => log.reopen());
  // Some platforms repeat SIGTERM, and a replica that exits at once may take its cluster with it.
  if (settings.engine.discovery !== undefined) io.ignoreRepeatedSigterm?.();
  if (log.format === "json") io.onNodeMessage((level, text) => log.write(level, text));
  for (const { level, text } of notices) log.write(level, text);
  try {
    // A process that still holds the directory also holds the ports.
    const hasWaited = await waitForDataDir(settings, log, io.signal);
    if (io.signal.aborted) return EXIT.ok;
    // Check the ports first, because opening the engine may bootstrap a new cluster.
    await checkPorts(settings, hasWaited ? PORT_RELEASE_WAIT_MS : 0);
    if (importsEtcd) await importEtcd(settings, log, io.signal);
    if (settings.forcesNewCluster) await forceNewCluster(settings, log, io.signal);
    await runServer(settings, optionNames, log, io);
    return EXIT.ok;
  } catch (error) {
    // A signal has ended the wait for a cluster.
    if (settings.engine.discovery !== undefined && EngineError.is(error, "ABORTED")) return EXIT.ok;
    const { code, message } = toExitError(toStartupError(error, optionNames), true);
    log.write("error", message);
    return code;
  }
}

/**
 * Waits while another process holds the data directory, until wait-for-dir elapses or a signal
 * arrives. Returns whether it had to wait. Rejects with IN_USE if the directory is still held.
 */
async function waitForDataDir({ directory, engine }: NodeConfig, log: ServerLog, signal: AbortSignal): Promise<boolean> {
  const { waitForDirMs = 0 } = engine;
  if (waitForDirMs === 0 || directory === undefined) return false;
  const deadline = performance.now() + waitForDirMs;
  for (let hasWaited = false; ; hasWaited = true) {
    const inUseError = existsSync(directory) ? await checkDirectoryInUse(directory) : undefined;
    if (inUseError === undefined || signal.aborted) return hasWaited;
    if (performance.now() >= deadline) throw inUseError;
    if (!hasWaited) log.write("info", `${inUseError.message}: waiting for it to be released`, { waitMs: waitForDirMs });
    await abortableSleep(DATA_DIR_POLL_MS, signal);
  }
}

async function importEtcd({ engine }: NodeConfig, log: ServerLog, signal: AbortSignal): Promise<void> {
  const { dataDir, name } = engine;
  const bootstrap = engine.bootstrap === true ? undefined : engine.bootstrap;
  const directory = path.resolve(String(dataDir));
  const { importEtcdDirectory } = await import("../../recovery/etcd-import.ts");
  const { warnings = [], ...imported } = (await importEtcdDirectory(directory, { name, bootstrap, signal })) ?? {};
  for (const warning of warnings) log.write("warn", warning);
  const message = `imported the etcd snapshot; ${path.join(directory, "member")} is no longer used and can be removed`;
  log.write("info", message, imported);
}

/**
 * Creates a new single-member cluster from this member's data. This happens at most once: other
 * members may have joined since, so a later start with the same setting is a no-op.
 */
async function forceNewCluster({ engine }: NodeConfig, log: ServerLog, signal: AbortSignal): Promise<void> {
  const directory = path.resolve(String(engine.dataDir));
  const { isRecovered, recoverEngine } = await import("../../recovery/recover.ts");
  if (isRecovered(directory)) {
    log.write(
      "warn",
      "force-new-cluster is ignored: a new cluster was already created from this member. " +
        "Remove the setting; use `d-engine recover` to create another",
    );
    return;
  }
  if (readMemberIdentity(directory) === undefined)
    throw new ExitError(EXIT.rejected, `force-new-cluster requires member data, but ${directory} contains none`);
  const { warnings = [], leftOut: _, writtenAt: _writtenAt, ...recovered } = await recoverEngine({ from: directory, signal });
  for (const warning of warnings) log.write("warn", warning);
  /**
   * @message force-new-cluster created a new single-member cluster
   * @message force-new-cluster is ignored
   * The recovery is done. Remove the flag, because any other member that gets it becomes a separate cluster.
   */
  log.write("warn", "force-new-cluster created a new single-member cluster. Remove the setting", { ...recovered });
}

/** Resolves once a signal has stopped the server and leadership has been transferred. */
async function runServer(settings: NodeConfig, optionNames: OptionNames, log: ServerLog, io: ProcessIo): Promise<void> {
  const { directory } = settings;
  const syncMs = directory === undefined ? undefined : measureFsyncMs(directory);
  const options: EngineOptions = {
    ...settings.engine,
    closeTimeoutMs: settings.engine.closeTimeoutMs ?? platformCloseTimeoutMs(io.environment),
    signal: io.signal,
    log: ({ level, message, fields }: LogRecord) => log.write(level, message, fields),
  };
  const engine = await openEngine(options, optionNames);
  const renewalTimer = setInterval(() => {
    withOwnCertificates(settings, true).catch((error: unknown) =>
      log.write("error", "failed to renew self-signed certificate", { reason: String(error) }),
    );
  }, SELF_SIGNED_RENEWAL_CHECK_MS);
  let server: Server | undefined;
  let metrics: MetricsListeners | undefined;
  // After a failure only a replica leaves, by default, so that a failure to leave does not hide the first one.
  let leave: boolean | undefined = settings.leavesOnStop === false ? false : undefined;
  const closing = new AbortController();
  try {
    STANDALONE_ENGINES.add(engine);
    server = await startServer(engine, settings.serve);
    metrics = await openMetricsListeners(server, settings);
    // The engine logs the result of each reload.
    io.onHangup(() => {
      if (internalsOf(engine)?.certificates.reload() === 0) log.write("info", "received SIGHUP: no certificates to reload");
    });
    flushCompileCache();
    announceStartup(io, log, { engine, settings, syncMs, server, metrics: metrics.addresses });
    if (syncMs !== undefined && syncMs > SLOW_FSYNC_MS)
      log.write("warn", "slow disk: every write waits for fsync", { syncMs: Math.round(syncMs * 100) / 100 });
    const urls = resolveClientUrls(settings, server);
    const onReady = async (): Promise<void> => {
      // First, so that a root password set by `auth recover` already works when the server announces itself.
      if (directory !== undefined) await pollRecoveryRequests(engine, directory, log, closing.signal);
      announceReady(urls, log);
      notifyReady(io, log);
    };
    // If the server stops before it is ready, the reason is logged elsewhere.
    engine.waitReady({ timeoutMs: Number.POSITIVE_INFINITY, signal: io.signal }).then(onReady, () => {});
    await waitForShutdown(engine, io.signal);
    leave = settings.leavesOnStop;
    log.write(
      "info",
      "shutting down: draining in-flight requests, then transferring leadership; press Ctrl+C again to exit immediately",
    );
  } finally {
    clearInterval(renewalTimer);
    closing.abort();
    try {
      await Promise.all([server?.close(internalsOf(engine)!.scope.deadline!.limitGrace({})), metrics?.close()]);
    } finally {
      await engine.close({ leave });
    }
  }
}

/** Logs that a quorum is available. As with etcd, programs that start the server may wait for this line. */
function announceReady(urls: readonly string[], log: ServerLog): void {
  const stripScheme = (url: string): string => url.replace(/^https?:\/\//, "");
  log.write("info", "ready to serve client requests", { addresses: urls.map(stripScheme).join(", ") });
  for (const url of urls) {
    const security = /^(?:https|unixs):/.test(url) ? "securely" : "insecurely";
    log.write("info", `serving client traffic ${security}`, { address: stripScheme(url) });
  }
}

/** Resolves on a signal. Rejects if the member fails or is removed. */
async function waitForShutdown(engine: Engine, signal: AbortSignal): Promise<void> {
  try {
    for await (const state of engine.watchState({ signal })) {
      if (state.kind === "failed")
        throw new ExitError(EXIT.rejected, `member failed: ${state.error.message}`, { cause: state.error });
      if (state.kind === "removed")
        throw new ExitError(EXIT.rejected, "the member has been permanently removed from the cluster");
      if (state.kind === "closed") throw new ExitError(EXIT.rejected, "the member has stopped; restart it to rejoin");
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
