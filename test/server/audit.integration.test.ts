/** Tests that every entry point reaches the audit log exactly once, and that no secret does. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { startServer } from "../../src/cli/test/processes.ts";
import { hashPassword } from "../../src/client/auth/passwords.ts";
import { UserCalls } from "../../src/engine/auth/user-calls.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { createCaller } from "../../src/core/kv/auth/caller.ts";
import { CommandBatch } from "../../src/core/kv/commands/command.ts";
import { connect, Engine } from "../../src/index.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { startWithUsers, fetchAuthToken } from "../../src/server/test/http-users.ts";
import { bytes, startServed, WireClient } from "../../src/server/test/wire.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const [KV, AUTH] = ["etcdserverpb.KV", "etcdserverpb.Auth"] as const;
const TEST_TIMEOUT = { timeout: 60_000 };
const LINUX_ONLY = { ...TEST_TIMEOUT, skip: process.platform === "linux" ? false : "requires /dev/full" };

/** Returns each line as "user@address operation keys about revision outcome". */
function summarizeAuditLog(text: string): readonly string[] {
  return text
    .trim()
    .split("\n")
    .map((line) => {
      const { user = "", address = "", operation, keys = [], about = {}, revision, outcome } = JSON.parse(line);
      const ranges = keys.map(({ key, end }: Record<string, string>) => (end === undefined ? key : `${key}..${end}`));
      const parts = [`${user}@${address.replace("127.0.0.1", "net")}`, operation, ...ranges, ...Object.values(about)];
      return [...parts, ...(revision === undefined ? [] : [revision]), outcome].join(" ");
    });
}

/**
 * @guarantee audit-log
 *
 * The audit log records changes and denials without leaking secrets or blocking calls.
 *
 * Every change made by a client or user, and every denied call, is either logged on the member that received it
 * or counted as dropped. The audit log never contains values, passwords, hashes or tokens, and no call ever
 * waits for it.
 *
 * Exceptions: buffered lines are lost if the process is killed. Keys and names are logged, so do not put secrets
 * in them.
 */
test("each change and each denial logs one line, whichever entry point it used", TEST_TIMEOUT, async (context) => {
  const to = path.join(temporaryDirectory(), "audit");
  const { engine, address, client } = await startWithUsers(context, {}, { audit: { to } });
  const token = await fetchAuthToken(address, "ann");
  const asAnn = { headers: ["token", token] };
  const http = (method: string, route: string, body?: string): Promise<unknown> =>
    fetch(`http://${address}${route}`, { method, headers: { authorization: token }, body: body ?? null }).then((response) =>
      response.text(),
    );
  const watch = client.stream("etcdserverpb.Watch", "Watch", asAnn);
  const watchResponses = watch[Symbol.asyncIterator]();
  const put = (key: string) => ({ request_put: { key: bytes(key) } });
  const remote = await connect({ endpoints: [address], auth: { token }, thread: "inline" });
  const ann = engine.as("ann");
  const steps: readonly (readonly [() => Promise<unknown>, ...string[]])[] = [
    [() => client.call(KV, "Put", { key: bytes("a/1") }, asAnn), "ann@net Put a/1 2 ok"],
    [() => client.call(KV, "Put", { key: bytes("z") }, asAnn), "ann@net Put z denied"],
    [
      () => client.call(KV, "Put", { key: bytes("a/1"), lease: "0000000000000007" }, asAnn),
      "ann@net Put a/1 0000000000000007 failed",
    ],
    [() => client.call(KV, "Range", { key: bytes("a/1") }, asAnn)],
    [() => client.call(KV, "Range", { key: bytes("a"), range_end: bytes("b") }), "@net Range a..b unauthenticated"],
    [() => client.call(KV, "Range", { key: bytes("a") }, { headers: ["token", "junk"] }), "@net Range a unauthenticated"],
    [() => client.call(KV, "Txn", { success: [put("a/2")], failure: [put("a/3")] }, asAnn), "ann@net Txn a/2 3 ok"],
    [() => client.call(KV, "Txn", { failure: [put("a/3")] }, asAnn)],
    [() => client.call(AUTH, "UserList", {}, asAnn), "ann@net UserList denied"],
    [() => client.call(AUTH, "Authenticate", { name: "bob", password: "x" }), "bob@net Authenticate unauthenticated"],
    [() => client.call(AUTH, "Authenticate", { name: "nobody", password: "x" }), "@net Authenticate unauthenticated"],
    [() => (watch.send({ create_request: { key: bytes("z") } }), watchResponses.next()), "ann@net Watch z..z\0 denied"],
    [() => (watch.send({ create_request: { key: bytes("a/w") } }), watchResponses.next())],
    [() => http("POST", "/v3/kv/put", '{"key":"YS80"}'), "ann@net Put a/4 4 ok"],
    [() => http("DELETE", "/kv/a/?prefix"), "ann@net DeleteRange a/..a0 5 ok"],
    [() => http("GET", "/kv/z"), "ann@net Range z denied"],
    [() => Promise.all([remote.increment("a/5"), remote.put("z", "")]), "ann@net Increment a/5 6 ok", "ann@net Put z denied"],
    [() => remote.get("z"), "ann@net Range z denied"],
    [() => remote.close()],
    [() => ann.compareAndSwap("a/6", undefined, ""), "ann@ CompareAndSwap a/6 7 ok"],
    [() => ann.compareAndSwap("a/6", undefined, "")],
    [() => ann.get("z"), "ann@ Range z denied"],
    [() => ann.auth.deleteUser("bob"), "ann@ UserDelete bob denied"],
    [() => ann.cluster.moveLeader(), "ann@ MoveLeader denied"],
    [
      () =>
        fetch(`http://${address}/kv/a/e?watch`, { headers: { authorization: token } }).then(
          (response) => void response.text().catch(() => {}),
        ),
    ],
    [() => engine.put("z", "the application's own")],
    [
      () => engine.auth.revokeRole("ann", "team"),
      "ann@net Watch a/w..a/w\0 denied",
      "ann@net Watch a/e denied",
      "@ UserRevokeRole ann team 8 ok",
    ],
    [() => engine.auth.setLimits({ prefix: "a/" }, { maxKeys: 5 }), "@ LimitSet a/..a0 5 8 ok"],
    [() => engine.auth.setLimits({ user: "ann" }, { maxWatches: 3 }), "@ LimitSet ann 3 8 ok"],
  ];
  for (const [step] of steps) await step().catch(() => {});
  await engine.close();
  assert.deepEqual(summarizeAuditLog(readFileSync(to, "utf8")), [
    ...["root", "ann", "bob"].map((name) => `@net UserAdd ${name} 1 ok`),
    "@ RoleAdd a/..a0 team readwrite 1 ok",
    "@ UserGrantRole ann team 1 ok",
    "@ UserGrantRole root root 1 ok",
    "@ AuthEnable 1 ok",
    "ann@net Authenticate ok",
    ...steps.flatMap(([, ...lines]) => lines),
  ]);
});

