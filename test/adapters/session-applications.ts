/** The same application on express-session and on @fastify/session, and a browser for it. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import fastifyCookie from "@fastify/cookie";
import fastifySession, { type SessionStore } from "@fastify/session";
import express from "express";
import expressSession, { type Store } from "express-session";
import { fastify } from "fastify";

export const MAX_AGE_MS = 1_000_000;
const SETTINGS = {
  secret: "s".repeat(32),
  saveUninitialized: false,
  rolling: true,
  cookie: { maxAge: MAX_AGE_MS, secure: false },
};

/**
 * "remember" changes only the cookie. "slow" changes the session after the application's `pause` has resolved,
 * and "wait" does not.
 */
export type Action = "view" | "count" | "login" | "logout" | "remember" | "rememberAndCount" | "slow" | "wait";

export interface Application {
  readonly url: string;
  close(): Promise<unknown>;
}

interface Data {
  user?: string;
  count?: number;
  cookie: { readonly originalMaxAge: number | null };
}

type Pause = () => Promise<void>;

async function change(data: Data, action: Action, pause: Pause | undefined): Promise<object> {
  if (action === "slow" || action === "wait") await pause!();
  if (action === "login") data.user = "ann";
  if (action === "count" || action === "rememberAndCount" || action === "slow") data.count = (data.count ?? 0) + 1;
  return { user: data.user, count: data.count, maxAge: Math.round(data.cookie.originalMaxAge! / MAX_AGE_MS) };
}

export async function startExpress(store: Store, pause?: Pause, rolling = true): Promise<Application> {
  const app = express().use(expressSession({ ...SETTINGS, store, rolling, resave: false }));
  app.post("/:action", async (request, response) => {
    const action = request.params.action as Action;
    if (action === "login" || action === "logout") {
      const method = action === "login" ? "regenerate" : "destroy";
      assert.ifError(await new Promise((resolve) => request.session[method](resolve)));
    }
    if (action.startsWith("remember")) request.session.cookie.maxAge = 3 * MAX_AGE_MS;
    response.json(action === "logout" ? {} : await change(request.session, action, pause));
  });
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    close: () => (server.closeAllConnections(), once(server.close(), "close")),
  };
}

export async function startFastify(store: SessionStore, pause?: Pause): Promise<Application> {
  const app = fastify({ forceCloseConnections: true });
  await app.register(fastifyCookie).register(fastifySession, { ...SETTINGS, store });
  app.post<{ Params: { action: Action } }>("/:action", async (request) => {
    const { action } = request.params;
    if (action === "logout") return await request.session.destroy().then(() => ({}));
    if (action === "login") await request.session.regenerate();
    if (action.startsWith("remember")) request.session.options({ maxAge: 3 * MAX_AGE_MS });
    return await change(request.session, action, pause);
  });
  return { url: await app.listen({ host: "127.0.0.1", port: 0 }), close: () => app.close() };
}

/** Keeps its cookie even after that has expired or been cleared, as a thief would. */
export class Browser {
  cookie: string;

  constructor(cookie = "") {
    this.cookie = cookie;
  }

  async send(url: string, action: Action): Promise<Omit<Data, "cookie">> {
    const response = await fetch(`${url}/${action}`, { method: "POST", headers: { cookie: this.cookie } });
    const text = await response.text();
    assert.equal(response.status, 200, text);
    this.cookie = /^[^=]+=[^;]+/.exec(response.headers.get("set-cookie") ?? "")?.[0] ?? this.cookie;
    return JSON.parse(text) as Data;
  }
}
