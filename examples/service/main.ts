/**
 * Stands in for your platform: it starts three replicas, balances requests
 * over them, and lets the page kill and restart them.
 *
 *   npm run service
 */
import { fork, type ChildProcess } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { request } from "node:http";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { pipeline } from "node:stream";
import express from "express";

const HOST = "127.0.0.1";
const NAMES = ["amber", "birch", "coral"];

/** The running replicas. Each has a port once it listens. */
const replicas = new Map<string, { child: ChildProcess; port?: number }>();

async function start(name: string): Promise<void> {
  const DATA_DIR = path.join(directory, name);
  const child = fork(new URL("replica.ts", import.meta.url), {
    env: { ...process.env, ...settings, NAME: name, DATA_DIR },
  });
  replicas.set(name, { child });
  child.on("exit", () => replicas.delete(name));
  const [{ port }] = (await once(child, "message")) as [AddressInfo];
  if (replicas.has(name)) replicas.set(name, { child, port });
}

async function kill(name: string): Promise<void> {
  const child = replicas.get(name)?.child;
  if (child?.kill("SIGKILL")) await once(child, "exit");
}

async function findPeerAddresses(): Promise<Record<string, string>> {
  const probes = NAMES.map(() => createServer().listen(0, HOST));
  await Promise.all(probes.map((probe) => once(probe, "listening")));
  const ports = probes.map((probe) => (probe.address() as AddressInfo).port);
  await Promise.all(probes.map((probe) => once(probe.close(), "close")));
  return Object.fromEntries(NAMES.map((n, i) => [n, `${HOST}:${ports[i]}`]));
}

const balancer = express();

balancer.get("/replicas", (_req, res) => {
  res.json(NAMES.map((name) => ({ name, isUp: replicas.has(name) })));
});

balancer.put("/replicas/:name", ({ params: { name } }, res) => {
  if (NAMES.includes(name) && !replicas.has(name)) void start(name);
  res.json({});
});

balancer.delete("/replicas/:name", async (req, res) => {
  await kill(req.params.name);
  res.json({});
});

let turn = 0;
balancer.use((req, res) => {
  const ports = [...replicas.values()].flatMap(({ port }) => port ?? []);
  const port = ports[turn++ % ports.length];
  if (port === undefined) return void res.sendStatus(503);
  const { method, url, headers } = req;
  const upstream = request({ host: HOST, port, method, path: url, headers });
  upstream.on("response", (reply) =>
    pipeline(reply, res.writeHead(reply.statusCode!, reply.headers), () => {}),
  );
  upstream.on("error", () => res.headersSent || res.sendStatus(502));
  req.pipe(upstream);
});

const server = balancer.listen(Number(process.env["PORT"] ?? 3000), HOST);
await once(server, "listening");

const MEMBERS = JSON.stringify(await findPeerAddresses());
const settings = { MEMBERS, SECRET: randomUUID() };
const directory = mkdtempSync(path.join(tmpdir(), "d-engine-service-"));
const events = ["SIGINT", "SIGTERM", "disconnect"];
const stopped = Promise.race(events.map((event) => once(process, event)));

void Promise.all(NAMES.map(start)).then(() => {
  const { port } = server.address() as AddressInfo;
  console.log(`Open http://${HOST}:${port}/ and press Ctrl+C to stop.`);
});

await stopped;
server.close().closeAllConnections();
await Promise.all(NAMES.map(kill));
rmSync(directory, { recursive: true, maxRetries: 5 });
if (process.connected) process.disconnect?.();