test("a membership change is logged, as is a write whose caller does not wait for it", TEST_TIMEOUT, async (context) => {
  const to = path.join(temporaryDirectory(), "audit");
  const peer = { listen: `127.0.0.1:${(await freePorts(1))[0]}` };
  const { engine, client } = await startServed(context, {}, { peer, bootstrap: true, audit: { to } });
  const request = { peerURLs: ["http://127.0.0.1:1"], isLearner: true };
  const { member } = await client.call("etcdserverpb.Cluster", "MemberAdd", request);
  // The server does the same with the writes of a connect() client whose stream ends.
  const { context: engineContext, authCache } = internalsOf(engine)!;
  const calls = new UserCalls(engineContext, authCache, createCaller({ user: "ann" }));
  const batch = new CommandBatch();
  batch.put(bytes("a"), bytes("1"));
  batch.countingPut(bytes("lock/7"), bytes(""), "7");
  const write = { kind: "write", record: batch.finish(), commands: 2, timeoutMs: 5_000 } as const;
  calls.cancel(calls.request(5_000, (call) => ({ ...write, call }), true).call);
  await engine.close();
  assert.deepEqual(summarizeAuditLog(readFileSync(to, "utf8")), [
    `@net MemberAdd ${member!.ID} 127.0.0.1:1 ok`,
    "ann@ Put a unknown",
    "ann@ Put lock/7 0000000000000007 unknown",
  ]);
});

test("an audit log that cannot be created is rejected before the node starts", async () => {
  const to = path.join(temporaryDirectory(), "none", "audit");
  await assert.rejects(Engine.open({ dataDir: "memory:", audit: { to } }), {
    code: "INVALID_ARGUMENT",
    message: /audit.to.*ENOENT/,
  });
});

