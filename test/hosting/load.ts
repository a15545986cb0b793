/** The platform's load balancer and the example's users. They remember everything that was acknowledged. */
import assert from "node:assert/strict";
import { Agent, request } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { io } from "socket.io-client";
import { until } from "../../src/host/test/until.ts";
import type { Container } from "./hosts.ts";

export const HTTP_PORT = 8080;
/** The load generator and up to six replicas, whose code is never warm, share as few as two cores. */
const REQUESTS_PER_SECOND = 25;
/** How long the load balancer holds a request while it has no replica, and waits for a response. */
const REQUEST_TIMEOUT_MS = 30_000;

interface User {
  readonly name: string;
  /** As the load balancer reports it, so that each user has a rate limit of their own. */
  readonly address: string;
  cookie: string;
}

interface Reply {
  readonly status: number;
  readonly body: string;
  readonly cookie: string | undefined;
}

const agent = new Agent({ keepAlive: true, timeout: 4_000, maxSockets: 100 });

export function send({ ipv4 }: Container, path: string, user?: User, body?: object): Promise<Reply> {
  const headers = { "content-type": "application/json", cookie: user?.cookie ?? "", "x-forwarded-for": user?.address ?? "" };
  const options = { host: ipv4, port: HTTP_PORT, path, method: body === undefined ? "GET" : "POST", headers, agent };
  return new Promise((resolve, reject) => {
    request({ ...options, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) }, (response) => {
      const cookie = response.headers["set-cookie"]?.[0]?.split(";")[0];
      text(response).then((received) => resolve({ status: response.statusCode!, body: received, cookie }), reject);
    })
      .on("error", reject)
      .end(JSON.stringify(body));
  });
}

export class Load {
  /** The replicas that get new requests. */
  targets: readonly Container[] = [];
  readonly failures: string[] = [];
  readonly latenciesMs: number[] = [];
  readonly users: User[] = [];
  readonly orders: { readonly user: User; readonly id: string }[] = [];
  readonly #inFlight = new Set<Promise<void>>();
  #timer: NodeJS.Timeout | undefined;
  #count = 0;

  /** The rate does not depend on the responses, so a pause shows in every request that it delays. */
  start(): void {
    const [startedAt, first] = [performance.now(), this.#count];
    this.#timer = setInterval(() => {
      while (this.#count < first + ((performance.now() - startedAt) * REQUESTS_PER_SECOND) / 1_000) {
        const issuedAt = performance.now();
        const pending = this.#act(this.#count++).then(
          () => void this.latenciesMs.push(performance.now() - issuedAt),
          (error: unknown) => void this.failures.push(String(error)),
        );
        this.#inFlight.add(pending);
        void pending.then(() => this.#inFlight.delete(pending));
      }
    }, 10);
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await Promise.all(this.#inFlight);
  }

  async #act(number: number): Promise<void> {
    const user = this.users[(number * 7) % this.users.length];
    if (user === undefined || number % 13 === 0) {
      const added = { name: `user${number}`, address: `198.18.${(number >> 8) & 255}.${number & 255}`, cookie: "" };
      added.cookie = (await this.#forward(number, "/login", added, { user: added.name })).cookie!;
      this.users.push(added);
    } else if (number % 5 === 0) {
      const { id } = JSON.parse((await this.#forward(number, "/orders", user, { item: "teapot" })).body) as { id: string };
      this.orders.push({ user, id });
    } else await this.#forward(number, "/me", user);
  }

  /** Repeats no request that a replica may have received. */
  async #forward(number: number, path: string, user: User, body?: object): Promise<Reply> {
    for (const deadline = performance.now() + REQUEST_TIMEOUT_MS; this.targets.length === 0; await sleep(100))
      assert.ok(performance.now() < deadline, `${path}: no replica is ready`);
    const target = this.targets[number % this.targets.length]!;
    const reply = await send(target, path, user, body).catch((error: unknown) =>
      assert.fail(`${target.name} ${path}: ${String(error)}`),
    );
    assert.ok(reply.status < 300, `${target.name} ${path}: ${reply.status} ${reply.body.slice(0, 300)}`);
    return reply;
  }

  /** Checks that every order is stored, and that its job has run. */
  async checkOrders(): Promise<void> {
    for (const [at, { user, id }] of this.orders.entries())
      await until(async () => {
        const { status, body } = await send(this.targets[at % this.targets.length]!, `/orders/${id}`, user);
        assert.equal(status, 200, `order ${id} of ${user.name} was lost`);
        return body.includes("shippedBy") || (await sleep(250, false));
      });
  }

  async checkSessions(): Promise<void> {
    for (const [at, user] of this.users.entries()) {
      const { body } = await send(this.targets[at % this.targets.length]!, "/me", user);
      assert.ok(body.includes(`"${user.name}"`), `the session of ${user.name} was lost: ${body}`);
    }
  }

  /** Checks that an order on one replica reaches a browser on another. */
  async checkBroadcast(): Promise<void> {
    await until(() => this.users.length > 0);
    const [user, [first, second]] = [this.users.at(-1)!, this.targets];
    const url = `http://${first!.ipv4}:${HTTP_PORT}`;
    const socket = io(url, { transports: ["websocket"], extraHeaders: { cookie: user.cookie }, forceNew: true });
    const items: string[] = [];
    socket.on("ordered", ({ item }: { readonly item: string }) => items.push(item));
    try {
      await until(() => socket.connected);
      await send(second!, "/orders", user, { item: "kettle" });
      await until(() => items.includes("kettle"));
    } finally {
      socket.close();
    }
  }
}
