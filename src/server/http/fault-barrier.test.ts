import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, get, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { InvariantError } from "../../core/assert.ts";
import { until } from "../../host/test/until.ts";
import { BodyBudget } from "./body-budget.ts";
import { readHttp1Request } from "./http-call.ts";
import { ResponseBacklogBudget } from "./response-backlog.ts";

test("a second response to an HTTP/1.1 request is reported and closes only that connection", async (context) => {
  const faults: unknown[] = [];
  const memory = {
    bodies: new BodyBudget(100, 100),
    responses: new ResponseBacklogBudget(100),
    onInternalError: (error: unknown) => faults.push(error),
  };
  const server = createServer((request, response) =>
    readHttp1Request(request, response, memory, (call) => {
      if (call.path === "/twice") call.writeHead(200, {});
      call.respond(200, {}, "ok");
    }),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  const target = { host: "127.0.0.1", port: (server.address() as AddressInfo).port, agent: false };

  const broken = get({ ...target, path: "/twice" }, (response) => response.on("error", () => {}).resume()).on("error", () => {});
  await until(() => faults.length > 0 && broken.destroyed);
  assert.ok(faults[0] instanceof InvariantError);

  const [response] = (await once(get(target), "response")) as [IncomingMessage];
  assert.equal(response.resume().statusCode, 200);
});
