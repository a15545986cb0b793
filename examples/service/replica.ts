/**
 * One replica of the ticket shop: a cluster member that also serves HTTP.
 *
 *   node replica.js NAME DIRECTORY '{"n1":"127.0.0.1:2381","n2":"127.0.0.1:2382","n3":...}'
 *
 *   POST /tickets/SHOW/USER   buys a ticket
 *   GET /metrics              returns Prometheus metrics
 */
import { once } from "node:events";
import { createServer, type OutgoingHttpHeaders } from "node:http";
import type { AddressInfo } from "node:net";
import { Engine, EngineError } from "d-engine";
import { serve } from "d-engine/server";
import { campaignForFrontDesk, startBackgroundWork, TTL_MS } from "./background-work.ts";
import { createShop, sell } from "./shop.ts";

type Reply = readonly [status: number, text: string, headers?: OutgoingHttpHeaders];

const [name = "", dataDir = "", members = "{}"] = process.argv.slice(2);
const bootstrap = JSON.parse(members) as Record<string, string>;
const engine = await Engine.open({ name, dataDir, bootstrap, peer: { listen: bootstrap[name] ?? "" } });
await engine.waitReady({ timeoutMs: 60_000 });
const shop = createShop(engine);
const flags = await shop.client.view({ prefix: "flags/" });

async function handleRequest(request: string): Promise<Reply> {
  if (request === "GET /metrics") return [200, await engine.metrics()];
  const [, show, user] = /^POST \/tickets\/(\w{1,40})\/(\w{1,40})$/.exec(request) ?? [];
  if (show === undefined || user === undefined) return [404, "not found"];
  if (flags.get("flags/sale")?.text() !== "open") return [403, "the sale is not open"];
  const { allowed, retryAfterMs } = await shop.requests.consume(user);
  if (!allowed) return [429, "too many requests", { "retry-after": String(Math.ceil(retryAfterMs / 1_000)) }];
  return (await sell(shop, { show, user })) ? [201, "sold"] : [409, "sold out"];
}

function toErrorReply(error: unknown): Reply {
  // A sale is idempotent (one ticket per user), so it is safe to retry after an unknown outcome.
  if (EngineError.is(error) && (error.isRetryable || error.mayHaveApplied)) return [503, "please try again"];
  console.error(error);
  return [500, "failed"];
}

const http = createServer(({ method, url }, response) => {
  handleRequest(`${method} ${url}`)
    .catch(toErrorReply)
    .then(([status, text, headers]) => response.writeHead(status, { "content-type": "text/plain", ...headers }).end(text))
    .catch(console.error);
}).listen(0, "127.0.0.1");
await once(http, "listening");
const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}`;

// The client port, for tools and services that are not cluster members.
const server = await serve(engine, { listen: "127.0.0.1:0" });
await shop.client.register(`replicas/${name}`, url, { ttlMs: TTL_MS });
startBackgroundWork(shop);
campaignForFrontDesk(shop, url).catch(console.error);
console.log(server.addresses[0]);

await Promise.race(["SIGTERM", "SIGINT", "disconnect"].map((event) => once(process, event)));
await once(http.close(), "close");
await server.close();
// Releases the background work and the front desk to other replicas, and deregisters this one.
await engine.close();
if (process.connected) process.disconnect();
