/** A browser follows a redirect as soon as it has the headers, to a process that has just read the old session. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, get, type IncomingHttpHeaders, type ServerResponse } from "node:http";
import * as http2 from "node:http2";
import type { AddressInfo, Server, Socket } from "node:net";
import { test, type TestContext } from "node:test";
import { Engine, type EngineOptions } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";
import express, { type Request, type RequestHandler } from "express";
import session from "express-session";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

function sessionsOf(engine: Engine): RequestHandler {
  const store = createExpressSessionStore(engine);
  return session({ store, secret: "a test's", resave: false, saveUninitialized: false, unset: "destroy" });
}

async function portOf(server: Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

function listen(context: TestContext, engine: Engine): Promise<number> {
  const app = express();
  app.use(sessionsOf(engine));
  app.get("/", (request, response) => void response.set("note", (request.session as { note?: string }).note).end());
  app.get("/:style/:note", (request, response) => {
    Object.assign(request.session, { note: request.params.note });
    if (request.params.style === "awaited") return void request.session.save(() => response.redirect("/"));
    if (request.params.style === "unawaited") request.session.save();
    if (request.params.style === "destroyed") request.session.destroy(() => {});
    if (request.params.style === "unset") Object.assign(request, { session: null });
    if (request.params.style === "plain") response.writeHead(302, { location: "/" }).end("Found");
    else response.redirect("/");
  });
  const server = createServer(app);
  context.after(() => server.close().closeAllConnections());
  return portOf(server);
}

function fetchHeaders(port: number, path: string, cookie: string): Promise<IncomingHttpHeaders> {
  return new Promise((resolve, reject) => {
    get({ host: "127.0.0.1", port, path, headers: { cookie } }, (response) => resolve(response.resume().headers)).on(
      "error",
      reject,
    );
  });
}

async function pairOptions(): Promise<EngineOptions[]> {
  const bootstrap = await freeAddresses(["a", "b"]);
  return Object.entries(bootstrap).map(([name, address]) => ({
    name,
    bootstrap,
    peer: { listen: address },
    dataDir: temporaryDirectory(),
    timeoutMs: 60_000,
  }));
}

/** @guarantee sessions */
test("the request after a redirect sees the session, on any replica or attached engine", async (context) => {
  const members = await pairOptions();
  const engines = [...(await Promise.all(members.map((options) => Engine.open(options)))), await Engine.open(members[0])];
  context.after(() => Promise.all(engines.map((engine) => engine.close())));
  const ports = await Promise.all(engines.map((engine) => listen(context, engine)));
  for (const style of ["implicit", "unawaited", "awaited", "plain"])
    for (let round = 0; round < 6; round++) {
      let cookie = "";
      const logout = round % 2 === 0 ? "destroyed" : "unset";
      for (const path of [`/${style}/new`, `/${style}/changed`, `/${logout}/undefined`]) {
        const headers = await fetchHeaders(ports[round % 3]!, path, cookie);
        cookie ||= headers["set-cookie"]![0]!.split(";")[0]!;
        for (const { note } of await Promise.all(ports.map((port) => fetchHeaders(port, "/", cookie))))
          assert.equal(note, path.split("/")[2], path);
      }
    }
});

test("a pending save holds back neither a stream nor an upgrade", { timeout: 50_000 }, async (context) => {
  // A save stays pending until the second member has started.
  const members = await pairOptions();
  const engine = await Engine.open(members[0]);
  context.after(async () => {
    const second = await Engine.open(members[1]);
    await engine.close();
    await second.close();
  });
  const sessions = sessionsOf(engine);
  const afterSave = (request: object, response: object, respond: () => unknown): void =>
    void sessions(request as Request, response as never, () => {
      (request as Request).session.save();
      respond();
    });
  const server = createServer((request, response) =>
    afterSave(request, response, () => (request.url === "/write" ? response.write("data") : response.flushHeaders())),
  ).on("upgrade", (request, socket) => {
    context.after(() => socket.destroy());
    afterSave(request, {}, () => socket.write("HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: a\r\n\r\n"));
  });
  context.after(() => server.close().closeAllConnections());
  const port = await portOf(server);
  for (const path of ["/write", "/flush"]) await fetchHeaders(port, path, "");
  const [, socket] = await once(get({ host: "127.0.0.1", port, headers: { connection: "upgrade", upgrade: "a" } }), "upgrade");
  (socket as Socket).destroy();
});

test("over HTTP/2, a response ends only once its session is saved", async (context) => {
  const dataDir = temporaryDirectory();
  const engines = [await Engine.open({ dataDir }), await Engine.open({ dataDir })] as const;
  context.after(() => Promise.all(engines.map((engine) => engine.close())));
  const sessions = sessionsOf(engines[0]);
  const server = http2.createServer((request: object, response: object) => {
    void sessions(request as Request, response as never, () => {
      Object.assign((request as Request).session, { note: "new" });
      (response as ServerResponse).writeHead(302, { location: "/" }).end("Found");
    });
  });
  const client = http2.connect(`http://127.0.0.1:${await portOf(server)}`);
  context.after(() => client.close(() => server.close()));
  const port = await listen(context, engines[1]);
  const stream = client.request();
  const [[headers]] = await Promise.all([once(stream, "response"), once(stream.resume(), "end")]);
  const cookie = (headers as IncomingHttpHeaders)["set-cookie"]![0]!.split(";")[0]!;
  assert.equal((await fetchHeaders(port, "/", cookie))["note"], "new");
});
