import assert from "node:assert/strict";
import { connect } from "node:net";
import { test } from "node:test";
import { startServed } from "../test/wire.ts";

test("each message of a gateway's stream is one HTTP chunk, even if several are written at once", async (context) => {
  const { engine, address } = await startServed(context);
  await engine.put("a", "1");
  const body = JSON.stringify({ create_request: { key: btoa("a"), start_revision: 1 } });
  const socket = connect(Number(address.split(":").at(-1)), "127.0.0.1");
  socket.write(`POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
  let received = "";
  for await (const data of socket) if (/"events".*\n\r\n$/s.test((received += String(data)))) break;
  const chunks = received.split("\r\n").filter((part) => part.startsWith("{"));
  assert.deepEqual(
    chunks.map((chunk) => chunk.trimEnd().split("\n").length),
    [1, 1],
  );
});
