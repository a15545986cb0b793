/**
 * Tests that tokens and certificates identify users as in etcd 3.7. Each scenario also runs against
 * a real etcd. serve.auth-calls.integration.test.ts covers permissions.
 */
import { generateKeyPairSync } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { describe } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { until } from "../../src/host/test/until.ts";
import { grant, idOf, keys, READ, READ_WRITE } from "../../src/server/test/auth/auth-fixture.ts";
import { BAD_TOKEN, DENIED, failed, inBand, invalid, NO_USER, OK } from "../../src/server/test/auth/outcomes.ts";
import { authScenario, type AuthScenario, type StartAuthScenario } from "../../src/server/test/auth/scenario.ts";
import { call, RpcTransports, type ClientTls } from "../../src/server/test/auth/transports.ts";
import { bytes } from "../../src/server/test/wire.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const READ_A = call("KV.Range", keys("a"));
const PUT_A = call("KV.Put", { key: bytes("a") });
const WATCH_A = call("Watch.Watch", { create_request: keys("a") });
const OLD_REVISION = invalid("revision of auth store is old");
const TTL_SECONDS = 3;

/** Starts a server with root and the user u, who may read and write the key a. */
async function startWithUser(start: StartAuthScenario, ...settings: Parameters<StartAuthScenario>): Promise<AuthScenario> {
  const s = await start(...settings);
  await s.addUser("u", [READ_WRITE, "a"]);
  await s.enable("u");
  return s;
}

function writeTempFile(content: string): string {
  const file = path.join(temporaryDirectory(), "file.pem");
  writeFileSync(file, content);
  return file;
}

function jwtFlags(ttlSeconds: number): readonly string[] {
  const { publicKey, privateKey } = generateKeyPairSync("rsa", {
    modulusLength: 2_048,
    publicKeyEncoding: { type: "spki", format: "pem" },
    privateKeyEncoding: { type: "pkcs1", format: "pem" },
  });
  const files = `pub-key=${writeTempFile(publicKey)},priv-key=${writeTempFile(privateKey)}`;
  return ["--auth-token", `jwt,${files},sign-method=RS256,ttl=${ttlSeconds}s`];
}

/** Waits long enough for an unused token to expire, calling `meanwhile` four times a second. */
async function waitPastTokenTtl(meanwhile: () => Promise<unknown>): Promise<void> {
  // etcd checks for expired tokens once a second.
  for (const endMs = Date.now() + TTL_SECONDS * 1_000 + 2_000; Date.now() < endMs; await sleep(250)) await meanwhile();
}

async function restart(s: AuthScenario): Promise<void> {
  await s.servers.stop(0, "SIGTERM");
  await s.servers.start(0);
  await until(async () => (await s.callAs("nobody", call("Auth.AuthStatus"))).outcome === OK);
}

