/**
 * Reports that the server listens. People get a text with commands to try, and programs get a line
 * in the log.
 */
import path from "node:path";
import { ETCD_VERSION } from "../../api/versions.ts";
import type { Engine } from "../../index.ts";
import type { Server } from "../../server/index.ts";
import { VERSION } from "../../version.ts";
import type { World } from "../command.ts";
import type { NodeConfig } from "../config/node-config.ts";
import type { ServerLog } from "./server-log.ts";

interface Greeting {
  readonly engine: Engine;
  readonly settings: NodeConfig;
  readonly dataDir: string;
  /** The time that a small write takes. It is undefined if nothing is kept on disk. */
  readonly syncMs: number | undefined;
  readonly server: Server;
  /** The URLs at which metrics are served. */
  readonly metrics: readonly string[];
}

/** Is said if the settings ask for several front ends and only one is possible. */
const ONE_FRONT_END = "only one front end runs: more need Linux, Node 22.12 or later, and a port";

export function greet(world: World, log: ServerLog, greeting: Greeting): void {
  const { engine, settings, dataDir, syncMs, server, metrics } = greeting;
  const clients = clientUrlsOf(settings, server);
  const members = settings.engine.peer?.listen;
  const { frontEnds } = server;
  const isShort = (settings.serve.frontEnds ?? 1) > 1 && frontEnds === 1;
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
      frontEnds,
      ...(members === undefined ? {} : { members }),
      ...(metrics.length === 0 ? {} : { metrics: metrics.join(", ") }),
    });
    if (isShort) log.write("info", ONE_FRONT_END);
    if (settings.engine.unsafeNoFsync === true) log.write("warn", "writes are not synced: a power cut loses acknowledged writes");
    return;
  }
  const sync = syncMs === undefined ? "" : ` (a small write is synced in ${syncMs.toFixed(syncMs < 10 ? 2 : 0)} ms)`;
  world.say(
    [
      `d-engine ${VERSION}, with etcd's API of version ${ETCD_VERSION}: member ${engine.name} (${engine.memberId}) ${engine.clusterId === "" ? "which waits for its cluster" : `of cluster ${engine.clusterId}`}`,
      `  data     ${dataDir}${sync}`,
      `  clients  ${clients.join(", ")}`,
      ...(isShort ? [`  threads  ${ONE_FRONT_END}`] : frontEnds === 1 ? [] : [`  threads  ${frontEnds} front ends`]),
      ...(members === undefined ? [] : [`  members  ${members}`]),
      ...(metrics.length === 0 ? [] : [`  metrics  ${metrics.join(", ")}`]),
      ...(settings.engine.unsafeNoFsync === true ? ["  WRITES ARE NOT SYNCED: a power cut loses acknowledged writes"] : []),
      "try, in another terminal:",
      ...commandsToTry(world, clients, settings).map((command) => `  ${command}`),
    ].join("\n"),
  );
}

/**
 * Returns the URLs at which the server listens for clients, in the order of the settings. They
 * have the ports that the system chose.
 */
export function clientUrlsOf(settings: NodeConfig, server: Server): readonly string[] {
  return server.addresses.map((address, i) => {
    const scheme = /^https?/.exec(settings.serve.listen?.[i] ?? "")?.[0];
    return scheme === undefined ? address : `${scheme}://${address}`;
  });
}

function commandsToTry(world: World, clients: readonly string[], { serve, ownCertificates }: NodeConfig): readonly string[] {
  const url = clients.find((each) => !each.startsWith("unix")) ?? clients[0] ?? "";
  const [, socket] = /^unixs?:(.*)$/s.exec(url) ?? [];
  const hasTls = /^(?:https|unixs):/.test(url);
  const certificate = serve.tls?.requireClientCert === true ? " --cert CERT.pem --key KEY.pem" : "";
  // A certificate of auto-tls has signed itself. So clients trust it by its own file.
  const own = ownCertificates.some(({ use }) => use === "client") ? serve.tls?.cert : undefined;
  const ca = typeof own === "string" && !own.includes("\n") ? path.relative(process.cwd(), own) : "CA.pem";
  const secrets = hasTls ? ` --cacert ${ca}${certificate}` : "";
  const endpoint = socket === undefined ? url.replace("http://", "") : `unix:${socket}`;
  const endpoints = endpoint === "127.0.0.1:2379" ? "" : ` --endpoints ${endpoint}`;
  const program = programName(world);
  return [
    `${program} put${endpoints}${secrets} greeting hello`,
    `${program} get${endpoints}${secrets} greeting`,
    socket === undefined
      ? `curl${secrets} ${url}/kv/greeting`
      : `curl${secrets} --unix-socket ${socket} ${hasTls ? "https" : "http"}://localhost/kv/greeting`,
  ];
}

/**
 * Returns the command with which this program was started, so that the examples work in the same
 * place.
 */
function programName({ environment }: World): string {
  const [, file = ""] = process.argv;
  const name = path.basename(file);
  const relative = path.relative(process.cwd(), file);
  if (name === "main.js") return `node ${relative}`;
  // npm puts the command on the PATH of this process only. Suggesting npx would download a package
  // of this name in any directory where it is not installed.
  return environment["npm_command"] === undefined ? name : relative;
}
