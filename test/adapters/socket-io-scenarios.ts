/** Generates operations on Socket.IO servers, runs them, and records what real clients observe. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import * as fc from "fast-check";
import { Server, type ServerOptions, type Socket } from "socket.io";
import { io, type Socket as ClientSocket } from "socket.io-client";
import { waitUntil } from "./replicas.ts";

const CLIENTS = 5;
const NAMESPACES = ["/", "/admin"] as const;

/** Each is created anew for every emit, which then changes it. */
const PAYLOADS: readonly (() => Record<string, unknown>)[] = [
  () => ({ text: "é😀", nested: [1, null, { deep: true }] }),
  () => ({ bytes: Buffer.from([0, 255]), list: [{ more: Uint8Array.of(1, 2, 3).subarray(1) }] }),
  () => ({ at: new Date(1e12), custom: { toJSON: () => "converted" } }),
  () => ({ large: Buffer.alloc(200_000, 7), at: new Date(0) }),
];

interface Operation {
  readonly kind: string;
  /** Also selects the server. */
  readonly client: number;
  readonly namespace: string;
  readonly to: string[];
  readonly except: string[];
  readonly room: string;
  readonly payload: number;
}
type Scenario = readonly Operation[];

const room = fc.constantFrom("red", "green", "blue");
const operation: fc.Arbitrary<Operation> = fc.record({
  kind: fc.constantFrom(
    ...["emit", "emit", "emit from a socket", "emit and leave", "emit, then directly", "join", "join", "leave"],
    ...["socketsJoin", "socketsLeave", "emitWithAck", "fetchSockets", "serverSideEmit", "disconnectSockets"],
  ),
  client: fc.nat(CLIENTS - 1),
  namespace: fc.constantFrom(...NAMESPACES),
  to: fc.uniqueArray(room, { maxLength: 2 }),
  except: fc.uniqueArray(room, { maxLength: 1 }),
  room,
  payload: fc.nat(PAYLOADS.length - 1),
});

export async function generateScenarios(seed: number, count: number): Promise<readonly Scenario[]> {
  return await fc.sample(fc.array(operation, { minLength: 40, maxLength: 40 }), { seed, numRuns: count });
}

export async function listen(
  adapter: unknown,
  options: Partial<ServerOptions> = {},
): Promise<{ readonly server: Server; readonly port: number }> {
  const http = createServer().listen(0, "127.0.0.1");
  const server = new Server(http, (adapter === undefined ? options : { ...options, adapter }) as ServerOptions);
  await once(http, "listening");
  return { server, port: (http.address() as AddressInfo).port };
}

/** Runs a scenario on three servers with these adapters, or without any on one. Returns all observations. */
export async function observe(
  scenario: Scenario,
  adapters: readonly unknown[] | undefined,
): Promise<Record<"events" | "results", object>> {
  const servers = await Promise.all((adapters ?? [undefined]).map((adapter) => listen(adapter)));
  const serverOf = (client: number): (typeof servers)[number] => servers[client % servers.length]!;
  const events: Record<string, unknown[]> = {};
  const results: unknown[] = [];
  const sockets = new Map<string, Socket>();
  const clients = new Map<string, ClientSocket>();
  try {
    for (const { server } of servers)
      for (const name of NAMESPACES) {
        server.of(name).on("echo", (payload, reply) => reply(payload));
        server.of(name).on("connection", (socket) => {
          socket.data = { name: socket.handshake.auth["name"], since: new Date(0) };
          sockets.set(socket.data.name, socket);
        });
      }
    const connect = async (client: number, namespace: string): Promise<void> => {
      const name = namespace + client;
      const url = `http://127.0.0.1:${serverOf(client).port}${namespace}`;
      const socket = io(url, { auth: { name }, transports: ["websocket"], forceNew: true, reconnection: false });
      clients.set(name, socket);
      socket.on("event", (...args) => (events[name] ??= []).push(args)).on("ask", (payload, reply) => reply([name, payload]));
      socket.on("barrier", (reply) => reply());
      await new Promise<void>((resolve) => socket.once("connect", resolve));
    };
    for (const name of NAMESPACES) {
      await Promise.all(Array.from({ length: CLIENTS }, (_, client) => connect(client, name)));
      for (const { server } of servers) await waitUntil(async () => (await server.of(name).fetchSockets()).length === CLIENTS);
    }
    for (const [step, { kind, client, to, except, room: target, payload: at, ...rest }] of scenario.entries()) {
      const namespace = serverOf(client).server.of(rest.namespace);
      const socket = sockets.get(rest.namespace + client)!;
      const selection = namespace.to(to).except(except);
      const payload = PAYLOADS[at]!();
      if (kind === "emit") selection.emit("event", step, payload);
      else if (kind === "emit from a socket") socket.to(to).except(except).emit("event", step, payload);
      else if (kind === "emit and leave") {
        void socket.join(target);
        namespace.to(target).emit("event", step, payload);
        void socket.leave(target);
      } else if (kind === "emit, then directly") {
        namespace.emit("event", step, payload);
        socket.emit("event", step, "direct");
      } else if (kind === "join" || kind === "leave") void socket[kind](target);
      else if (kind === "socketsJoin" || kind === "socketsLeave") selection[kind](target);
      else if (kind === "disconnectSockets") namespace.to(target).except(except).disconnectSockets();
      else if (kind === "emitWithAck") results.push(sorted(await selection.timeout(5_000).emitWithAck("ask", payload)));
      else if (kind === "fetchSockets")
        results.push(
          sorted(
            (await selection.fetchSockets()).map(({ id, data, rooms }) => [
              data.name,
              data,
              sorted([...rooms].filter((each) => each !== id)),
            ]),
          ),
        );
      else {
        // A lone server has nobody to ask, so this stands for the other two.
        const message = { step, text: "é", nested: [null] };
        results.push(adapters === undefined ? [message, message] : await namespace.serverSideEmitWithAck("echo", message));
      }
      payload["changedLater"] = true;
      // Once every server has responded, it has carried out the operation.
      await namespace.fetchSockets();
      if (kind !== "disconnectSockets") continue;
      // Redis' adapter disconnects even local sockets only after a round trip, so the first result may still have them.
      const names = new Set((await namespace.fetchSockets()).map(({ data }) => data.name));
      results.push(sorted([...names]));
      for (let each = 0; each < CLIENTS; each++) {
        if (names.has(rest.namespace + each)) continue;
        await waitUntil(() => clients.get(rest.namespace + each)!.disconnected);
        await connect(each, rest.namespace);
      }
    }
    for (const name of NAMESPACES)
      assert.equal((await servers[0]!.server.of(name).timeout(5_000).emitWithAck("barrier")).length, CLIENTS);
    return { events, results };
  } finally {
    for (const client of clients.values()) client.close();
    for (const { server } of servers) await server.close();
  }
}

function sorted<T>(items: readonly T[]): T[] {
  const keyOf = (item: T): string => String(Array.isArray(item) ? item[0] : item);
  return items.toSorted((a, b) => keyOf(a).localeCompare(keyOf(b)));
}
