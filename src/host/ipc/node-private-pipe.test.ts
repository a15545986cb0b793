/** The handshake works on any stream, so these tests run it over TCP on every platform. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { connect, createServer, Socket, type AddressInfo } from "node:net";
import path from "node:path";
import { after, test, type TestContext } from "node:test";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { PIPE_HANDSHAKES_MAX, authenticatePipe, PipeAuthenticator } from "./node-private-pipe.ts";
import { loadUserSecret } from "./node-user-secret.ts";

const profile = temporaryDirectory();
// oxlint-disable-next-line node/no-process-env -- keeps the secret out of the real profile
const { env } = process;
for (const name of ["XDG_STATE_HOME", "USERPROFILE"]) {
  const original = env[name];
  env[name] = profile;
  after(() => void (original === undefined ? delete env[name] : (env[name] = original)));
}
const secretFile = path.join(profile, process.platform === "win32" ? "AppData/Local/d-engine/pipe-secret" : "d-engine/secret");

/** Returns a function that connects. */
async function listen(t: TestContext, onConnection: (socket: Socket) => void): Promise<() => Socket> {
  const server = createServer((socket) => onConnection(socket.on("error", () => {})));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => void server.close());
  return () => {
    const socket = connect((server.address() as AddressInfo).port, "127.0.0.1").on("error", () => {});
    t.after(() => void socket.destroy());
    return socket;
  };
}

const listenAndEcho = (t: TestContext, authenticator = new PipeAuthenticator("pipe")): Promise<() => Socket> =>
  listen(t, (socket) => authenticator.accept(socket, () => socket.pipe(socket)));

function echo(socket: Socket, name = "pipe"): Promise<string> {
  return new Promise((resolve, reject) => {
    socket.on("error", reject).on("close", () => reject(new Error("closed")));
    authenticatePipe(socket, name, () => socket.on("data", (bytes) => resolve(String(bytes))).write("hello"));
  });
}

/** Resolves with whether the server accepts the proof. */
async function forge(socket: Socket, nonce: Buffer, prove: (response: Buffer) => Buffer): Promise<boolean> {
  socket.write(nonce);
  const [response] = (await once(socket, "data")) as [Buffer];
  socket.write(Buffer.concat([prove(response), Buffer.from("hello")]));
  return await new Promise((resolve) => socket.on("data", () => resolve(true)).on("close", () => resolve(false)));
}

test("a recorded handshake does not contain the secret, and cannot be replayed to either end", async (t) => {
  const dial = await listenAndEcho(t);
  let [sent, received] = [Buffer.alloc(0), Buffer.alloc(0)];
  const dialRecorder = await listen(t, (client) => {
    const server = dial().on("data", (bytes: Buffer) => (received = Buffer.concat([received, bytes])));
    client
      .on("data", (bytes: Buffer) => (sent = Buffer.concat([sent, bytes])))
      .pipe(server)
      .pipe(client);
  });
  assert.equal(await echo(dialRecorder()), "hello");
  for (const encoding of ["hex", "latin1"] as const)
    assert.ok(!Buffer.concat([sent, received]).includes(loadUserSecret(), 0, encoding));
  assert.equal(await forge(dial(), sent.subarray(0, 32), () => sent.subarray(32, 64)), false);
  const dialImpostor = await listen(t, (client) => client.resume().write(received));
  await assert.rejects(echo(dialImpostor()), { code: "EACCES" });
});

/** @guarantee shared-directories */
test("a proof cannot be reflected, or relayed to another pipe", async (t) => {
  const dial = await listenAndEcho(t);
  assert.equal(await forge(dial(), Buffer.alloc(32), (response) => response.subarray(32)), false);
  await assert.rejects(echo(dial(), "squatted pipe"), { code: "EACCES" });
});

test("ends with different secrets do not connect, and a deleted or damaged secret is replaced", async (t) => {
  const dial = await listenAndEcho(t);
  for (const damage of [() => rmSync(secretFile), () => writeFileSync(secretFile, Buffer.alloc(64))]) {
    // The server has used the old secret by then.
    await assert.rejects(echo(dial().once("data", damage)), { code: "EACCES" });
    assert.match(loadUserSecret(), /^[\da-f]{64}$/);
    assert.equal(await echo(dial()), "hello");
  }
});

test("silent connections are limited, and evict no client that is authenticating", async (t) => {
  const authenticator = new PipeAuthenticator("pipe");
  t.after(() => authenticator.close());
  const dial = await listenAndEcho(t, authenticator);
  const silent: Socket[] = [];
  const flood = (): void => {
    for (let i = 0; i <= PIPE_HANDSHAKES_MAX; i++) {
      silent.push(new Socket());
      authenticator.accept(silent.at(-1)!, () => {});
    }
  };
  flood();
  assert.equal(silent.filter((socket) => !socket.destroyed).length, PIPE_HANDSHAKES_MAX);
  assert.equal(await echo(dial().once("data", flood)), "hello");
});