/** @guarantee audit-log */
test("no secret reaches the log, the audit log or an error, and monitoring names no user", TEST_TIMEOUT, async (context) => {
  const [metricsPort, peerPort] = await freePorts(2);
  const { program, address } = await startServer(context, [
    ...[
      "--audit-to",
      "stdout",
      "--log-level",
      "debug",
      "--bcrypt-cost",
      "4",
      "--server-threads",
      "2",
      "--metrics-access",
      "user",
    ],
    ...["--listen-metrics-urls", `http://127.0.0.1:${metricsPort}`, "--listen-peer-urls", `http://127.0.0.1:${peerPort}`],
    "--peer-insecure",
  ]);
  const [password, wrong, value, hash] = ["SECRETpassword", "SECRETwrong", "SECRETvalue", await hashPassword("x", 4)];
  const errors: string[] = [];
  const expectRejection = (call: Promise<unknown>): Promise<unknown> =>
    call.then(assert.fail as never, (error) => errors.push(inspect(error)));
  const client = new WireClient(context, address);
  await client.call(AUTH, "UserAdd", { name: "root", password });
  await client.call(AUTH, "UserAdd", { name: "NAMEDuser", hashedPassword: hash });
  await client.call(AUTH, "RoleAdd", { name: "NAMEDrole" });
  await client.call(AUTH, "RoleGrantPermission", {
    name: "NAMEDrole",
    perm: { key: bytes("NAMEDprefix"), range_end: bytes("O") },
  });
  await client.call(AUTH, "UserGrantRole", { user: "root", role: "root" });
  await client.call(AUTH, "AuthEnable", {});
  const tokens = [await fetchAuthToken(address, "root", password), await fetchAuthToken(address, "NAMEDuser", "x")] as const;
  const [asRoot, asUser] = tokens.map((token) => ({ headers: ["token", token] }));
  const put = { key: bytes("NAMEDprefix/1"), value: bytes(value) };
  // Each connection may reach a different server thread.
  for (let i = 0; i < 12; i++) await new WireClient(context, address).call(KV, "Put", put, asRoot);
  await client.call(KV, "Txn", { compare: [{ key: put.key, value: put.value }], failure: [{ request_put: put }] }, asRoot);
  await client.call(AUTH, "UserChangePassword", { name: "NAMEDuser", password: `${password}2` }, asRoot);
  await expectRejection(client.call(KV, "Put", put, asUser));
  await expectRejection(client.call(KV, "Put", put, { headers: ["token", `${wrong}.5`] }));
  await expectRejection(client.call(AUTH, "Authenticate", { name: "root", password: wrong }));
  await expectRejection(client.call(AUTH, "Authenticate", { name: password, password: "root" }));
  await expectRejection(client.call(AUTH, "UserAdd", { name: "root", hashedPassword: hash }, asRoot));
  await expectRejection(client.call(AUTH, "UserAdd", { name: "x", hashedPassword: wrong }, asRoot));
  await expectRejection(client.call(AUTH, "UserAdd", { name: "x", password: wrong.repeat(9) }, asRoot));
  for (const route of ["/login", "/v3/auth/authenticate"]) {
    for (const body of [
      `{"name":"root","password":${wrong}}`,
      `{"name":"root","password":["${wrong}"]}`,
      `{"name":1,"password":"${wrong}"`,
    ])
      errors.push(await (await fetch(`http://${address}${route}?token=${wrong}`, { method: "POST", body })).text());
  }

  const status = await client.call("etcdserverpb.Maintenance", "Status", {}, asRoot);
  assert.match(status.warnings.join(), /peer port does not verify certificates/);
  let monitoringOutput = inspect(status, { depth: 9 });
  for (const host of [address, `127.0.0.1:${metricsPort}`]) {
    assert.deepEqual([(await fetch(`http://${host}/metrics`)).status, (await fetch(`http://${host}/readyz`)).status], [401, 200]);
    monitoringOutput += await (await fetch(`http://${host}/metrics`, { headers: { authorization: tokens[0] } })).text();
  }
  assert.equal((await fetch(`http://127.0.0.1:${metricsPort}/kv/a`, { headers: { authorization: tokens[0] } })).status, 404);
  assert.match(monitoringOutput, /d_engine_audit_dropped_lines_total 0/);
  assert.doesNotMatch(monitoringOutput, /NAMED/);

  program.child.kill("SIGTERM");
  assert.equal(await program.exited, 0);
  assert.match(program.stderr, /peer port does not verify certificates/);
  assert.equal(summarizeAuditLog(program.stdout).filter((line) => /^root@net Put NAMEDprefix\/1 \d+ ok$/.test(line)).length, 12);
  const everything = [program.stdout, program.stderr, monitoringOutput, ...errors].join("\n");
  for (const secret of ["SECRET", hash.slice(7), "$2a$", "$2b$", ...tokens])
    for (const encoded of [secret, Buffer.from(secret).toString("base64"), Buffer.from(secret).toString("hex")])
      assert.equal(
        everything.split("\n").find((line) => line.includes(encoded)),
        undefined,
      );
});

for (const fault of ["a full disk", "a pipe that nobody reads", "a closed pipe"]) {
  test(
    `with ${fault} under its audit log, a server keeps serving, reports the problem, and shuts down on request`,
    LINUX_ONLY,
    async (context) => {
      const to = fault === "a full disk" ? "/dev/full" : "stdout";
      const { program, address } = await startServer(context, [
        "--audit-to",
        to,
        "--audit-max-buffer-bytes",
        "65536",
        "--unsafe-no-fsync",
      ]);
      if (fault === "a closed pipe") program.child.stdout!.destroy();
      else program.child.stdout!.pause();
      const client = new WireClient(context, address);
      const request = { key: bytes("k".repeat(250)) };
      const fetchMetrics = async (): Promise<string> => (await fetch(`http://${address}/metrics`)).text();
      // Small rounds let the writer fill the pipe before the buffer fills.
      for (let round = 0; round < 40; round++)
        await Promise.all(Array.from({ length: 50 }, () => client.call(KV, "Put", request)));
      assert.match(await fetchMetrics(), /d_engine_audit_dropped_lines_total [1-9]/);
      assert.equal((await client.call(KV, "Range", request)).kvs[0]?.version, 2_000);
      const exited = new Promise((resolve) => program.child.once("exit", resolve));
      program.child.kill("SIGTERM");
      assert.equal(await exited, 0);
      program.child.stdout!.destroy();
      await program.waitForOutput(/audit log is incomplete/);
    },
  );
}
