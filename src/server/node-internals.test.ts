/** Detects a version of Node.js that changes an undocumented field. `npm test -- --nodes` runs it on each one. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { fstatSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { connect, Socket, type AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { RESERVED_DESCRIPTORS_MIN, reserveDescriptors } from "./descriptor-reserve.ts";
import { allowHalfClose, getSocketDescriptor, stopParsing } from "./node-internals.ts";

const REQUEST = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";
const skip = process.platform === "win32" && "sockets have no descriptors on Windows";

async function dial(context: TestContext, server: Server): Promise<Socket> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1").on("error", () => {});
  context.after(() => {
    socket.destroy();
    server.close();
  });
  await once(socket, "connect");
  return socket;
}

test("a connected socket has a descriptor", { skip }, async (context) => {
  assert.ok(fstatSync(getSocketDescriptor(await dial(context, createServer()))!).isSocket());
});

test("descriptors stay reserved if a socket does not reveal its own", { skip }, () => {
  const socket = new Socket();
  assert.equal(getSocketDescriptor(socket), undefined);
  reserveDescriptors(() => {}, 1_000_000)(socket);
  assert.equal(socket.destroyed, false);
  reserveDescriptors(() => {}, RESERVED_DESCRIPTORS_MIN + 1)(socket);
  assert.equal(socket.destroyed, true);
});

test("a client that has half-closed receives its response", async (context) => {
  const server = createServer(({ socket }, response) => socket.once("end", () => setImmediate(() => response.end("late"))));
  allowHalfClose(server);
  assert.match(await text((await dial(context, server)).end(REQUEST)), /late$/);
});

test("the pipelined requests of a destroyed connection are skipped", async (context) => {
  let requests = 0;
  const server = createServer(({ socket }) => {
    requests++;
    stopParsing(socket.destroy());
  });
  const client = await dial(context, server);
  await new Promise((resolve) => client.resume().end(REQUEST.repeat(20)).once("close", resolve));
  assert.equal(requests, 1);
  assert.doesNotThrow(() => stopParsing(new Socket()));
});
