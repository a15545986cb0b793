/**
 * Tests that users, roles and permissions match etcd 3.7, call by call and in edge cases. Each
 * scenario also runs against a real etcd. serve.authentication.integration.test.ts covers
 * authentication.
 */
import { describe } from "node:test";
import {
  grant,
  idOf,
  keys,
  passwordOf,
  READ,
  READ_WRITE,
  WRITE,
  type PermissionSpec,
} from "../../src/server/test/auth/auth-fixture.ts";
import { prepareTable, TABLE, USERS } from "../../src/server/test/auth/etcd-table.ts";
import { BAD_TOKEN, DENIED, failed, inBand, invalid, NO_USER, OK, asUnknownError } from "../../src/server/test/auth/outcomes.ts";
import { authScenario, type AuthScenario } from "../../src/server/test/auth/scenario.ts";
import { call, type Call } from "../../src/server/test/auth/transports.ts";
import { bytes, text } from "../../src/server/test/wire.ts";
import { until } from "../../src/host/test/until.ts";

const INVALID_MANAGEMENT = invalid("invalid auth management");
const AUTH_FAILED = invalid("authentication failed, invalid user ID or password");
/** The bcrypt hash of "moved" at cost 4. */
const HASH = "$2a$04$abcdefghijklmnopqrstuurJqCfJI7ovojgVEfWtmBremWPaDP8Ju";

const range = (key: string, end?: string): Call => call("KV.Range", keys(key, end));
const authenticate = (name: string, password: string): Call => call("Auth.Authenticate", { name, password });

/** Returns the expected outcome for a junk token, given the outcome without a token. */
function expectedWithInvalidToken(s: AuthScenario, withoutToken: string): string {
  if (withoutToken.startsWith(OK) || withoutToken === NO_USER) return BAD_TOKEN;
  if (withoutToken === inBand(NO_USER)) return inBand(BAD_TOKEN);
  if (withoutToken === asUnknownError(NO_USER))
    return s.differs("Locks and elections reject an invalid token with UNAUTHENTICATED", {
      etcd: asUnknownError(BAD_TOKEN),
      ours: BAD_TOKEN,
    });
  // The request itself is invalid, which is checked first.
  return withoutToken;
}

void describe("users and roles work as in etcd", { concurrency: true }, () => {
  authScenario("Each call gives each kind of user the response listed in the table", async (start) => {
    const s = await start();
    await prepareTable(s);
    s.tokens.set("junk", "junk");
    for (const [number, { rpc: request, cells, detail, ours, isLarge }] of TABLE.entries()) {
      const withoutToken =
        isLarge === true
          ? s.differs("Large requests are authenticated before they are validated", { etcd: cells[0], ours: NO_USER })
          : cells[0];
      await s.expect("junk", request, expectedWithInvalidToken(s, withoutToken));
      for (const [column, user] of USERS.entries()) {
        const etcd = column === 0 ? withoutToken : cells[column]!;
        const reply = await s.callAs(user, request, etcd === "DEADLINE_EXCEEDED" ? 300 : undefined);
        let actual = reply.outcome.replace(/^(DEADLINE_EXCEEDED|UNKNOWN context deadline).*/, "DEADLINE_EXCEEDED");
        if (actual === OK && detail !== undefined) actual += ` ${String(detail(reply.messages[0]))}`;
        const expected = user === "root" && ours !== undefined ? s.differs(ours[1], { etcd, ours: ours[0] }) : etcd;
        s.check(`row ${number}, ${request.name}, ${user}`, actual, expected);
        if (actual.startsWith("in band")) {
          const { watch_id: id, created, canceled } = reply.messages[0] as Record<string, unknown>;
          s.check(`row ${number}, ${user}`, [id, created, canceled, reply.error], ["ffffffffffffffff", true, true, undefined]);
        }
        reply.close();
      }
    }
    for (const path of ["/health", "/livez", "/readyz", "/version", "/metrics"]) {
      const response = await fetch(`http://${s.address}${path}`);
      s.check(`${path} without a token: ${await response.text()}`, response.status, 200);
    }
  });

  authScenario("Users and roles are managed with etcd's rules and error messages", async (start) => {
    const s = await start();
    await checkEnabling(s);
    await checkUsers(s);
    await checkRoles(s);
    await checkRootProtection(s);
  });

  authScenario("Ranges, leases, locks and streams are authorized by their keys", async (start) => {
    const s = await start();
    await s.enable();
    await checkKeyRanges(s);
    await checkSharedLease(s);
    await checkConcurrencyCalls(s);
    await checkStreams(s);
  });
});

