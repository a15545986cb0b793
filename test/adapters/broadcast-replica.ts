/**
 * A replica of a chat application, with Socket.IO and a local cache that a channel invalidates. Its database is a file.
 *
 *   node broadcast-replica.ts OPTIONS        the options of Engine.open, as JSON
 */
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { Engine, type EngineOptions } from "d-engine";
import { createAdapter } from "d-engine/socket.io";
import { LRUCache } from "lru-cache";
import { Server } from "socket.io";
import { serveCommands, type CommonCommand } from "../support/process-cluster.ts";

export type ReplicaCommand =
  /** Replies with the port of Socket.IO. */
  | { readonly kind: "start" }
  | { readonly kind: "read"; readonly file: string }
  /** With `dies`, the replica is killed between the write and the invalidation. */
  | { readonly kind: "write"; readonly file: string; readonly text: string; readonly dies?: boolean }
  | CommonCommand;

const engine = await serveCommands(() => Engine.open(JSON.parse(process.argv[2] ?? "{}") as EngineOptions), handle);
const cache = new LRUCache<string, Promise<string>>({ max: 10_000, ttl: 600_000 });
const changes = engine.channel<string>("changes");

async function start(): Promise<number> {
  const subscription = changes.subscribe();
  await subscription.ready();
  void (async () => {
    for await (const event of subscription) {
      if (event.kind === "message") cache.delete(event.data);
      else cache.clear();
    }
  })().catch(() => cache.clear());

  const http = createServer().listen(0, "127.0.0.1");
  const io: Server = new Server(http, { adapter: createAdapter(engine, { onGap: () => io.local.emit("reload") }) });
  io.on("connection", (socket) => {
    socket.data = { user: socket.handshake.auth["user"] };
    void socket.join("lobby");
    socket.on("say", (text: unknown) => socket.to("lobby").emit("said", text));
    socket.on("who", (reply: (users: unknown) => void) => {
      io.fetchSockets().then(
        (sockets) => reply(sockets.map(({ data }) => data.user).toSorted()),
        (error) => reply(String(error)),
      );
    });
  });
  await once(http, "listening");
  return (http.address() as AddressInfo).port;
}

async function handle(command: ReplicaCommand): Promise<unknown> {
  switch (command.kind) {
    case "leader":
      await engine.waitReady({ timeoutMs: 60_000 });
      return { isLeader: engine.isLeader(), term: engine.leader()?.term };
    case "start":
      return start();
    case "read":
      if (!cache.has(command.file)) cache.set(command.file, readFile(command.file, "utf8"));
      return cache.get(command.file);
    case "write":
      await writeFile(command.file, command.text);
      if (command.dies === true) process.kill(process.pid, "SIGKILL");
      cache.delete(command.file);
      return changes.publish(command.file);
    case "close":
      return engine.close();
  }
}
