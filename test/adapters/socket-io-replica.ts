/**
 * A Socket.IO server and an emitter, on d-engine or on Redis.
 *
 *   node socket-io-replica.ts OPTIONS        the options of Engine.open or connect(), or { redisPort }, as JSON
 */
import { createRequire } from "node:module";
import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import type { SocketIoAdapter, SocketIoEmitter } from "d-engine/socket.io";
import { Redis } from "ioredis";
import { serveCommands, type CommonCommand } from "../support/process-cluster.ts";
import { listen } from "./socket-io-scenarios.ts";

export type SocketIoCommand =
  | { readonly kind: "port" }
  /** Replies with the number of sockets, acknowledgments, other servers and rooms, or for each with "failed". */
  | { readonly kind: "ask"; readonly namespace?: string; readonly timeoutMs?: number }
  /** Replies at once, and then blocks the application's thread. */
  | { readonly kind: "block"; readonly ms: number }
  | { readonly kind: "burst"; readonly events: number; readonly bytes: number; readonly from: "server" | "emitter" }
  | { readonly kind: "inflate"; readonly bytes: number }
  | { readonly kind: "use the emitter" }
  | CommonCommand;

const options = JSON.parse(process.argv[2]!);

async function open(): Promise<{ readonly adapter: unknown; readonly emitter: SocketIoEmitter }> {
  if (options.redisPort !== undefined) {
    const connect = (): Redis => new Redis({ host: "127.0.0.1", port: options.redisPort });
    const { Emitter } = createRequire(`${process.env["REDIS_STORES"]}/`)("@socket.io/redis-emitter");
    return { adapter: createRedisAdapter(connect(), connect()), emitter: new Emitter(connect()) };
  }
  const { Engine, connect } = await import("d-engine");
  const adapters = await import("d-engine/socket.io");
  const client = await (options.endpoints === undefined ? Engine.open(options) : connect(options));
  return { adapter: adapters.createAdapter(client), emitter: adapters.createEmitter(client) };
}

const { server, port, emitter } = await serveCommands(async () => {
  const { adapter, emitter: opened } = await open();
  return { ...(await listen(adapter)), emitter: opened };
}, handle);
for (const namespace of [server.of("/"), server.of(/^\/document/)])
  namespace.on("connection", (socket) => {
    void socket.join(["all", socket.handshake.auth["user"]]);
    if (socket.nsp.listenerCount("count") === 0) socket.nsp.on("count", (reply) => reply());
  });
server.on("relay", (text) => server.local.emit("event", text));

async function handle(command: SocketIoCommand): Promise<unknown> {
  switch (command.kind) {
    case "port":
      return port;
    case "ask": {
      const namespace = server.of(command.namespace ?? "/");
      const timed = namespace.timeout(command.timeoutMs ?? 30_000);
      const rooms = (namespace.adapter as Partial<Pick<SocketIoAdapter, "allRooms">>).allRooms?.().then((names) => [...names]);
      const requests: (Promise<{ length: number }> | undefined)[] = [
        timed.fetchSockets(),
        timed.emitWithAck("ask"),
        namespace.serverSideEmitWithAck("count"),
        rooms,
      ];
      return Promise.all(
        requests.map((request) =>
          request?.then(
            ({ length }) => length,
            () => "failed",
          ),
        ),
      );
    }
    case "block":
      return void setTimeout(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, command.ms));
    case "burst":
      for (let at = 0; at < command.events; at++)
        void (command.from === "server" ? server : emitter)
          .to(at % 100 === 0 ? "all" : `user-${at}`)
          .emit("event", at, "x".repeat(command.bytes));
      return undefined;
    case "inflate":
      for (const socket of server.sockets.sockets.values()) socket.data = "x".repeat(command.bytes);
      return undefined;
    case "use the emitter":
      void emitter.emit("event", "everyone", Buffer.from([1, 2]));
      void emitter.to("all").except(["bob"]).compress(false).emit("event", "except bob");
      void emitter.in(["ann", "bob"]).socketsJoin("pair");
      void emitter.to("ann").socketsLeave(["pair"]);
      void emitter.to("pair").emit("event", "pair");
      void emitter.of("document").emit("event", "another namespace");
      void emitter.serverSideEmit("relay", "relayed");
      void emitter.emit("event", "last");
      return void emitter.to("bob").disconnectSockets();
    case "leader":
    case "close":
      throw new Error(`${command.kind} is not supported`);
  }
}
