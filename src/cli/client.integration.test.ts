/** Tests how the commands that use connect() choose a server, and what they do when it goes down. */
import { once } from "node:events";
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePorts } from "../host/network/node-free-ports.ts";
import { until } from "../host/test/until.ts";
import { Engine } from "../index.ts";
import { ListeningServer } from "../rpc/test/listening-server.ts";
import { serve, type Server } from "../server/index.ts";
import { startServed } from "../server/test/wire.ts";
import { EXIT, toExitError } from "./exit.ts";
import { createCliClient, startCommand } from "./test/cli-client.ts";
import { run } from "./test/run-cli.ts";
import { MEMBER_TLS } from "../transport/test/certificates.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { withClient, type ClientUse } from "./client.ts";
import type { ProcessIo } from "./command.ts";
import { serverCommand } from "./connection.ts";
import { abortedError } from "../client/calls/client-context.ts";

const SOON = { timeout: 120_000 };

/** Returns the flags for two servers. The first goes down on its first call, and the second starts a little later. */
async function startFailover(context: TestContext): Promise<readonly string[]> {
  const engine = await Engine.open({ dataDir: "memory:" });
  await engine.put("k", "v");
  const [other = 0] = await freePorts(1);
  let server: Promise<Server> | undefined;
  const codec = (bytes: Uint8Array): Uint8Array => bytes;
  const codecs = { encodeRequest: codec, decodeRequest: codec, encodeResponse: codec, decodeResponse: codec };
  const failing = new ListeningServer();
  context.after(async () => {
    await failing.close();
    await (await server)?.close();
    await engine.close();
  });
  failing.add({ path: "/d_engine.remote.Remote/Calls", kind: "bidi", ...codecs }, () => {
    server ??= failing
      .close()
      .then(() => sleep(300))
      .then(() => serve(engine, { listen: `127.0.0.1:${other}` }));
    return new Promise<void>(() => {});
  });
  return ["--endpoints", `127.0.0.1:${await failing.listen()},127.0.0.1:${other}`, "--timeout", "1m"];
}

test("lock tries another server if the first goes down without responding", SOON, async (context) => {
  const { code, stderr } = await run(["lock", "l", ...(await startFailover(context)), "--", process.execPath, "-e", ""]);
  assert.deepEqual([code, stderr], [EXIT.ok, ""]);
});

test("watch tries another server if the first goes down before the watch starts", SOON, async (context) => {
  const { code, stdout, stderr } = await run(["watch", "k", "--rev", "1", "--count", "1", ...(await startFailover(context))]);
  assert.deepEqual([code, stdout], [EXIT.ok, "PUT\nk\nv\n"]);
  assert.match(stderr, /the watch will resume at revision 1 once a server responds/);
});

test("a holder exits when its key is deleted, and a waiter when it has had no server for its TTL", SOON, async (context) => {
  const { address, engine, server } = await startServed(context, {}, { thread: "inline" });
  const holder = startCommand(context, createCliClient(address), "lock a --ttl 60 --timeout 1m");
  await holder.waitForOutput(/\n/);
  await engine.delete(holder.stdout().trim());
  const lostError = await holder.exited;
  assert.equal(lostError.code, EXIT.rejected);
  assert.match(lostError.stderr, /a was lost: its key was deleted/);

  await engine.lock("b", { leaseTtlMs: 600_000 });
  const waiter = startCommand(context, createCliClient(address), "lock b --ttl 1 --timeout 1m");
  await until(async () => !waiter.isRunning() || (await engine.count({ prefix: "b/" })) === 2);
  await server.close({ graceMs: 0 });
  const { code, stderr } = await waiter.exited;
  assert.deepEqual([code, stderr], [EXIT.rejected, "d-engine: b was lost: lease could not be renewed in time\n"]);
});

test("a CA in the environment does not prevent the use of an http endpoint", async (context) => {
  const { address } = await startServed(context);
  const environment = { ETCDCTL_CACERT: join(temporaryDirectory(), "ca.pem") };
  writeFileSync(environment.ETCDCTL_CACERT, MEMBER_TLS.ca);
  const { code, stderr } = await run(["lock", "l", "--endpoints", `http://${address}`, "--", process.execPath, "-e", ""], {
    environment,
  });
  assert.deepEqual([code, stderr], [EXIT.ok, ""]);
});

test("a write that is in doubt when the command gives up on the servers may have been applied", SOON, async (context) => {
  const { address, server } = await startServed(context, {}, { thread: "inline" });
  const { line } = serverCommand("write").parseLine(["--endpoints", address]);
  const io = { environment: {}, signal: new AbortController().signal } as ProcessIo;
  const writeInDoubt: ClientUse = async (_client, signal) => {
    await Promise.all([once(signal, "abort"), server.close({ graceMs: 0 })]);
    throw abortedError(signal, true);
  };
  const error = await withClient(line, io, writeInDoubt, { maxOutageMs: 1 }).catch((thrown: unknown) => thrown);
  assert.equal(toExitError(error, true).code, EXIT.mayHaveApplied);
});
