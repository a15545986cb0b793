/** Tests that a lock or watch starts on a responsive server even if another one is down. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../index.ts";
import { ListeningServer } from "../rpc/test/listening-server.ts";
import { serve, type Server } from "../server/index.ts";
import { EXIT } from "./exit.ts";
import { freePorts } from "../host/node-free-ports.ts";
import { run } from "./test/world.ts";

test("lock tries another server if the first goes down without responding", { timeout: 30_000 }, async (context) => {
  const engine = await Engine.open({ dataDir: "memory:" });
  const [other = 0] = await freePorts(1);
  let server: Promise<Server> | undefined;
  const codec = (bytes: Uint8Array): Uint8Array => bytes;
  const codecs = { encodeRequest: codec, decodeRequest: codec, encodeResponse: codec, decodeResponse: codec };
  const leaving = new ListeningServer();
  context.after(async () => {
    await leaving.close();
    await (await server)?.close();
    await engine.close();
  });
  let asked = 0;
  leaving.add({ path: "/etcdserverpb.Lease/LeaseGrant", kind: "unary", ...codecs }, () => {
    asked += 1;
    server = serve(engine, { listen: `127.0.0.1:${other}` });
    void server.then(() => leaving.close());
    return new Promise<Uint8Array>(() => {});
  });
  const port = await leaving.listen();
  const endpoints = `127.0.0.1:${port},127.0.0.1:${other}`;
  const { code, stderr } = await run(["lock", "l", "--endpoints", endpoints, "--", process.execPath, "-e", ""]);
  assert.deepEqual([code, stderr, asked], [EXIT.done, "", 1]);
});

test("watch tries another server if the first goes down before the watch starts", { timeout: 30_000 }, async (context) => {
  const engine = await Engine.open({ dataDir: "memory:" });
  await engine.put("k", "v");
  const [other = 0] = await freePorts(1);
  let server: Promise<Server> | undefined;
  const codec = (bytes: Uint8Array): Uint8Array => bytes;
  const codecs = { encodeRequest: codec, decodeRequest: codec, encodeResponse: codec, decodeResponse: codec };
  const leaving = new ListeningServer();
  context.after(async () => {
    await leaving.close();
    await (await server)?.close();
    await engine.close();
  });
  leaving.add({ path: "/etcdserverpb.Watch/Watch", kind: "bidi", ...codecs }, () => {
    server = serve(engine, { listen: `127.0.0.1:${other}` });
    void server.then(() => leaving.close());
    return new Promise<void>(() => {});
  });
  const port = await leaving.listen();
  const endpoints = `127.0.0.1:${port},127.0.0.1:${other}`;
  const { code, stdout, stderr } = await run(["watch", "k", "--rev", "1", "--count", "1", "--endpoints", endpoints]);
  assert.deepEqual([code, stdout], [EXIT.done, "PUT\nk\nv\n"]);
  assert.match(stderr, /the watch goes on at revision 1 when a server answers/);
});
