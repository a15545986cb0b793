import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Engine } from "../../index.ts";
import type { Permission } from "../auth.ts";

async function open(t: TestContext): Promise<Engine> {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  t.after(() => engine.close());
  return engine;
}

test("users and roles are listed as added, sorted by name", async (t) => {
  const { auth } = await open(t);
  const permissions: readonly Permission[] = [
    { access: "read", target: { all: true } },
    { access: "write", target: "a" },
    { access: "readwrite", target: { prefix: "b/" } },
    { access: "read", target: { start: "c", end: "x" } },
    { access: "read", target: { start: "y" } },
    { access: "read", target: Uint8Array.of(0xff) },
  ];
  await auth.addRole({ name: "wärter", permissions: permissions.toReversed() });
  await auth.addRole({ name: "empty" });
  await auth.addUser({ name: "zoë", roles: ["wärter", "empty", "empty"] });
  await auth.addUser({ name: "al", password: "secret" });
  assert.deepEqual(await auth.listRoles(), [
    { name: "empty", permissions: [] },
    { name: "wärter", permissions },
  ]);
  await auth.deleteRole("wärter");
  assert.deepEqual(await auth.listUsers(), [
    { name: "al", roles: [] },
    { name: "zoë", roles: ["empty"] },
  ]);
  assert.deepEqual(await auth.status(), { enabled: false, revision: 6 });
});

test("a permission on the same keys replaces the earlier one, and can be revoked only as a whole", async (t) => {
  const { auth } = await open(t);
  await auth.addRole({ name: "r", permissions: [{ access: "read", target: { prefix: "a" } }] });
  await auth.grantPermission("r", { access: "write", target: { start: "a", end: "b" } });
  assert.deepEqual((await auth.listRoles())[0]!.permissions, [{ access: "write", target: { prefix: "a" } }]);
  await assert.rejects(auth.revokePermission("r", "a"), { code: "NOT_FOUND", details: { resource: "permission", id: "r" } });
  await auth.revokePermission("r", { prefix: "a" });
  assert.deepEqual((await auth.listRoles())[0]!.permissions, []);
});

test("a rejected change names the user or role and has no effect", async (t) => {
  const { auth } = await open(t);
  await auth.addUser({ name: "u" });
  await assert.rejects(auth.addUser({ name: "u" }), { code: "ALREADY_EXISTS", details: { resource: "user", id: "u" } });
  await assert.rejects(auth.addUser({ name: "v", roles: ["r"] }), { code: "NOT_FOUND", details: { resource: "role", id: "r" } });
  await assert.rejects(auth.grantRole("v", "root"), { code: "NOT_FOUND", details: { resource: "user", id: "v" } });
  await assert.rejects(auth.revokeRole("u", "root"), { code: "REJECTED" });
  assert.equal((await auth.status()).revision, 2);
});

test("invalid arguments are rejected, and no error reveals a password", async (t) => {
  const { auth } = await open(t);
  await auth.addRole({ name: "r" });
  const password = "hunter2".repeat(11);
  for (const call of [
    auth.addUser({ name: "" }),
    auth.addUser({ name: "x".repeat(257) }),
    auth.addUser({ name: "u", password: "" }),
    auth.addUser({ name: "u", password }),
    auth.addUser({ name: "u", roles: "r" as never }),
    auth.addUser(undefined as never),
    auth.addRole(undefined as never),
    auth.grantPermission("r", undefined as never),
    auth.grantPermission("r", { access: "all" as never, target: "a" }),
    auth.grantPermission("r", { access: "read", target: { start: "b", end: "a" } }),
    auth.grantPermission("r", { access: "read", target: { start: "b", end: "" } }),
    auth.grantPermission("r", { access: "read", target: { start: "b", end: "\0" } }),
  ].map((rejected) => assert.rejects(rejected, { code: "INVALID_ARGUMENT", message: /^(?!.*hunter2)/ })))
    await call;
});

/** @guarantee authorization */
test("enabling auth requires a root user, who must remain while it is enabled", async (t) => {
  const { auth } = await open(t);
  await assert.rejects(auth.enable(), { code: "REJECTED", message: /user "root" does not exist/ });
  await auth.addUser({ name: "root" });
  await assert.rejects(auth.enable(), { code: "REJECTED", message: /does not have the "root" role/ });
  await auth.grantRole("root", "root");
  await auth.enable();
  for (const call of [() => auth.deleteUser("root"), () => auth.deleteRole("root"), () => auth.revokeRole("root", "root")])
    await assert.rejects(call, { code: "REJECTED", message: /cannot remove the "root" user or its "root" role/ });
  assert.deepEqual(await auth.status(), { enabled: true, revision: 3 });
  await auth.disable();
  await auth.deleteUser("root");
});
