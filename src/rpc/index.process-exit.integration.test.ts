/**
 * Tests that a process exits on its own after closing its clients and servers, with no leaked
 * timer, socket or handle.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { repoUrl } from "../../test/support/paths.ts";

const PROGRAM = `
const { createServer } = await import("node:net");
const { RpcServer, RpcClient } = await import(process.argv[1]);
const same = (bytes) => bytes;
const method = (name, kind) => ({ path: "/t.T/" + name, kind, encodeRequest: same, decodeRequest: same, encodeResponse: same, decodeResponse: same });
const echo = method("Echo", "unary");
const hang = method("Hang", "bidi");
const server = new RpcServer();
server.add(echo, (request) => Uint8Array.from(request));
server.add(hang, () => {});
const listener = createServer((socket) => server.accept(socket));
await new Promise((resolve) => listener.listen(0, "127.0.0.1", resolve));
const { port } = listener.address();
const client = new RpcClient({ endpoints: ["127.0.0.1:" + port] });
const dead = new RpcClient({ endpoints: ["127.0.0.1:1", "127.0.0.1:2"] });
await client.unary(echo, new Uint8Array(10), { timeoutMs: 3_600_000 });
client.stream(hang, { timeoutMs: 3_600_000 }).send(new Uint8Array(10));
client.stream(hang, { signal: new AbortController().signal });
await dead.unary(echo, new Uint8Array(1)).catch(() => {});
await dead.close();
await client.close();
listener.close();
await server.close({ graceMs: 3_600_000 });
process.stdout.write("closed\\n");
`;

test("a process exits once its servers and clients are closed", () => {
  const index = repoUrl("src/rpc/index.ts").href;
  const { status, stdout, stderr, signal } = spawnSync(
    process.execPath,
    ["--unhandled-rejections=strict", "--input-type=module", "-e", PROGRAM, index],
    { encoding: "utf8", timeout: 30_000 },
  );
  assert.deepEqual({ status, signal, stdout, stderr }, { status: 0, signal: null, stdout: "closed\n", stderr: "" });
});
