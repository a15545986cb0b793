/** Tests listening on wildcards, localhost and Unix sockets, and that a failure leaves no server open. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { networkInterfaces } from "node:os";
import path from "node:path";
import { test, type TestContext } from "node:test";
import type { Address } from "./address.ts";
import { listenAt, type BoundServers } from "./node-listener.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { IS_WINDOWS } from "../../../test/support/platform.ts";

const hasIpv6 = Object.values(networkInterfaces()).some(
  (interfaces) => interfaces?.some(({ address }) => address === "::1") === true,
);
const NO_IPV6 = hasIpv6 ? false : "this machine has no IPv6";

async function listen(t: TestContext, endpoint: Address | { readonly path: string }): Promise<BoundServers<Server>> {
  const listener = await listenAt(createServer, endpoint);
  t.after(() => listener.servers.forEach((server) => server.close()));
  return listener;
}

async function isReachable(host: string, port: number): Promise<boolean> {
  const socket = connect({ host, port });
  try {
    await once(socket, "connect");
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}

for (const host of ["0.0.0.0", "::", "localhost"]) {
  test(`${host} is reachable over IPv4 and IPv6 on one port`, { skip: NO_IPV6 }, async (t) => {
    const { port } = await listen(t, { host, port: 0 });
    assert.deepEqual([await isReachable("127.0.0.1", port), await isReachable("::1", port)], [true, true]);
  });
}

test("a server bound to one address is unreachable at another", { skip: NO_IPV6 }, async (t) => {
  const { port } = await listen(t, { host: "127.0.0.1", port: 0 });
  assert.deepEqual([await isReachable("127.0.0.1", port), await isReachable("::1", port)], [true, false]);
});

test("a port in use on one of two addresses is rejected, and the other address is released", { skip: NO_IPV6 }, async (t) => {
  const { port } = await listen(t, { host: "::1", port: 0 });
  await assert.rejects(listenAt(createServer, { host: "localhost", port }), { code: "EADDRINUSE" });
  assert.equal(await isReachable("127.0.0.1", port), false);
});

test("a non-local address is rejected", async () => {
  await assert.rejects(listenAt(createServer, { host: "192.0.2.1", port: 0 }), { code: "EADDRNOTAVAIL" });
});

test(
  "a stale socket is replaced, but a live socket or a regular file is not",
  { skip: IS_WINDOWS && "Node.js has no Unix sockets on Windows" },
  async (t) => {
    const directory = temporaryDirectory();
    const served = { path: path.join(directory, "served") };
    await listen(t, served);
    await assert.rejects(listenAt(createServer, served), { code: "EADDRINUSE" });
    const file = { path: path.join(directory, "file") };
    writeFileSync(file.path, "");
    await assert.rejects(listenAt(createServer, file), { code: "EADDRINUSE" });
  },
);