void describe("authentication works as in etcd", { concurrency: true }, () => {
  authScenario("A token is read from the same headers", async (start) => {
    const s = await startWithUser(start);
    await checkGrpcHeaders(s, s.tokens.get("u")!);
    await checkGatewayHeaders(s, s.tokens.get("u")!);
  });

  authScenario("A simple token is invalidated by a password change, user deletion or disabling auth", async (start) => {
    const s = await startWithUser(start);
    s.check("the token format", /^[A-Za-z]{16}\.\d+$/.test(s.tokens.get("u")!), true);
    await s.expect("u", call("KV.Range", keys("b")), DENIED);
    await s.mustCall(grant("u", [READ, "b"]));
    await s.expect("u", call("KV.Range", keys("b")), OK);
    await restart(s);
    const { outcome } = await s.callAs("u", READ_A);
    const allowed = s.differs("A simple token may survive a restart", { etcd: [BAD_TOKEN], ours: [BAD_TOKEN, OK] });
    s.check(`a token after a restart: ${outcome}`, allowed.includes(outcome), true);
    await Promise.all([s.authenticate("root"), s.authenticate("u")]);
    await checkTokenInvalidation(s, BAD_TOKEN);
    await s.mustCall(call("Auth.AuthDisable"));
    s.tokens.set("junk", "junk");
    for (const user of ["junk", "root"]) await s.expect(user, READ_A, OK);
    await s.mustCall(call("Auth.AuthEnable"));
    await s.expect("root", READ_A, BAD_TOKEN);
  });

  authScenario("A simple token stays valid while it is used, and a watch outlives it", async (start) => {
    const s = await startWithUser(start, ["--auth-token-ttl", String(TTL_SECONDS)]);
    const watch = await s.callAs("u", WATCH_A);
    await waitPastTokenTtl(() => s.expect("root", READ_A, OK));
    await s.expect("u", READ_A, BAD_TOKEN);
    await s.put("a");
    await until(() => watch.messages.length === 2);
    s.check("the events of the watch", watch.messages[1]!.events.length, 1);
  });

  authScenario("A signed token expires on time, even if it is used", async (start) => {
    const s = await startWithUser(start, jwtFlags(TTL_SECONDS));
    await s.expect("u", READ_A, OK);
    const watch = await s.callAs("u", WATCH_A);
    await waitPastTokenTtl(() => s.callAs("u", READ_A));
    await s.expect("u", READ_A, BAD_TOKEN);
    await s.authenticate("root");
    await s.put("a");
    await until(() => watch.messages.length === 2);
    s.check("the events of the watch", watch.messages[1]!.events.length, 1);
  });

  authScenario("A signed token survives a restart, but not a password change or user deletion", async (start) => {
    const s = await startWithUser(start, jwtFlags(600));
    const [header, claims] = s.tokens
      .get("u")!
      .split(".", 2)
      .map((part) => JSON.parse(Buffer.from(part, "base64url").toString()));
    const { authRevision } = await s.mustCall(call("Auth.AuthStatus"));
    s.check(
      "the token",
      [header.alg, claims.username, claims.revision, typeof claims.exp],
      ["RS256", "u", authRevision, "number"],
    );
    await restart(s);
    await s.expect("u", READ_A, OK);
    await s.mustCall(call("Auth.RoleAdd", { name: "other" }));
    const afterChange = s.differs("Signed tokens survive changes", { etcd: OLD_REVISION, ours: OK });
    const [serializable, txn] = [
      call("KV.Range", { ...keys("a"), serializable: true }),
      call("KV.Txn", { success: [{ request_put: PUT_A.request }] }),
    ];
    for (const request of [READ_A, serializable, PUT_A, txn]) await s.expect("u", request, afterChange);
    await s.expect("u", WATCH_A, inBand(afterChange));
    for (const request of [
      call("Lease.LeaseGrant", { TTL: 100 }),
      call("Cluster.MemberList"),
      call("Maintenance.Status"),
      call("Auth.UserGet", { name: "u" }),
    ])
      await s.expect("u", request, OK);
    for (const request of [call("Auth.UserList"), call("Auth.RoleAdd", { name: "one more" })])
      await s.expect("root", request, OK);
    await checkTokenInvalidation(s, s.differs("Signed tokens survive changes", { etcd: OLD_REVISION, ours: BAD_TOKEN }));
  });

  authScenario("The common name of a certificate is a user, unless there is a token", async (start, context) => {
    const [key, validityMs] = [generatePrivateKey(), 3_600_000];
    const ca = createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs }, key);
    const issue = (name: string, kind: "client" | "server" = "client"): ClientTls => {
      const subjectKey = generatePrivateKey();
      return {
        ca,
        key: subjectKey,
        cert: createCertificate({ name, kind, hosts: ["127.0.0.1"], validityMs }, subjectKey, { cert: ca, key }),
      };
    };
    const server = issue("server", "server");
    const files = ["--cert-file", writeTempFile(server.cert), "--key-file", writeTempFile(server.key)];
    const s = await startWithUser(start, [...files, "--trusted-ca-file", writeTempFile(ca), "--client-cert-auth"], issue("root"));
    const difference = "A certificate whose name is not a known user";
    for (const [name, read, list] of [
      ["root", OK, OK],
      ["u", OK, DENIED],
      ["unknown", DENIED, s.differs(difference, { etcd: failed("user name not found"), ours: DENIED })],
      ["", DENIED, s.differs(difference, { etcd: NO_USER, ours: DENIED })],
    ] as const) {
      const transports = new RpcTransports(context, s.address, issue(name));
      const replies = await Promise.all([transports.grpc(READ_A), transports.grpc(call("Auth.UserList"))]);
      s.check(
        `the common name "${name}"`,
        replies.map(({ outcome }) => outcome),
        [read, list],
      );
    }
    // These calls present root's certificate.
    s.tokens.set("junk", "junk");
    await s.expect("u", call("Auth.UserList"), DENIED);
    await s.expect("junk", READ_A, BAD_TOKEN);
    s.check(
      "the gateway without a name",
      (await new RpcTransports(context, s.address, issue("")).gateway(READ_A)).outcome,
      NO_USER,
    );
    const { httpStatus } = await s.transports.gateway(READ_A);
    s.check("the gateway", httpStatus, s.differs("The gateway accepts client certificates", { etcd: 400, ours: 200 }));
  });
});

