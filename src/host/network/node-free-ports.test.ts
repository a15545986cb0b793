import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { freePorts } from "./node-free-ports.ts";

void test("free ports can all be bound simultaneously and differ each time", async (context) => {
  const ports = [...(await freePorts(10)), ...(await freePorts(10))];
  assert.equal(new Set(ports).size, 20);
  for (const port of ports) {
    const server = createServer().listen(port, "127.0.0.1");
    context.after(() => server.close());
    await once(server, "listening");
  }
});