async function checkEnabling(s: AuthScenario): Promise<void> {
  const revisions = async (): Promise<readonly number[]> => {
    const status = await s.mustCall(call("Auth.AuthStatus"));
    return [status.authRevision, status.header!.revision];
  };
  s.check("the initial auth and data revisions", await revisions(), [1, 1]);
  await s.expect("nobody", call("Auth.AuthDisable"), OK);
  await s.expect("nobody", authenticate("root", "p"), failed("authentication is not enabled"));
  await s.expect("nobody", call("Auth.AuthEnable"), failed("root user does not exist"));
  await s.addUser("root");
  await s.expect("nobody", call("Auth.AuthEnable"), failed("root user does not have root role"));
  // The role root need not exist.
  await s.mustCall(call("Auth.UserGrantRole", { user: "root", role: "root" }));
  s.check("the revisions after two changes", await revisions(), [3, 1]);
  await s.mustCall(call("Auth.AuthEnable"));
  await s.authenticate("root");
  await s.expect("root", call("Auth.AuthEnable"), OK);
  s.check("the revisions after AuthEnable", await revisions(), [3, 1]);
  await s.mustCall(call("Auth.AuthDisable"));
  s.check("the revisions after AuthDisable", await revisions(), [4, 1]);
  await s.mustCall(call("Auth.RoleAdd", { name: "twice" }));
  await s.mustCall(grant("twice", [READ, "a"]));
  await s.mustCall(grant("twice", [READ, "a"]));
  s.check("the revisions after a permission was granted twice", await revisions(), [7, 1]);
  await s.mustCall(call("Auth.AuthEnable"));
  await s.authenticate("root");
  await s.expect("root", call("Auth.RoleGet", { role: "root" }), failed("role name not found"));
  await s.mustCall(call("Auth.RoleAdd", { name: "root" }));
  s.check("the role root", await getRolePermissions(s, "root"), [[READ_WRITE, "", "\0"]]);
}

async function getRolePermissions(s: AuthScenario, role: string): Promise<readonly PermissionSpec[]> {
  const { perm } = await s.mustCall(call("Auth.RoleGet", { role }));
  return perm.map(({ permType, key, range_end: end }) => [permType, text(key), text(end)]);
}

async function checkUsers(s: AuthScenario): Promise<void> {
  const add = (name: string, password: string, extraFields = {}): Call =>
    call("Auth.UserAdd", { name, password, ...extraFields });
  const withoutPassword = { options: { no_password: true } };
  await s.expect("root", add("longest", "p".repeat(72)), OK);
  await s.expect("root", add("too long", "p".repeat(73)), "UNKNOWN bcrypt: password length exceeds 72 bytes");
  const rejectedWith = (reason: string): string =>
    s.differs("A user must have either a password or `no_password`", { etcd: OK, ours: invalid(reason) });
  await s.expect("root", add("empty", ""), rejectedWith("password is empty: provide one, or set no_password"));
  await s.expect("root", add("both", "p", withoutPassword), rejectedWith("password is not allowed with no_password"));
  await s.expect("root", add("moved", "", { hashedPassword: HASH }), OK);
  await s.expect(
    "nobody",
    authenticate("moved", "moved"),
    s.differs("`hashedPassword` is accepted", { etcd: AUTH_FAILED, ours: OK }),
  );
  await s.expect(
    "root",
    add("no hash", "", { hashedPassword: "x" }),
    s.differs("`hashedPassword` is accepted", {
      etcd: OK,
      ours: invalid("hashedPassword must be a bcrypt hash and cannot be combined with password"),
    }),
  );

  await s.addUser("u", [READ, "a"]);
  await s.authenticate("u");
  await s.expect("u", call("Auth.UserChangePassword", { name: "u", password: "mine" }), DENIED);
  await s.expect("root", add("certified", "", withoutPassword), OK);
  for (const request of [authenticate("missing", "p"), authenticate("u", "wrong"), authenticate("u", "")])
    await s.expect("nobody", request, AUTH_FAILED);
  const etcd = "UNKNOWN auth: authentication failed, password was given for no password user";
  await s.expect(
    "nobody",
    authenticate("certified", "p"),
    s.differs("Failed authentication always returns the same error", { etcd, ours: AUTH_FAILED }),
  );
  // Clients send their invalidated token when they reauthenticate.
  s.tokens.set("junk", "junk");
  await s.expect("junk", authenticate("u", passwordOf("u")), OK);

  for (const request of [
    call("Auth.UserGet", { name: "missing" }),
    call("Auth.UserDelete", { name: "missing" }),
    call("Auth.UserChangePassword", { name: "missing", password: "p" }),
    call("Auth.UserGrantRole", { user: "missing", role: "u" }),
    call("Auth.UserRevokeRole", { name: "missing", role: "u" }),
  ])
    await s.expect("root", request, failed("user name not found"));
}

