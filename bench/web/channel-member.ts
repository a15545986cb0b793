/**
 * A replica that broadcasts through its engine or through Redis, with the same application code for both.
 *
 *   node channel-member.ts OPTIONS        the options of Engine.open, as JSON
 */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import { Engine, type EngineOptions } from "d-engine";
import { createAdapter } from "d-engine/socket.io";
import { Redis } from "ioredis";
import { Server } from "socket.io";
import { serveCommands, type CommonCommand } from "../../test/support/process-cluster.ts";
import { median } from "../report.ts";

export type Side = "d-engine" | "Redis";
export type ChannelRequest =
  /** Replies with the port of each side's Socket.IO server. */
  | { readonly kind: "start"; readonly redisPort: number }
  /** Publishes `count` messages, and replies when those of all `publishers` have arrived. */
  | { readonly kind: "flood"; readonly side: Side; readonly count: number; readonly publishers: number }
  /** Publishes one message per millisecond. */
  | { readonly kind: "pace"; readonly side: Side; readonly count: number }
  /** Replies with the median latency of the paced messages since the last such request, in microseconds. */
  | { readonly kind: "latency" }
  | { readonly kind: "emit"; readonly side: Side; readonly count: number }
  | CommonCommand;

interface Message {
  readonly sentAtUs: number;
  readonly text: string;
}

/** With the other field, 200 bytes of JSON. */
const TEXT = "x".repeat(163);
/** The number of publishes that a replica awaits together. */
const BURST = 1_000;
/** How many of its messages a replica may be ahead of the average of all. Both products drop subscribers that fall behind. */
const LEAD_MAX = 4 * BURST;

const nowUs = (): number => Number(process.hrtime.bigint() / 100n) / 10;
const publishers = {} as Record<Side, (channel: string, message: Message) => Promise<unknown>>;
const servers = {} as Record<Side, Server>;
let latencies: number[] = [];
let received = 0;
let awaited = { count: Number.POSITIVE_INFINITY, resolve: () => {} };

function onMessage({ sentAtUs }: Message, channel: string): void {
  if (channel !== "flood") latencies.push(nowUs() - sentAtUs);
  else if (++received === awaited.count) awaited.resolve();
}

const untilReceived = (count: number): Promise<void> =>
  received >= count ? Promise.resolve() : new Promise((resolve) => (awaited = { count, resolve }));

const engine = await serveCommands(() => Engine.open(JSON.parse(process.argv[2] ?? "{}") as EngineOptions), handleRequest);

async function start(port: number): Promise<Record<Side, number>> {
  const names = ["flood", engine.name];
  const channels = new Map(["flood", "n2"].map((name) => [name, engine.channel<Message>(name)]));
  publishers["d-engine"] = (name, message) => channels.get(name)!.publish(message);
  for (const name of names) {
    const subscription = engine.channel<Message>(name).subscribe();
    await subscription.ready();
    void (async () => {
      for await (const event of subscription) {
        if (event.kind === "message") onMessage(event.data, name);
        else if (received > 0) throw new Error("messages were lost");
      }
    })();
  }
  // Pipelining makes ioredis publish several times faster.
  const redis = (enableAutoPipelining: boolean): Redis => new Redis({ host: "127.0.0.1", port, enableAutoPipelining });
  const [pipelined, direct, subscriber] = [redis(true), redis(false), redis(false)];
  publishers.Redis = (name, message) => (name === "flood" ? pipelined : direct).publish(name, JSON.stringify(message));
  subscriber.on("message", (name: string, text: string) => onMessage(JSON.parse(text) as Message, name));
  await subscriber.subscribe(...names);

  const listen = async (side: Side, adapter: (namespace: never) => unknown): Promise<number> => {
    const http = createServer().listen(0, "127.0.0.1");
    servers[side] = new Server(http, { adapter: adapter as never });
    await once(http, "listening");
    return (http.address() as AddressInfo).port;
  };
  return {
    "d-engine": await listen("d-engine", createAdapter(engine)),
    Redis: await listen("Redis", createRedisAdapter(redis(true), redis(false))),
  };
}

async function handleRequest(request: ChannelRequest): Promise<unknown> {
  switch (request.kind) {
    case "leader":
      await engine.waitReady({ timeoutMs: 60_000 });
      return { isLeader: engine.isLeader(), term: engine.leader()?.term };
    case "start":
      return start(request.redisPort);
    case "flood": {
      const { side, count, publishers: total } = request;
      // Messages of this round may have arrived before this request.
      const before = received - (received % (count * total));
      for (let sent = 0; sent < count; sent += BURST) {
        await untilReceived(before + (sent - LEAD_MAX) * total);
        await Promise.all(Array.from({ length: BURST }, () => publishers[side]("flood", { sentAtUs: 1e13, text: TEXT })));
      }
      return untilReceived(before + count * total);
    }
    case "pace":
      for (let sent = 0, startedAt = performance.now(); sent < request.count; sent++) {
        // A timer takes slightly more than a millisecond, so about every tenth message does not wait.
        if (performance.now() < startedAt + sent) await sleep(1);
        await publishers[request.side]("n2", { sentAtUs: nowUs(), text: TEXT });
      }
      return undefined;
    case "latency": {
      const p50Us = median(latencies);
      latencies = [];
      return p50Us;
    }
    case "emit":
      for (let sent = 0; sent < request.count; sent++) servers[request.side].emit("message", { sentAtUs: 1e13, text: TEXT });
      return undefined;
    case "close":
      return engine.close();
  }
}
