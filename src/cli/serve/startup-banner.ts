/**
 * Announces that the server is listening: a banner with commands to try for humans, or a log line
 * for programs.
 */
import path from "node:path";
import { ETCD_VERSION } from "../../server/grpc/versions.ts";
import type { Engine } from "../../index.ts";
import type { Server } from "../../server/index.ts";
import { parseListenAddress } from "../../server/listen-addresses.ts";
import { resolveDashboardPolicy } from "../../server/serve-options.ts";
import { VERSION } from "../../version.ts";
import type { ProcessIo } from "../command.ts";
import type { NodeConfig } from "../config/node-config.ts";
import type { ServerLog } from "./server-log.ts";
import { CLIENT_ADDRESS_DEFAULT } from "../../options/limits.ts";

interface StartupInfo {
  readonly engine: Engine;
  readonly settings: NodeConfig;
  /** Latency of a small synced write. Undefined for in-memory storage. */
  readonly syncMs: number | undefined;
  readonly server: Server;
  /** The URLs at which metrics are served. */
  readonly metrics: readonly string[];
}

/** Logged when several server threads are configured but only one can run. */
const SINGLE_THREAD_NOTICE = "running a single server thread: more require Linux and a TCP port";

export function announceStartup(io: ProcessIo, log: ServerLog, info: StartupInfo): void {
  const { engine, settings, syncMs, server, metrics } = info;
  const dataDir = settings.directory ?? "memory: not persisted";
  const clients = resolveClientUrls(settings, server);
  const members = settings.engine.peer?.listen || undefined;
  const dashboard = describeDashboard(settings, clients);
  const { serverThreads } = server;
  const hasFewerThreads = (settings.serve.serverThreads ?? 1) > 1 && serverThreads === 1;
  if (log.format === "json") {
    log.write("info", "serving", {
      version: VERSION,
      etcdVersion: ETCD_VERSION,
      name: engine.name,
      member: engine.memberId,
      cluster: engine.clusterId,
      data: dataDir,
      ...(syncMs === undefined ? {} : { syncMs: Math.round(syncMs * 100) / 100 }),
      clients: clients.join(", "),
      ...(dashboard === undefined ? {} : { dashboard }),
      serverThreads,
      ...(members === undefined ? {} : { members }),
      ...(metrics.length === 0 ? {} : { metrics: metrics.join(", ") }),
    });
    if (hasFewerThreads) log.write("info", SINGLE_THREAD_NOTICE);
    /**
     * @message fsync is disabled
     * A power failure can lose acknowledged writes. Use `--unsafe-no-fsync` only in tests.
     */
    if (settings.engine.unsafeNoFsync === true)
      log.write("warn", "fsync is disabled: acknowledged writes are lost on power failure");
    return;
  }
  const sync = syncMs === undefined ? "" : ` (fsync latency ${syncMs.toFixed(syncMs < 10 ? 2 : 0)} ms)`;
  const cluster = engine.clusterId === "" ? "waiting for its cluster" : `of cluster ${engine.clusterId}`;
  const lines = [
    `d-engine ${VERSION} (etcd API ${ETCD_VERSION}): member ${engine.name} (${engine.memberId}) ${cluster}`,
    `  data     ${dataDir}${sync}`,
    `  clients  ${clients.join(", ")}`,
    hasFewerThreads && `  threads  ${SINGLE_THREAD_NOTICE}`,
    serverThreads !== 1 && `  threads  ${serverThreads} server threads`,
    members !== undefined && `  members  ${members}`,
    metrics.length > 0 && `  metrics  ${metrics.join(", ")}`,
    settings.engine.unsafeNoFsync === true && "  FSYNC IS DISABLED: acknowledged writes are lost on power failure",
    dashboard !== undefined && `dashboard: ${dashboard}`,
    "try, in another terminal:",
    ...commandsToTry(io, clients, settings).map((command) => `  ${command}`),
  ];
  io.printStderr(lines.filter((line) => line !== false).join("\n"));
}

/** Returns the client URLs in configuration order, with any OS-assigned ports filled in. */
export function resolveClientUrls(settings: NodeConfig, server: Server): readonly string[] {
  return server.addresses.map((address, i) => {
    const scheme = /^https?/.exec(settings.serve.listen?.[i] ?? "")?.[0];
    return scheme === undefined ? address : `${scheme}://${address}`;
  });
}

/** Returns the dashboard's URL, or undefined if no browser can open it. */
function describeDashboard({ serve }: NodeConfig, clients: readonly string[]): string | undefined {
  const addresses = clients.flatMap((url) => parseListenAddress(url, false) ?? []);
  const { availability } = resolveDashboardPolicy(serve.http, addresses);
  const url = clients.find((client) => client.startsWith("http"))?.replace(/\/\/(?:0\.0\.0\.0|\[::\]):/, "//localhost:");
  if (url === undefined || availability === "off") return undefined;
  return availability === "on" ? `${url}/` : `${url}/ (only while auth is enabled; see --dashboard)`;
}

function commandsToTry(io: ProcessIo, clients: readonly string[], { serve, selfSignedCertificates }: NodeConfig): string[] {
  const url = clients.find((candidate) => !candidate.startsWith("unix")) ?? clients[0] ?? "";
  const [, socket] = /^unixs?:(.*)$/s.exec(url) ?? [];
  const hasTls = /^(?:https|unixs):/.test(url);
  const certificate = serve.tls?.requireClientCert === true ? " --cert CERT.pem --key KEY.pem" : "";
  // An auto-tls certificate is self-signed, so clients use the certificate itself as the CA.
  const selfSigned = selfSignedCertificates.some(({ use }) => use === "client") ? serve.tls?.cert : undefined;
  const ca = typeof selfSigned === "string" && !selfSigned.includes("\n") ? path.relative(process.cwd(), selfSigned) : "CA.pem";
  const tlsFlags = hasTls ? ` --cacert ${ca}${certificate}` : "";
  const endpoint = socket === undefined ? url.replace("http://", "") : `unix:${socket}`;
  const endpoints = endpoint === CLIENT_ADDRESS_DEFAULT ? "" : ` --endpoints ${endpoint}`;
  const program = programName(io);
  return [
    `${program} put${endpoints}${tlsFlags} greeting hello`,
    `${program} get${endpoints}${tlsFlags} greeting`,
    socket === undefined
      ? `curl${tlsFlags} ${url}/kv/greeting`
      : `curl${tlsFlags} --unix-socket ${socket} ${hasTls ? "https" : "http"}://localhost/kv/greeting`,
  ];
}

/** Returns the command that started this process, so that the examples work from the same directory. */
function programName({ environment }: ProcessIo): string {
  const [, file = ""] = process.argv;
  const name = path.basename(file);
  const relative = path.relative(process.cwd(), file);
  if (name === "main.js") return `node ${relative}`;
  // npm adds the command to the PATH of this process only. Don't suggest npx: in a directory where
  // the package is not installed, it would download a package of that name.
  return environment["npm_command"] === undefined ? name : relative;
}
