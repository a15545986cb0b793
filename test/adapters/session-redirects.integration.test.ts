/** A browser follows a redirect as soon as it has the headers, to a process that has just read the old session. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { get, type IncomingHttpHeaders } from "node:http";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { Engine } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";
import express from "express";
import session from "express-session";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

async function listen(context: TestContext, engine: Engine): Promise<number> {
  const app = express();
  app.use(session({ store: createExpressSessionStore(engine), secret: "a test's", resave: false, saveUninitialized: false }));
  app.get("/", (request, response) => void response.set("note", (request.session as { note?: string }).note).end());
  app.get("/:style/:note", (request, response) => {
    Object.assign(request.session, { note: request.params.note });
    if (request.params.style === "awaited") return void request.session.save(() => response.redirect("/"));
    if (request.params.style === "unawaited") request.session.save();
    response.redirect("/");
  });
  const server = app.listen(0, "127.0.0.1");
  context.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

function fetchHeaders(port: number, path: string, cookie: string): Promise<IncomingHttpHeaders> {
  return new Promise((resolve, reject) => {
    get({ host: "127.0.0.1", port, path, headers: { cookie } }, (response) => resolve(response.resume().headers)).on(
      "error",
      reject,
    );
  });
}

test("the request after a redirect sees the session, on any replica or attached engine", async (context) => {
  const bootstrap = await freeAddresses(["a", "b"]);
  const members = Object.entries(bootstrap).map(([name, address]) => ({
    name,
    bootstrap,
    peer: { listen: address },
    dataDir: temporaryDirectory(),
    timeoutMs: 60_000,
  }));
  const engines = [...(await Promise.all(members.map((options) => Engine.open(options)))), await Engine.open(members[0])];
  context.after(() => Promise.all(engines.map((engine) => engine.close())));
  const ports = await Promise.all(engines.map((engine) => listen(context, engine)));
  let cookie = "";
  for (const style of ["implicit", "unawaited", "awaited"])
    for (let round = 0; round < 15; round++) {
      const headers = await fetchHeaders(ports[round % 3]!, `/${style}/${round}`, cookie);
      cookie ||= headers["set-cookie"]![0]!.split(";")[0]!;
      for (const { note } of await Promise.all(ports.map((port) => fetchHeaders(port, "/", cookie))))
        assert.equal(note, String(round), style);
    }
});