async function checkTokenInvalidation(s: AuthScenario, expected: string): Promise<void> {
  await s.mustCall(call("Auth.UserChangePassword", { name: "u", password: "new" }));
  await s.expect("u", READ_A, expected);
  await s.authenticate("u", "new");
  await s.expect("u", READ_A, OK);
  await s.mustCall(call("Auth.UserDelete", { name: "u" }));
  await s.expect("u", READ_A, expected);
}

async function checkGrpcHeaders(s: AuthScenario, token: string): Promise<void> {
  for (const [expected, ...headers] of [
    [OK, "token", token],
    [OK, "authorization", token],
    [OK, "token", `Bearer ${token}`],
    [OK, "authorization", `Bearer ${token}`],
    [BAD_TOKEN, "authorization", `bearer ${token}`],
    [BAD_TOKEN, "authorization", `Basic ${token}`],
    [
      s.differs("A gRPC header with a trailing space", { etcd: BAD_TOKEN, ours: "INTERNAL stream reset by peer" }),
      "token",
      `${token} `,
    ],
    [BAD_TOKEN, "token", ""],
    [OK, "token", token, "token", "junk"],
    [BAD_TOKEN, "token", "junk", "token", token],
    [OK, "authorization", "junk", "token", token],
    [BAD_TOKEN, "authorization", token, "token", "junk"],
  ])
    s.check(`gRPC with ${JSON.stringify(headers)}`, (await s.transports.grpc(READ_A, headers)).outcome, expected);
}

async function checkGatewayHeaders(s: AuthScenario, token: string): Promise<void> {
  const [good, noUser, bad] = [`200 ${OK}`, `400 ${NO_USER}`, `401 ${BAD_TOKEN}`];
  for (const [expected, ...headers] of [
    [good, "Authorization", token],
    [good, "Authorization", `Bearer ${token}`],
    [good, "Grpc-Metadata-Token", token],
    [good, "Grpc-Metadata-Authorization", token],
    [good, "Grpc-Metadata-Authorization", `Bearer ${token}`],
    [noUser, "Token", token],
    [noUser],
    [bad, "Authorization", ""],
    [bad, "Authorization", "junk"],
    [bad, "Authorization", "Basic dTpw"],
    [bad, "Authorization", `bearer ${token}`],
    [bad, "Authorization", token, "Grpc-Metadata-Token", "junk"],
  ]) {
    const { httpStatus, outcome } = await s.transports.gateway(READ_A, headers);
    s.check(`the gateway with ${JSON.stringify(headers)}`, `${httpStatus} ${outcome}`, expected);
  }
  const denied = await s.transports.gateway(call("KV.Range", keys("z")), ["Authorization", token]);
  s.check("a call without permission", [denied.httpStatus, denied.outcome], [403, DENIED]);
  const watch = await s.transports.gateway(WATCH_A);
  s.check("a watch without a token", [watch.httpStatus, watch.outcome], [200, inBand(NO_USER)]);
  const renewal = await s.transports.gateway(call("Lease.LeaseKeepAlive", { ID: idOf(1) }));
  const { code, message } = JSON.parse(renewal.text).error;
  s.check("a renewal without a token", [renewal.httpStatus, code, message], [400, 3, "etcdserver: user name is empty"]);
  for (const [presented, expected] of [
    [token, OK],
    ["junk", inBand(BAD_TOKEN)],
    [undefined, inBand(NO_USER)],
  ] as const)
    s.check(`a WebSocket with the token ${presented}`, (await s.transports.webSocket(WATCH_A, presented)).outcome, expected);
}