async function checkRoles(s: AuthScenario): Promise<void> {
  for (const request of [
    call("Auth.RoleDelete", { role: "missing" }),
    call("Auth.UserGrantRole", { user: "u", role: "missing" }),
    grant("missing", [READ, "a"]),
    call("Auth.RoleRevokePermission", { role: "missing", ...keys("a") }),
  ])
    await s.expect("root", request, failed("role name not found"));
  await s.expect("root", call("Auth.RoleAdd", { name: "" }), invalid("role name is empty"));
  await s.expect("root", call("Auth.UserRevokeRole", { name: "u", role: "twice" }), failed("role is not granted to the user"));
  await s.expect("root", call("Auth.UserGrantRole", { user: "u", role: "u" }), OK);
  s.check("a role that was granted twice", (await s.mustCall(call("Auth.UserGet", { name: "u" }))).roles, ["u"]);
  for (const permission of [
    [READ, ""],
    [READ, "", "b"],
    [READ, "b", "b"],
    [READ, "b", "a"],
  ] as const)
    await s.expect("root", grant("u", permission), INVALID_MANAGEMENT);
  await s.expect("root", call("Auth.RoleGrantPermission", { name: "u" }), invalid("permission not given"));
  await s.expect(
    "root",
    grant("twice", [7, "x"]),
    s.differs("An unknown permission type", { etcd: OK, ours: INVALID_MANAGEMENT }),
  );
  await s.expect(
    "root",
    call("Auth.RoleRevokePermission", { role: "u", ...keys("x") }),
    failed("permission is not granted to the role"),
  );
  await s.mustCall(grant("u", [WRITE, "a"]));
  s.check("a permission that was granted again", await getRolePermissions(s, "u"), [[WRITE, "a", ""]]);
  await s.expect("u", range("a"), DENIED);
  await s.mustCall(call("Auth.RoleDelete", { role: "u" }));
  s.check("the roles of a user whose role was deleted", (await s.mustCall(call("Auth.UserGet", { name: "u" }))).roles, []);
}

async function checkRootProtection(s: AuthScenario): Promise<void> {
  await s.mustCall(call("Auth.UserGrantRole", { user: "u", role: "root" }));
  await s.expect("u", call("Auth.UserList"), OK);
  const removals = [
    call("Auth.UserRevokeRole", { name: "root", role: "root" }),
    call("Auth.RoleDelete", { role: "root" }),
    call("Auth.UserDelete", { name: "root" }),
  ];
  for (const request of removals) await s.expect("u", request, INVALID_MANAGEMENT);
  await s.expect("u", call("Auth.AuthDisable"), OK);
  for (const request of removals) await s.expect("nobody", request, OK);
}

async function checkKeyRanges(s: AuthScenario): Promise<void> {
  await s.addUser("joined", [READ, "a", "b"], [READ, "d", "e"], [READ, "k"], [READ, "k\0"], [READ, "x", "\0"]);
  await s.addRole("joined", "second", [READ, "b", "c"]);
  await s.addUser("everything", [READ, "\0", "\0"]);
  await Promise.all([s.authenticate("joined"), s.authenticate("everything")]);
  for (const request of [range("a", "c"), range("k", "k\0\0"), range("y", "\0"), range("\xff")])
    await s.expect("joined", request, OK);
  for (const request of [range("a", "e"), range("c"), range("k", "k\0\0\0"), range("w", "\0"), range("b", "a")])
    await s.expect("joined", request, DENIED);
  await s.expect("everything", range("\0", "\0"), OK);
}

