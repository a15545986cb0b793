import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";
import { freePorts } from "../../../host/network/node-free-ports.ts";
import { until } from "../../../host/test/until.ts";
import { Engine } from "../../../index.ts";

test("a joining node logs the problem of each address once, although they alternate", async (context) => {
  const [own, refusing, closing] = await freePorts(3);
  let attempts = 0;
  const server = createServer((socket) => {
    attempts++;
    socket.on("error", () => {}).once("data", () => socket.end());
  }).listen(closing, "127.0.0.1");
  context.after(() => server.close());
  await once(server, "listening");
  const reasons: unknown[] = [];
  await using _ = await Engine.open({
    dataDir: temporaryDirectory(),
    name: "a",
    peer: { listen: `127.0.0.1:${own}` },
    join: [`127.0.0.1:${refusing}`, `127.0.0.1:${closing}`],
    log: ({ message, fields }) => void (message.includes("has not joined") && reasons.push(fields["reason"])),
  });
  await until(() => attempts >= 6 && new Set(reasons).size >= 2);
  assert.deepEqual(reasons, [...new Set(reasons)]);
});

test("nodes that only list each other report that no cluster can form", async (context) => {
  const join = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const reasons: unknown[] = [];
  for (const listen of join) {
    const engine = await Engine.open({
      dataDir: temporaryDirectory(),
      peer: { listen },
      join,
      log: ({ fields }) => void reasons.push(fields["reason"]),
    });
    context.after(() => engine.close());
  }
  await until(() => reasons.some((reason) => /no cluster can form.*bootstrap: true/.test(String(reason))));
});