async function checkSharedLease(s: AuthScenario): Promise<void> {
  await s.addUser("holder", [WRITE, "h"]);
  await Promise.all([s.authenticate("holder"), s.addLeases(1)]);
  const ID = idOf(1);
  const uses = [call("KV.Put", { key: bytes("h"), lease: ID }), call("Lease.LeaseKeepAlive", { ID })];
  for (const request of uses) await s.expect("holder", request, OK);
  await s.expect("holder", call("Lease.LeaseTimeToLive", { ID, keys: true }), DENIED);
  await s.expect("holder", call("Lease.LeaseLeases"), DENIED);
  await s.expect("everything", call("Lease.LeaseLeases"), OK);
  await s.addLeases(...Array.from({ length: 256 }, (_, i) => 100 + i));
  await s.expect(
    "everything",
    call("Lease.LeaseLeases"),
    s.differs("Only root can list more than 256 leases", { etcd: OK, ours: DENIED }),
  );
  await s.put("foreign", 1);
  for (const request of [...uses, call("Lease.LeaseRevoke", { ID })]) await s.expect("holder", request, DENIED);
}

async function checkConcurrencyCalls(s: AuthScenario): Promise<void> {
  const [name, lease, denied] = [bytes("lk"), idOf(2), asUnknownError(DENIED)];
  await s.addLeases(2);
  for (const [user, type, outcomes] of [
    ["read", READ, [denied, denied, denied, "UNKNOWN election: no leader"]],
    ["write", WRITE, [denied, OK, denied, denied]],
    ["both", READ_WRITE, [OK, OK, OK, OK]],
  ] as const) {
    await s.addUser(user, [type, "lk/", "lk0"]);
    await s.authenticate(user);
    await s.expect(user, call("Lock.Lock", { name, lease }), outcomes[0]);
    await s.expect(user, call("Lock.Unlock", { key: bytes("lk/2") }), outcomes[1]);
    await s.expect(user, call("Election.Campaign", { name, lease }), outcomes[2]);
    await s.expect(user, call("Election.Leader", { name }), outcomes[3]);
  }
  await s.expect("read", call("Election.Leader", { name }), OK);
  await s.expect("read", call("Election.Observe", { name }), OK);
  for (const [user, ours] of [
    ["write", DENIED],
    ["nobody", NO_USER],
  ] as const) {
    const expected = s.differs("Observe fails with an error if the caller lacks read permission", {
      etcd: "OK without a message",
      ours: asUnknownError(ours),
    });
    await s.expect(user, call("Election.Observe", { name }), expected);
  }
  await s.put("lk/data");
  await s.expect("both", call("Lock.Unlock", { key: bytes("lk/data") }), OK);
  const { count } = await s.mustCall(call("KV.Range", keys("lk/data")));
  s.check("a non-lock key after Unlock", count, s.differs("Unlock deletes only lock keys", { etcd: 0, ours: 1 }));
}

async function checkStreams(s: AuthScenario): Promise<void> {
  await s.addUser("watcher", [READ, "kept"], [READ, "taken"]);
  await s.authenticate("watcher");
  const watches = await s.callAs("watcher", call("Watch.Watch", { create_request: { ...keys("taken"), watch_id: idOf(1) } }));
  for (const [key, id] of [
    ["never", 2],
    ["kept", 3],
  ] as const)
    watches.send({ create_request: { ...keys(key), watch_id: idOf(id) } });
  await until(() => watches.messages.length === 3);
  s.check(
    "a stream continues after a denial",
    watches.messages.map(({ canceled }) => canceled),
    [false, true, false],
  );
  await s.mustCall(call("Auth.RoleRevokePermission", { role: "watcher", ...keys("taken") }));
  await s.put("kept");
  // etcd checks permissions only when a watch is created, so the rest does not apply to it.
  if (!s.differs("Streams are reauthorized", { etcd: false, ours: true })) return;
  await s.put("taken");
  await until(() => watches.messages.length === 5);
  const notifications = watches.messages
    .slice(3)
    .map((response) => [response.watch_id, response.events.length, response.canceled && `in band: ${response.cancel_reason}`]);
  s.check("only the watch whose permission was revoked ends", notifications, [
    [idOf(1), 0, inBand(DENIED)],
    [idOf(3), 1, false],
  ]);
}
